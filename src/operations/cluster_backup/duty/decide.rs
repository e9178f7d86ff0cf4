//! Decides when to upload, and how much to read back. Pure functions.

use coracle_host::back_off::exponential;
use coracle_object::cron::Cron;
use coracle_repository::files::CHUNK_BYTES;
use jiff::Timestamp;
use std::time::Duration;

/// A new application brings its claims and images within seconds of each other, and a new order its schedules.
const DEBOUNCE: Duration = Duration::from_secs(3);
/// For changes that do not stop.
const DEBOUNCE_MAX: Duration = Duration::from_mins(1);
/// Between uploads for changes. It grows after [`BURST`] of them, until a pause of `PAUSE_MAX` has been reached.
const PAUSE_MIN: Duration = Duration::from_secs(10);
pub const PAUSE_MAX: Duration = Duration::from_mins(30);
const BURST: u32 = 10;
/// The clock may jump.
pub const CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// Of the newest snapshot and of the whole repository each. `--read-back` is meant for claims, and can only lower it.
const SAMPLES_MAX: usize = 8;

#[derive(Debug, Clone, Copy, Default)]
pub struct Facts {
    pub is_requested: bool,
    /// `None`: the schedule has no future time.
    pub until_scheduled: Option<Duration>,
    /// How long the claims or images have differed from those of the last attempt.
    pub changed_for: Option<Duration>,
    /// Since their latest change.
    pub steady_for: Duration,
    /// Also in an earlier process.
    pub has_failed: bool,
    /// In a row, in this process and under this order.
    pub failures: u32,
    pub since_attempt: Option<Duration>,
    /// Uploads for changes since the last long pause.
    pub burst: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Upload(Trigger),
    Wait(Duration),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trigger {
    Request,
    Schedule,
    Retry,
    Change,
}

pub fn next_step(facts: Facts) -> Step {
    let after = |pause: Duration| {
        let since = facts.since_attempt;
        since.map_or(Duration::ZERO, |since| pause.saturating_sub(since))
    };
    let back_off = match facts.failures.checked_sub(1) {
        Some(doublings) => after(exponential(PAUSE_MIN, doublings, PAUSE_MAX)),
        None => Duration::ZERO,
    };
    let pause = after(exponential(
        PAUSE_MIN,
        facts.burst.saturating_sub(BURST),
        PAUSE_MAX,
    ));

    let settled = facts.changed_for.map(|time| {
        let quiet = DEBOUNCE.saturating_sub(facts.steady_for);
        quiet.min(DEBOUNCE_MAX.saturating_sub(time))
    });

    let waits = [
        facts
            .is_requested
            .then_some((back_off.max(settled.unwrap_or_default()), Trigger::Request)),
        facts
            .until_scheduled
            .map(|wait| (wait.max(back_off), Trigger::Schedule)),
        (facts.has_failed || facts.failures > 0).then_some((back_off, Trigger::Retry)),
        settled.map(|wait| (wait.max(pause), Trigger::Change)),
    ];
    match waits.into_iter().flatten().min() {
        Some((Duration::ZERO, trigger)) => Step::Upload(trigger),
        Some((wait, _)) => Step::Wait(wait.min(CHECK_INTERVAL)),
        None => Step::Wait(CHECK_INTERVAL),
    }
}

/// The latest of the times from which a schedule may count. One in the future is from a wrong clock, and must delay nothing.
pub fn schedule_start(times: [Option<Timestamp>; 3], now: Timestamp) -> Timestamp {
    let past = times.into_iter().flatten().filter(|time| *time <= now);
    past.max().unwrap_or(now)
}

/// Zero also after a missed time.
pub fn until_scheduled(cron: &Cron, start: Timestamp, now: Timestamp) -> Option<Duration> {
    let wait = cron.next(start)?.duration_since(now);
    Some(Duration::try_from(wait).unwrap_or_default())
}

/// How many chunks to read back for a size such as `32M`, a share such as `5%`, or `0`.
pub fn samples(read_back: &str) -> usize {
    let size = |unit: char, shift: u32| {
        let count: usize = read_back.strip_suffix(unit)?.parse().ok()?;
        Some(count.saturating_mul(1 << shift).div_ceil(2 * CHUNK_BYTES))
    };
    let wanted = size('K', 10)
        .or(size('M', 20))
        .or((read_back == "0").then_some(0));
    wanted.unwrap_or(SAMPLES_MAX).min(SAMPLES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_keep_their_pauses() {
        let seconds = Duration::from_secs;
        let idle = Facts {
            until_scheduled: Some(seconds(3600)),
            since_attempt: Some(seconds(15)),
            ..Facts::default()
        };
        let (now, wait) = (Step::Upload, |time| Step::Wait(seconds(time)));
        let (old, due) = (Some(seconds(100)), Some(Duration::ZERO));

        #[rustfmt::skip]
        let table = [
            (idle, wait(60)),
            (Facts { is_requested: true, until_scheduled: due, ..idle }, now(Trigger::Request)),
            (Facts { until_scheduled: due, ..idle }, now(Trigger::Schedule)),
            (Facts { until_scheduled: due, is_requested: true, failures: 2, ..idle }, wait(5)),
            (Facts { has_failed: true, since_attempt: None, ..idle }, now(Trigger::Retry)),
            (Facts { failures: 1, ..idle }, now(Trigger::Retry)),
            (Facts { changed_for: Some(seconds(9)), steady_for: seconds(1), ..idle }, wait(2)),
            // A snapshot amid the creation of a hundred schedules would need a second one at once.
            (Facts { changed_for: Some(seconds(9)), is_requested: true, ..idle }, wait(3)),
            (Facts { changed_for: old, is_requested: true, ..idle }, now(Trigger::Request)),
            (Facts { changed_for: old, burst: BURST + 2, ..idle }, wait(25)),
            // An image that keeps failing does not hold up the snapshot of a new claim.
            (Facts { changed_for: old, failures: 9, ..idle }, now(Trigger::Change)),
        ];
        for (facts, expected) in table {
            assert_eq!(next_step(facts), expected, "{facts:?}");
        }
    }

    #[test]
    fn a_missed_time_is_made_up_for_and_a_wrong_clock_delays_nothing() {
        let cron = Cron::parse("0 3 * * *", Some("UTC")).unwrap();
        let at = |text: &str| format!("{text}:00:00Z").parse::<Timestamp>().unwrap();
        for (last_snapshot, hours) in [
            ("2026-01-09T03", 19),
            ("2026-01-05T03", 0),
            ("2036-01-01T03", 0),
        ] {
            let now = at("2026-01-09T08");
            let start = schedule_start(
                [Some(at("2026-01-01T10")), Some(at(last_snapshot)), None],
                now,
            );
            assert_eq!(
                until_scheduled(&cron, start, now),
                Some(Duration::from_hours(hours))
            );
        }
    }

    #[test]
    fn read_back_only_lowers_the_samples() {
        let found = ["0", "1K", "6M", "32M", "1G", "5%"].map(samples);
        assert_eq!(found, [0, 1, 3, 8, 8, 8]);
    }
}
