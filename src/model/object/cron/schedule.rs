//! Calculates which run of a schedule is due.

use super::Cron;
use jiff::Timestamp;

/// Number of missed runs that gives a warning (upstream's hundred).
const MISSED_RUNS_WARNING: usize = 100;

/// The latest scheduled time after `since` and not after `now`. Earlier ones count as missed. A clock jump may cause
/// any number of them, so this is a binary search over the interval. `since` is the last run, or the CronJob's
/// creation: `@every` schedules count from there.
pub fn latest_due(cron: &Cron, since: Timestamp, now: Timestamp) -> Option<Timestamp> {
    if let Some(period) = cron.period() {
        let first = cron.next(since).filter(|at| *at <= now)?;
        let passed = now.as_second() - first.as_second();
        let rest = passed % period.as_secs();
        return Timestamp::from_second(now.as_second() - rest).ok();
    }
    let until_now = |after: Timestamp| cron.next(after).filter(|at| *at <= now);
    let mut latest = until_now(since)?;
    // No scheduled time lies between `end` and now.
    let mut end = now;
    while let Some(next) = until_now(latest) {
        latest = next;
        let half = end.duration_since(latest) / 2;
        let middle = latest.saturating_add(half).unwrap_or(end);
        match until_now(middle) {
            Some(at) => latest = at,
            None => end = middle,
        }
    }
    Some(latest)
}

/// The first scheduled time after `now`.
pub fn next(cron: &Cron, since: Timestamp, now: Timestamp) -> Option<Timestamp> {
    if cron.period().is_some() {
        return cron.next(latest_due(cron, since, now).unwrap_or(since));
    }
    cron.next(now)
}

/// Whether more than `MISSED_RUNS_WARNING` runs were missed.
pub fn are_many_missed(cron: &Cron, since: Timestamp, until: Timestamp) -> bool {
    let mut at = since;
    for _ in 0..=MISSED_RUNS_WARNING {
        match cron.next(at) {
            Some(next) if next <= until => at = next,
            _ => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_run_is_found_in_any_interval() {
        let now = "2026-06-15T12:34:56Z";
        for (schedule, since, expected) in [
            ("* * * * *", "2026-06-15T12:34:00Z", None),
            (
                "* * * * *",
                "2026-06-15T12:33:00Z",
                Some("2026-06-15T12:34:00Z"),
            ),
            (
                "* * * * *",
                "1970-01-01T00:00:00Z",
                Some("2026-06-15T12:34:00Z"),
            ),
            (
                "* * 1 1 *",
                "2001-01-01T00:00:00Z",
                Some("2026-01-01T23:59:00Z"),
            ),
            (
                "0 0 1,2 * *",
                "2025-06-15T12:34:00Z",
                Some("2026-06-02T00:00:00Z"),
            ),
            (
                "30 6-16/4 * * 1-5",
                "2026-06-01T00:00:00Z",
                Some("2026-06-15T10:30:00Z"),
            ),
            (
                "0 0 29 2 *",
                "2000-01-01T00:00:00Z",
                Some("2024-02-29T00:00:00Z"),
            ),
            ("0 0 31 2 *", "2000-01-01T00:00:00Z", None),
            ("* * * * *", "2036-01-01T00:00:00Z", None),
            ("@every 1h", "2026-06-15T11:34:57Z", None),
            (
                "@every 1h",
                "2026-06-15T11:34:56Z",
                Some("2026-06-15T12:34:56Z"),
            ),
            (
                "@every 25m",
                "2026-06-14T00:00:30Z",
                Some("2026-06-15T12:15:30Z"),
            ),
        ] {
            let cron = Cron::parse(schedule, None).unwrap();
            let found = latest_due(&cron, since.parse().unwrap(), now.parse().unwrap());
            let expected = expected.map(|at| at.parse().unwrap());
            assert_eq!(found, expected, "{schedule} since {since}");
        }
    }

    #[test]
    fn the_next_run_of_a_period_counts_from_the_last() {
        let now = "2026-06-15T12:34:56Z".parse().unwrap();
        for (schedule, since, expected) in [
            ("0 * * * *", "2026-06-15T12:00:30Z", "2026-06-15T13:00:00Z"),
            ("@every 1h", "2026-06-15T12:00:30Z", "2026-06-15T13:00:30Z"),
            ("@every 1h", "2026-06-10T08:10:30Z", "2026-06-15T13:10:30Z"),
        ] {
            let cron = Cron::parse(schedule, None).unwrap();
            let found = next(&cron, since.parse().unwrap(), now);
            assert_eq!(found, expected.parse().ok(), "{schedule} since {since}");
        }
    }

    #[test]
    fn many() {
        let cron = Cron::parse("* * * * *", None).unwrap();
        let since: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        for (until, expected) in [
            ("2026-01-01T01:40:00Z", false),
            ("2026-01-01T01:41:00Z", true),
            ("2036-01-01T00:00:00Z", true),
        ] {
            assert_eq!(
                are_many_missed(&cron, since, until.parse().unwrap()),
                expected,
                "{until}"
            );
        }
    }
}
