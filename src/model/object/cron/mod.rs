//! CronJob schedules: five cron fields, a descriptor such as `@daily`, or `@every` with a duration. Syntax as
//! robfig/cron, which upstream uses.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/#schedule-syntax>
//! <https://pkg.go.dev/github.com/robfig/cron/v3#hdr-CRON_Expression_Format>

pub mod local_time_zone;
pub mod schedule;

use super::duration;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, Zoned};

/// Years to search for the next run: two 29 Februaries are eight years apart around a century without a leap year.
const YEARS_MAX: i16 = 9;
/// Maximum search steps, far more than nine years need. Guards against unusual time zone rules.
const STEPS_MAX: u32 = 10_000;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    #[error("expected exactly 5 fields, found {0}")]
    FieldCount(usize),
    #[error("unrecognized descriptor: {0}")]
    Descriptor(String),
    #[error(
        "failed to parse {0}: expected a number, a name, a range, or `*`, with an optional step"
    )]
    Syntax(String),
    #[error("{0} is not between {1} and {2}")]
    Range(String, u8, u8),
    #[error("failed to parse duration {0}")]
    Duration(String),
    #[error("unknown time zone {0}")]
    Zone(String),
}

/// A schedule and its time zone.
#[derive(Debug, Clone)]
pub struct Cron {
    rule: Rule,
    zone: TimeZone,
    corrects_daylight_saving: bool,
}

#[derive(Debug, Clone)]
enum Rule {
    Fields(CronFields),
    /// `@every`: interval after the previous run, in whole seconds.
    Every(SignedDuration),
}

/// One bit per minute, hour, day of the month, month and day of the week (Sunday is 0).
#[derive(Debug, Clone)]
struct CronFields {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// Whether both day fields must match: true if one of them is `*`. Otherwise one match is enough.
    both_days: bool,
}

struct Field {
    first: u8,
    last: u8,
    names: &'static [&'static str],
}

const MINUTE: Field = Field {
    first: 0,
    last: 59,
    names: &[],
};
const HOUR: Field = Field {
    first: 0,
    last: 23,
    names: &[],
};
const DAY: Field = Field {
    first: 1,
    last: 31,
    names: &[],
};
const MONTH: Field = Field {
    first: 1,
    last: 12,
    names: &[
        "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
    ],
};
const WEEKDAY: Field = Field {
    first: 0,
    last: 6,
    names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"],
};

impl Field {
    /// The values, and whether the field is `*`.
    fn parse(&self, text: &str) -> Result<(u64, bool), CronError> {
        let mut bits = 0;
        let mut star = false;
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let (values, is_star) = self.part(part)?;
            bits |= values;
            star |= is_star;
        }
        Ok((bits, star))
    }

    fn part(&self, part: &str) -> Result<(u64, bool), CronError> {
        let wrong = || CronError::Syntax(part.to_owned());
        let (range, step) = match part.split_once('/') {
            Some((range, step)) => (range, Some(step.parse::<u32>().map_err(|_| wrong())?)),
            None => (part, None),
        };
        if step == Some(0) {
            return Err(wrong());
        }
        let star = matches!(range, "*" | "?");
        let (first, last) = match range.split_once('-') {
            _ if star => (self.first, self.last),
            Some((first, last)) => (self.value(first, part)?, self.value(last, part)?),
            None => {
                let value = self.value(range, part)?;
                // `5/15` means every 15 from 5 on.
                (value, if step.is_some() { self.last } else { value })
            }
        };
        if first < self.first || last > self.last || first > last {
            return Err(CronError::Range(part.to_owned(), self.first, self.last));
        }
        let step = step.unwrap_or(1);
        let values = (first..=last).step_by(step as usize);
        Ok((
            values.fold(0, |bits, value| bits | 1 << value),
            star && step == 1,
        ))
    }

    fn value(&self, text: &str, part: &str) -> Result<u8, CronError> {
        let lower = text.to_ascii_lowercase();
        if let Some(at) = self.names.iter().position(|name| *name == lower) {
            return Ok(self.first + u8::try_from(at).unwrap_or(0));
        }
        let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        let value = text.parse().ok().filter(|_| digits);
        value.ok_or_else(|| CronError::Syntax(part.to_owned()))
    }
}

impl Cron {
    /// `zone` is an IANA time zone name; UTC if absent.
    pub fn parse(schedule: &str, zone: Option<&str>) -> Result<Cron, CronError> {
        Cron::parse_with_default_zone(schedule, zone, &TimeZone::UTC)
    }

