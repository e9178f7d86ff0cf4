//! Counts calls that have failed in a row. Its owner drops it at the first success.

use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;

/// Without further calls, nobody knows whether the cause is still there.
const LIFETIME: Duration = Duration::from_mins(15);
const ERROR_CHARS_MAX: usize = 400;

#[derive(Debug, Clone)]
pub struct Streak {
    count: u64,
    first: Instant,
    last: Instant,
    error: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailedCalls {
    pub count: u64,
    pub seconds_since_first: u64,
    pub seconds_since_last: u64,
    /// Of the last call.
    pub error: String,
}

impl Streak {
    /// The streak after one more failure.
    pub fn after(previous: Option<&Streak>, error: &str, now: Instant) -> Streak {
        let previous = previous.filter(|streak| !streak.has_expired(now));
        Streak {
            count: previous.map_or(1, |streak| streak.count + 1),
            first: previous.map_or(now, |streak| streak.first),
            last: now,
            error: error.chars().take(ERROR_CHARS_MAX).collect(),
        }
    }

    pub fn has_expired(&self, now: Instant) -> bool {
        now - self.last >= LIFETIME
    }

    pub fn calls(&self, now: Instant) -> FailedCalls {
        FailedCalls {
            count: self.count,
            seconds_since_first: (now - self.first).as_secs(),
            seconds_since_last: (now - self.last).as_secs(),
            error: self.error.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_far_apart_are_no_streak() {
        let start = Instant::now();
        let first = Streak::after(None, "a", start);
        let count_at = |now| Streak::after(Some(&first), "b", now).calls(now).count;

        assert_eq!(count_at(start + LIFETIME / 2), 2);
        assert_eq!(count_at(start + LIFETIME), 1);
    }
}
