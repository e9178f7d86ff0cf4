//! How long a copy may owe an answer. That follows the recent delays, because a copy on a busy card is only slow.

use std::time::Duration;

/// SD cards stall for seconds when they collect garbage.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// After this time a node calls its own disk stalled.
const TIMEOUT_MAX: Duration = Duration::from_secs(20);
const MARGIN: u32 = 4;
const DELAY_AGE_MAX: Duration = Duration::from_mins(1);

#[derive(Default)]
pub struct StallTimeout {
    longest_delay: Duration,
    seen_at: Duration,
}

impl StallTimeout {
    fn recent_delay(&self, now: Duration) -> Duration {
        if now < self.seen_at + DELAY_AGE_MAX {
            self.longest_delay
        } else {
            Duration::ZERO
        }
    }

    /// Records how long an answer, or this copy's own disk, has taken.
    pub fn record(&mut self, delay: Duration, now: Duration) {
        if delay >= self.recent_delay(now) {
            *self = StallTimeout {
                longest_delay: delay,
                seen_at: now,
            };
        }
    }

    pub fn get(&self, now: Duration) -> Duration {
        (self.recent_delay(now) * MARGIN).clamp(TIMEOUT_MIN, TIMEOUT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_follows_recent_delays() {
        let mut timeout = StallTimeout::default();
        for (now, delay, expected) in [(0, 0, 5), (10, 3, 12), (20, 0, 12), (30, 9, 20), (95, 0, 5)]
        {
            let now = Duration::from_secs(now);
            timeout.record(Duration::from_secs(delay), now);
            assert_eq!(timeout.get(now).as_secs(), expected);
        }
    }
}