    /// Like [`Cron::parse`], with `default` as the time zone if none is given.
    pub fn parse_with_default_zone(
        schedule: &str,
        zone: Option<&str>,
        default: &TimeZone,
    ) -> Result<Cron, CronError> {
        let zone = match zone {
            None => default.clone(),
            Some(name) => {
                local_time_zone::named(name).ok_or_else(|| CronError::Zone(name.to_owned()))?
            }
        };
        Cron::in_zone(schedule, zone)
    }

    fn in_zone(schedule: &str, zone: TimeZone) -> Result<Cron, CronError> {
        let schedule = schedule.trim();
        let fields = match schedule {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            other => other,
        };
        let rule = if fields.starts_with('@') {
            Rule::Every(parse_every(fields)?)
        } else {
            Rule::Fields(CronFields::parse(fields)?)
        };
        Ok(Cron {
            rule,
            zone,
            corrects_daylight_saving: false,
        })
    }

    /// For backups and snapshots: a time that daylight saving skips runs at the moment of the change, and one that it
    /// repeats runs once.
    pub fn despite_daylight_saving(self) -> Cron {
        Cron {
            corrects_daylight_saving: true,
            ..self
        }
    }

    /// The first run after `after`, or `None` if there is none (31 February). Times skipped by a daylight saving change
    /// do not run, and repeated ones run twice, except with [`Cron::despite_daylight_saving`].
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        match &self.rule {
            Rule::Fields(fields) => {
                let mut next = fields.next(after, &self.zone)?;
                if !self.corrects_daylight_saving {
                    return Some(next);
                }

                while fields.is_repetition(next, &self.zone) {
                    next = fields.next(next, &self.zone)?;
                }

                let changes = self.zone.following(after).map(|change| change.timestamp());
                let skipping = changes
                    .take_while(|change| *change < next)
                    .find(|change| fields.is_skipped_at(*change, &self.zone));
                Some(skipping.unwrap_or(next))
            }
            Rule::Every(period) => {
                let second = Timestamp::from_second(after.as_second()).ok()?;
                second.checked_add(*period).ok()
            }
        }
    }

    /// The interval of an `@every` schedule, counted from the previous run.
    pub fn period(&self) -> Option<SignedDuration> {
        match &self.rule {
            Rule::Fields(_) => None,
            Rule::Every(period) => Some(*period),
        }
    }

    /// Formats `at` as RFC 3339 with the offset of the schedule's time zone.
    pub fn format_time(&self, at: Timestamp) -> String {
        let offset = self.zone.to_offset(at);
        if offset.is_zero() {
            at.to_string()
        } else {
            at.display_with_offset(offset).to_string()
        }
    }
}

/// The interval of `@every 1h30m`: whole seconds, at least one.
fn parse_every(word: &str) -> Result<SignedDuration, CronError> {
    let text = word.strip_prefix("@every ");
    let text = text.ok_or_else(|| CronError::Descriptor(word.to_owned()))?;
    let ms = duration::parse_ms(text).map_err(|_| CronError::Duration(word.to_owned()))?;
    Ok(SignedDuration::from_secs((ms / 1000).max(1)))
}

impl CronFields {
    fn parse(fields: &str) -> Result<CronFields, CronError> {
        let fields: Vec<&str> = fields.split_whitespace().collect();
        let [minute, hour, day, month, weekday] = fields.as_slice() else {
            return Err(CronError::FieldCount(fields.len()));
        };
        let (days, every_day) = DAY.parse(day)?;
        let (weekdays, every_weekday) = WEEKDAY.parse(weekday)?;
        Ok(CronFields {
            minutes: MINUTE.parse(minute)?.0,
            hours: HOUR.parse(hour)?.0,
            days,
            months: MONTH.parse(month)?.0,
            weekdays,
            both_days: every_day || every_weekday,
        })
    }

    fn next(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let minute = after.as_second().div_euclid(60) + 1;
        let mut at = Timestamp::from_second(minute * 60).ok()?;
        let until = at.to_zoned(zone.clone()).year().saturating_add(YEARS_MAX);
        for _ in 0..STEPS_MAX {
            let local = at.to_zoned(zone.clone());
            if local.year() > until {
                return None;
            }
            at = match self.step(&local) {
                Step::Fits => return Some(at),
                Step::Minutes(minutes) => {
                    at.checked_add(SignedDuration::from_mins(minutes)).ok()?
                }
                Step::Date(date) => {
                    let start = date.to_zoned(zone.clone()).ok()?;
                    start.timestamp().max(at)
                }
            };
        }
        None
    }

