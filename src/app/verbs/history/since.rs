//! The times that `history --since` takes: those of `compose logs`, and also days and weekdays.

use crate::compose::log_time::LogTime;
use jiff::civil::Weekday;
use jiff::{SignedDuration, Timestamp, ToSpan, Zoned};

const WEEKDAYS: [&str; 7] = [
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Since {
    Time(LogTime),
    /// The start of the day that many days ago.
    Day(i8),
    /// The start of the last such day before today.
    Weekday(Weekday),
}

impl Since {
    pub fn parse(text: &str) -> Result<Since, &'static str> {
        const EXPECTED: &str = "expected a weekday, yesterday, a time such as 2027-01-08 or 2027-01-08T18:00, or a duration such as 90m or 7d";
        let word = text.to_lowercase();
        let weekday = (WEEKDAYS.iter()).position(|day| word.len() >= 3 && day.starts_with(&word));
        if let Some(offset) = weekday {
            let weekday = Weekday::from_monday_zero_offset(offset as i8);
            return weekday.map(Since::Weekday).map_err(|_| EXPECTED);
        }
        if let Some(days) = word.strip_suffix('d').and_then(|it| it.parse::<u16>().ok()) {
            let duration = SignedDuration::from_hours(24 * i64::from(days));
            return Ok(Since::Time(LogTime::Ago(duration)));
        }

        match word.as_str() {
            "today" => Ok(Since::Day(0)),
            "yesterday" => Ok(Since::Day(1)),
            // As a Unix time, `7` would be the whole month.
            _ if word.parse::<f64>().is_ok() => Err(EXPECTED),
            _ => LogTime::parse(text).map(Since::Time).map_err(|_| EXPECTED),
        }
    }

    pub fn resolve(self, now: &Zoned) -> Result<Timestamp, jiff::Error> {
        let day = match self {
            Since::Time(LogTime::Ago(duration)) => return now.timestamp().checked_sub(duration),
            Since::Time(LogTime::At(time)) => return Ok(time),
            Since::Day(count) => now.checked_sub(count.days())?,
            Since::Weekday(weekday) => now.nth_weekday(-1, weekday)?,
        };
        Ok(day.start_of_day()?.timestamp())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn saturday() -> Zoned {
        "2027-01-09T08:30+01:00[Europe/Berlin]".parse().unwrap()
    }

    #[test]
    fn days_begin_at_the_readers_midnight() {
        for (text, expected) in [
            ("Friday", Some("2027-01-07T23:00:00Z")),
            ("sat", Some("2027-01-01T23:00:00Z")),
            ("today", Some("2027-01-08T23:00:00Z")),
            ("yesterday", Some("2027-01-07T23:00:00Z")),
            ("7d", Some("2027-01-02T07:30:00Z")),
            ("90m", Some("2027-01-09T06:00:00Z")),
            ("2027-01-08T18:00Z", Some("2027-01-08T18:00:00Z")),
            ("7", None),
            ("s", None),
            ("", None),
        ] {
            let time =
                Since::parse(text).map(|since| since.resolve(&saturday()).unwrap().to_string());
            assert_eq!(time.ok().as_deref(), expected, "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_word_or_number_of_days_is_in_the_future(text in "[0-9]{1,6}d|[a-zA-Z]{0,9}|(?i:mon|sat|sun|today)") {
            if let Ok(since) = Since::parse(&text) {
                prop_assert!(since.resolve(&saturday()).unwrap() <= saturday().timestamp());
            }
        }
    }
}
