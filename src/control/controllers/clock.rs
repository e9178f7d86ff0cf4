//! Handles timestamps from a wall clock that may jump: a board without a battery-backed clock starts years off and
//! jumps when it gets the time from the network.

use super::action::Plan;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::time::Duration;

/// A timestamp further in the future than this was written by a wrong clock. Less is clock skew or a small correction.
const SKEW_MAX: SignedDuration = SignedDuration::from_mins(5);
/// Timers use the monotonic clock, but deadlines the wall clock, so deadlines are checked again this often.
const RECHECK_INTERVAL: Duration = Duration::from_mins(1);

/// In whole seconds, as objects store it, so that a value read back compares equal.
pub fn to_time(now: Timestamp) -> Time {
    Time(Timestamp::from_second(now.as_second()).unwrap_or(now))
}

/// Whether `then` is in the future, so that the clock must have been set back since it was written.
pub fn is_ahead(then: Timestamp, now: Timestamp) -> bool {
    then.duration_since(now) > SKEW_MAX
}

/// When `then` stops counting as in the future.
pub fn trusted_from(then: Timestamp) -> Timestamp {
    then.saturating_sub(SKEW_MAX).unwrap_or(Timestamp::MIN)
}

/// `seconds` after `then`, limited to the end of the calendar. Steps of the cluster time since `then` do not count.
pub fn after(then: Timestamp, seconds: i64) -> Timestamp {
    coracle_object::clock::adjusted(then)
        .saturating_add(SignedDuration::from_secs(seconds))
        .unwrap_or(Timestamp::MAX)
}

/// Reconciles again at `at`, or earlier to notice a clock jump.
pub fn requeue_at(plan: &mut Plan, at: Timestamp, now: Timestamp) {
    plan.requeue_at(at, now);
    plan.requeue_after = plan.requeue_after.map(|wait| wait.min(RECHECK_INTERVAL));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_are_rechecked_after_clock_jumps() {
        let now: Timestamp = "2026-01-01T00:00:00.5Z".parse().unwrap();
        for (seconds, expected) in [(-5, 0), (7, 7), (86_400 * 365, 60)] {
            let mut plan = Plan::default();
            requeue_at(&mut plan, after(now, seconds), now);
            assert_eq!(
                plan.requeue_after,
                Some(Duration::from_secs(expected)),
                "{seconds}"
            );
        }
        assert_eq!(after(now, i64::MAX), Timestamp::MAX);
        assert_eq!(to_time(now).0.to_string(), "2026-01-01T00:00:00Z");
        assert!(!is_ahead(after(now, 10), now) && is_ahead(after(now, 3600), now));
    }
}