    /// Whether the clocks have shown the time of `run` before. A schedule for every hour keeps its pace.
    fn is_repetition(&self, run: Timestamp, zone: &TimeZone) -> bool {
        let is_hourly = self.hours.count_ones() == 24;
        let first = zone.to_ambiguous_timestamp(zone.to_datetime(run)).earlier();
        !is_hourly && first.is_ok_and(|first| first < run)
    }

    /// Whether a run falls into the local times that the zone skips at `change`.
    fn is_skipped_at(&self, change: Timestamp, zone: &TimeZone) -> bool {
        let Ok(before) = change.checked_sub(SignedDuration::from_secs(1)) else {
            return false;
        };
        let old_offset = zone.to_offset(before);
        let gap = zone.to_offset(change).duration_since(old_offset);

        self.next(before, &TimeZone::fixed(old_offset))
            .is_some_and(|run| run.duration_since(change) < gap)
    }

    /// How far to advance from `local`: no time before that can match.
    fn step(&self, local: &Zoned) -> Step {
        let date = local.date();
        let has = |bits: u64, value: i8| bits >> value.unsigned_abs() & 1 == 1;
        if !has(self.months, date.month()) {
            let next = date
                .first_of_month()
                .saturating_add(jiff::Span::new().months(1));
            return Step::Date(next);
        }
        let day = has(self.days, date.day());
        let weekday = has(self.weekdays, date.weekday().to_sunday_zero_offset());
        let fits = if self.both_days {
            day && weekday
        } else {
            day || weekday
        };
        if !fits {
            return Step::Date(date.tomorrow().unwrap_or(Date::MAX));
        }
        if !has(self.hours, local.hour()) {
            return Step::Minutes(60 - i64::from(local.minute()));
        }
        if has(self.minutes, local.minute()) {
            return Step::Fits;
        }
        let later = (local.minute() + 1..60).find(|minute| has(self.minutes, *minute));
        Step::Minutes(i64::from(later.unwrap_or(60) - local.minute()))
    }
}

enum Step {
    Fits,
    Minutes(i64),
    Date(Date),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runs(schedule: &str, zone: Option<&str>, after: &str, count: usize) -> Vec<String> {
        let cron = Cron::parse(schedule, zone).unwrap();
        let mut at: Timestamp = after.parse().unwrap();
        let mut runs = Vec::new();
        for _ in 0..count {
            let Some(next) = cron.next(at) else { break };
            runs.push(cron.format_time(next));
            at = next;
        }
        runs
    }

    #[test]
    fn next_runs() {
        let after = "2026-01-01T00:00:30Z";
        for (schedule, expected) in [
            (
                "* * * * *",
                ["2026-01-01T00:01:00Z", "2026-01-01T00:02:00Z"],
            ),
            (
                "*/20 * * * *",
                ["2026-01-01T00:20:00Z", "2026-01-01T00:40:00Z"],
            ),
            (
                "5/25 3 * * *",
                ["2026-01-01T03:05:00Z", "2026-01-01T03:30:00Z"],
            ),
            (
                "0 8-10/2,23 * * *",
                ["2026-01-01T08:00:00Z", "2026-01-01T10:00:00Z"],
            ),
            (
                "@every 1h30m",
                ["2026-01-01T01:30:30Z", "2026-01-01T03:00:30Z"],
            ),
            (
                "@every 500ms",
                ["2026-01-01T00:00:31Z", "2026-01-01T00:00:32Z"],
            ),
            // Empty list items and steps past the end are ignored.
            (
                ",7,,*/300 0 * * *",
                ["2026-01-01T00:07:00Z", "2026-01-02T00:00:00Z"],
            ),
            ("@hourly", ["2026-01-01T01:00:00Z", "2026-01-01T02:00:00Z"]),
            ("@daily", ["2026-01-02T00:00:00Z", "2026-01-03T00:00:00Z"]),
            ("@weekly", ["2026-01-04T00:00:00Z", "2026-01-11T00:00:00Z"]),
            ("@monthly", ["2026-02-01T00:00:00Z", "2026-03-01T00:00:00Z"]),
            ("@yearly", ["2027-01-01T00:00:00Z", "2028-01-01T00:00:00Z"]),
            (
                "30 6 * Feb mon-Tue",
                ["2026-02-02T06:30:00Z", "2026-02-03T06:30:00Z"],
            ),
            // Both day fields are given: one match is enough.
            (
                "0 0 13 * fri",
                ["2026-01-02T00:00:00Z", "2026-01-09T00:00:00Z"],
            ),
            (
                "0 0 */2 * 5",
                ["2026-01-02T00:00:00Z", "2026-01-03T00:00:00Z"],
            ),
            (
                "0 0 ? * 5",
                ["2026-01-02T00:00:00Z", "2026-01-09T00:00:00Z"],
            ),
            (
                "0 0 31 * *",
                ["2026-01-31T00:00:00Z", "2026-03-31T00:00:00Z"],
            ),
            (
                "0 0 29 2 *",
                ["2028-02-29T00:00:00Z", "2032-02-29T00:00:00Z"],
            ),
        ] {
            assert_eq!(runs(schedule, None, after, 2), expected, "{schedule}");
        }
        assert!(runs("0 0 31 2 *", None, after, 1).is_empty());
        assert_eq!(
            runs("0 0 29 2 *", None, "2097-01-01T00:00:00Z", 1),
            ["2104-02-29T00:00:00Z"]
        );
    }

