//! Tells how far a site's clock is from the hub's. Nothing is decided by that.
//!
//! A site sends its time only with reports and after a step. The hub continues it on its own monotonic clock, so an
//! idle link carries no times.

use coracle_object::clock;
use coracle_object::time::human_duration;
use parking_lot::Mutex;

/// Far above the time that a message can take.
const SKEW_SECONDS_MIN: u64 = 300;
/// A smaller change is worth neither a message nor a write.
const CHANGE_SECONDS_MIN: u64 = 60;
/// A site may claim any time. This is about 300 years.
const SKEW_SECONDS_MAX: i64 = 10_000_000_000;

/// The site's end, for one link.
#[derive(Default)]
pub struct TimeSender {
    /// The offset of the cluster time when that was last sent.
    sent_offset_ms: Mutex<i64>,
}

impl TimeSender {
    /// The time for the next message, if it needs one.
    pub fn next(&self, has_report: bool) -> Option<i64> {
        self.is_due(has_report, clock::offset_ms())
            .then(|| clock::now().as_second())
    }

    fn is_due(&self, has_report: bool, offset_ms: i64) -> bool {
        let mut sent = self.sent_offset_ms.lock();
        let is_due = has_report || sent.abs_diff(offset_ms) >= CHANGE_SECONDS_MIN * 1000;
        if is_due {
            *sent = offset_ms;
        }
        is_due
    }
}

/// The hub's end, for one link.
pub struct SiteClock {
    /// How far the site's time is ahead of this process's steady time.
    offset_seconds: Option<i64>,
    skew_seconds: Option<i64>,
}

impl SiteClock {
    /// Begins with the stored skew, so that a new link causes no write.
    pub fn new(skew_seconds: Option<i64>) -> SiteClock {
        SiteClock {
            offset_seconds: None,
            skew_seconds,
        }
    }

    /// How far the site is ahead of the hub. `None`: too little to show.
    pub fn skew_seconds(&self) -> Option<i64> {
        self.skew_seconds
    }

    /// Called for each message, because the hub's own clock may have stepped. Returns whether the skew has changed.
    pub fn observe(&mut self, time: Option<i64>) -> bool {
        if let Some(time) = time {
            self.offset_seconds = Some(time.saturating_sub(clock::steady_ms() / 1000));
        }
        let Some(offset) = self.offset_seconds else {
            return false;
        };

        let before = self.skew_seconds;
        self.skew_seconds = settled(before, offset.saturating_sub(clock::offset_ms() / 1000));
        self.skew_seconds != before
    }
}

/// Keeps the known skew while the measured one is near it.
fn settled(known: Option<i64>, measured: i64) -> Option<i64> {
    let measured = measured.clamp(-SKEW_SECONDS_MAX, SKEW_SECONDS_MAX);
    let is_near =
        |known: &i64| known.abs_diff(measured) < CHANGE_SECONDS_MIN.max(known.unsigned_abs() / 10);
    let notable = (measured.unsigned_abs() >= SKEW_SECONDS_MIN).then_some(measured);
    known.filter(is_near).or(notable)
}

/// Such as `3h behind`.
pub fn describe_skew(seconds: i64) -> String {
    let direction = if seconds < 0 { "behind" } else { "ahead" };
    format!("{} {direction}", human_duration(seconds.saturating_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keep_alive_has_a_time_only_after_a_step() {
        let sender = TimeSender::default();
        for (has_report, offset_ms, expected) in [
            (true, 0, true),
            (false, 40_000, false),
            (false, 80_000, true),
            (false, 80_000, false),
            (true, -900_000, true),
            (false, 80_000, true),
        ] {
            assert_eq!(
                sender.is_due(has_report, offset_ms),
                expected,
                "{offset_ms}"
            );
        }
    }

    #[test]
    fn only_a_notable_change_of_the_skew_is_stored() {
        for (known, measured, expected) in [
            (None, 299, None),
            (None, -300, Some(-300)),
            (Some(300), 290, Some(300)),
            (Some(86_400), 87_000, Some(86_400)),
            (Some(86_400), -86_400, Some(-86_400)),
            (Some(86_400), 1, None),
            (Some(i64::MAX), i64::MIN, Some(-SKEW_SECONDS_MAX)),
        ] {
            assert_eq!(settled(known, measured), expected, "{known:?} {measured}");
        }
    }
}
