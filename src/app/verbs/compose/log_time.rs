//! The times that `logs --since` and `--until` take.

use coracle_object::clock;
use coracle_object::cron::local_time_zone::host_time_zone;
use coracle_object::duration::parse_ns;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogTime {
    Ago(SignedDuration),
    At(Timestamp),
}

impl LogTime {
    pub fn parse(text: &str) -> Result<LogTime, &'static str> {
        LogTime::parse_in(text, host_time_zone()).ok_or(
            "expected a time such as 2026-01-31 or 2026-01-31T12:00:00Z, or a duration such as 10m",
        )
    }

    /// As for Docker, a time without a zone is local, and a number is a Unix time.
    fn parse_in(text: &str, zone: TimeZone) -> Option<LogTime> {
        if let Some(nanoseconds) = parse_ns(text).filter(|_| text != "0") {
            return Some(LogTime::Ago(SignedDuration::from_nanos(nanoseconds)));
        }
        if !text.contains('-') {
            let since_epoch = SignedDuration::try_from_secs_f64(text.parse().ok()?).ok()?;
            return Timestamp::from_duration(since_epoch).ok().map(LogTime::At);
        }

        // A date may have a zone without having a time.
        let text = match text.split_at_checked("2026-01-31".len()) {
            Some((date, offset)) if offset.starts_with(['Z', '+', '-']) => {
                format!("{date}T00:00{offset}")
            }
            _ => text.to_owned(),
        };
        let local = || zone.to_timestamp(text.parse::<DateTime>().ok()?).ok();
        text.parse().ok().or_else(local).map(LogTime::At)
    }

    /// Call it after connecting, because durations count back from the cluster time.
    pub fn resolve(self) -> Result<Timestamp, jiff::Error> {
        match self {
            LogTime::Ago(duration) => clock::now().checked_sub(duration),
            LogTime::At(time) => Ok(time),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn times_are_read_as_docker_reads_them() {
        let parse = |text| LogTime::parse_in(text, TimeZone::fixed(jiff::tz::offset(2)));
        for (text, expected) in [
            ("2026-01-31", "2026-01-30T22:00:00Z"),
            ("2026-01-31Z", "2026-01-31T00:00:00Z"),
            ("2026-01-31T10", "2026-01-31T08:00:00Z"),
            ("2026-01-31T10:30", "2026-01-31T08:30:00Z"),
            ("2026-01-31T10:30:05.5", "2026-01-31T08:30:05.5Z"),
            ("2026-01-31T10:30:05-01:00", "2026-01-31T11:30:05Z"),
            ("86400.5", "1970-01-02T00:00:00.5Z"),
            ("0", "1970-01-01T00:00:00Z"),
        ] {
            assert_eq!(
                parse(text),
                Some(LogTime::At(expected.parse().unwrap())),
                "{text}"
            );
        }
        assert_eq!(
            parse("1h30m"),
            Some(LogTime::Ago(SignedDuration::from_mins(90)))
        );
        for text in ["yesterday", "1d", "2026-13-01"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn each_form_of_a_time_means_that_time(seconds in 0..4_000_000_000_i64, hours in -12..=14_i8) {
            let time = Timestamp::from_second(seconds).unwrap();
            let offset = jiff::tz::offset(hours);
            let forms = [
                seconds.to_string(),
                time.to_string(),
                time.display_with_offset(offset).to_string(),
                offset.to_datetime(time).to_string(),
            ];
            for text in forms {
                let parsed = LogTime::parse_in(&text, TimeZone::fixed(offset));
                prop_assert_eq!(parsed, Some(LogTime::At(time)), "{}", text);
            }
        }

        #[test]
        fn any_text_is_refused_or_has_a_digit(text in "[0-9]{0,22}[.eh-]?[0-9TZ:é+-]{0,12}|inf|NaN|.{0,12}") {
            if LogTime::parse_in(&text, TimeZone::UTC).is_some() {
                prop_assert!(text.contains(|letter: char| letter.is_ascii_digit()));
            }
        }
    }
}