    #[test]
    fn time_zones_and_daylight_saving() {
        let zone = Some("Europe/Berlin");
        assert_eq!(
            runs("30 2 * * *", zone, "2026-03-27T12:00:00Z", 2),
            ["2026-03-28T02:30:00+01:00", "2026-03-30T02:30:00+02:00"]
        );
        assert_eq!(
            runs("30 2 * * *", zone, "2026-10-24T12:00:00Z", 3),
            [
                "2026-10-25T02:30:00+02:00",
                "2026-10-25T02:30:00+01:00",
                "2026-10-26T02:30:00+01:00"
            ]
        );
        assert_eq!(
            runs("0 9 * * *", Some("Asia/Kolkata"), "2026-01-01T00:00:00Z", 1),
            ["2026-01-01T09:00:00+05:30"]
        );
        assert_eq!(
            Cron::parse("@daily", Some("Mars/Base")).err(),
            Some(CronError::Zone("Mars/Base".into()))
        );
    }

    #[test]
    fn skipped_and_repeated_times_can_run_once() {
        for (schedule, zone, after, expected) in [
            (
                "0 3 * * *",
                "Europe/Helsinki",
                "2026-10-24T12:00:00Z",
                "2026-10-25T03:00:00+03:00",
            ),
            (
                "0 3 * * *",
                "Europe/Helsinki",
                "2026-10-25T00:00:00Z",
                "2026-10-26T03:00:00+02:00",
            ),
            (
                "0 * * * *",
                "Europe/Helsinki",
                "2026-10-25T00:00:00Z",
                "2026-10-25T03:00:00+02:00",
            ),
            (
                "0 3 * * *",
                "Europe/Helsinki",
                "2026-03-28T12:00:00Z",
                "2026-03-29T04:00:00+03:00",
            ),
            (
                "30 2 * * *",
                "Europe/Berlin",
                "2026-03-28T12:00:00Z",
                "2026-03-29T03:00:00+02:00",
            ),
            (
                "30 2 * * *",
                "Europe/Berlin",
                "2026-03-29T01:00:00Z",
                "2026-03-30T02:30:00+02:00",
            ),
            (
                "30 3 * * *",
                "Europe/Berlin",
                "2026-03-28T12:00:00Z",
                "2026-03-29T03:30:00+02:00",
            ),
            (
                "30 2 * * 1",
                "Europe/Berlin",
                "2026-03-28T12:00:00Z",
                "2026-03-30T02:30:00+02:00",
            ),
            (
                "0 3 * * *",
                "Europe/Berlin",
                "2026-10-24T12:00:00Z",
                "2026-10-25T03:00:00+01:00",
            ),
            (
                "0 */12 * * *",
                "America/Havana",
                "2026-03-07T20:00:00Z",
                "2026-03-08T01:00:00-04:00",
            ),
        ] {
            let cron = Cron::parse(schedule, Some(zone))
                .unwrap()
                .despite_daylight_saving();
            let next = cron.next(after.parse().unwrap()).unwrap();
            assert_eq!(cron.format_time(next), expected, "{schedule} in {zone}");
        }
    }

    #[test]
    fn invalid_schedules() {
        for schedule in [
            "",
            "* * * *",
            "* * * * * *",
            "60 * * * *",
            "* 24 * * *",
            "* * 0 * *",
            "* * * 13 *",
            "* * * * 7",
            "*/0 * * * *",
            "5-1 * * * *",
            "a * * * *",
            "* * * * funday",
            "-1 * * * *",
            "+1 * * * *",
            "*-5 * * * *",
            "1/2/3 * * * *",
            "@every",
            "@every 1",
            "@every soon",
            "@every 1d",
            "@noon",
            "TZ=UTC * * * * *",
        ] {
            assert!(Cron::parse(schedule, None).is_err(), "{schedule}");
        }
    }
}
