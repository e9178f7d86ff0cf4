//! The cluster time: the one clock by which all nodes write and read the timestamps of objects.
//!
//! Boards' system clocks differ and jump. So a node reads its system clock once, continues on the monotonic clock (the
//! *steady time*), and adds an offset on which the nodes agree (`node/clock/`). Until [`start`], both are the system clock.

use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::OnceLock;
use std::time::Instant;

/// The cluster time is rarely stepped more than once after a start.
const PERIODS_MAX: usize = 16;
/// Timestamps have whole seconds, and other nodes follow a step a little later.
const SLACK_MS: i64 = 2000;

static ORIGIN: OnceLock<(Instant, Timestamp)> = OnceLock::new();
static HISTORY: Mutex<History> = Mutex::new(History(VecDeque::new()));

/// The time between two steps.
struct Period {
    /// In steady time.
    start_ms: i64,
    offset_ms: i64,
}

/// The newest period is the first.
struct History(VecDeque<Period>);

impl History {
    fn offset_ms(&self) -> i64 {
        self.0.front().map_or(0, |period| period.offset_ms)
    }

    fn step(&mut self, start_ms: i64, offset_ms: i64) {
        self.0.push_front(Period {
            start_ms,
            offset_ms,
        });
        self.0.truncate(PERIODS_MAX);
    }

    /// The sum of the steps since the clock last showed `then_ms`; 0 if it never did.
    fn steps_since(&self, then_ms: i64, steady_ms: i64) -> i64 {
        let mut end_ms = steady_ms;
        for period in &self.0 {
            if (period.start_ms - SLACK_MS..=end_ms + SLACK_MS)
                .contains(&(then_ms - period.offset_ms))
            {
                return self.offset_ms() - period.offset_ms;
            }
            end_ms = period.start_ms;
        }
        0
    }
}

/// Detaches this process from the system clock, and continues from `time`. Only the first call counts.
pub fn start(time: Timestamp) {
    if ORIGIN.set((Instant::now(), time)).is_ok() {
        step(0);
    }
}

fn steady() -> Timestamp {
    ORIGIN.get().map_or_else(Timestamp::now, |(instant, time)| {
        time.saturating_add(instant.elapsed()).unwrap_or(*time)
    })
}

/// The steady time in Unix milliseconds. It never jumps, and means nothing to other processes.
pub fn steady_ms() -> i64 {
    steady().as_millisecond()
}

/// The cluster time.
pub fn now() -> Timestamp {
    add_ms(steady(), offset_ms())
}

/// How far the cluster time is ahead of the steady time.
pub fn offset_ms() -> i64 {
    HISTORY.lock().offset_ms()
}

/// Sets how far the cluster time is ahead of the steady time.
pub fn step(offset_ms: i64) {
    HISTORY.lock().step(steady_ms(), offset_ms);
}

/// How far the system clock is ahead of the cluster time, in rounded seconds.
pub fn skew_seconds() -> i64 {
    (Timestamp::now().as_millisecond() - now().as_millisecond() + 500).div_euclid(1000)
}

/// Moves a past timestamp by the steps that this process has seen since, so that its distance to [`now`] is its true age.
pub fn adjusted(then: Timestamp) -> Timestamp {
    add_ms(
        then,
        HISTORY
            .lock()
            .steps_since(then.as_millisecond(), steady_ms()),
    )
}

/// The age of a past timestamp, with both times in Unix seconds. A timestamp in the future comes from a wrong clock. It
/// counts as old, so that it hides no problem.
pub fn age_seconds(then: i64, now: i64) -> i64 {
    let then = Timestamp::from_second(then).map_or(then, |then| adjusted(then).as_second());
    now.saturating_sub(then).saturating_abs()
}

fn add_ms(time: Timestamp, ms: i64) -> Timestamp {
    time.saturating_add(SignedDuration::from_millis(ms))
        .unwrap_or(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timestamp_keeps_its_age_through_steps() {
        const MINUTE: i64 = 60_000;
        let mut history = History(VecDeque::new());
        for (start, offset) in [(1000, 0), (1010, 500), (1020, -120)] {
            history.step(start * MINUTE, offset * MINUTE);
        }

        // The last two are from before the process started, and from no time that the clock has shown.
        for (then, steps) in [(1005, -120), (1515, -620), (905, 0), (990, 0), (1200, 0)] {
            assert_eq!(
                history.steps_since(then * MINUTE, 1030 * MINUTE),
                steps * MINUTE,
                "{then}"
            );
        }
    }
}
