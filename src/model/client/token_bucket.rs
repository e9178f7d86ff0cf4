//! A token bucket, which allows a burst and then a steady rate. Times count from any start on a monotonic clock.

use std::time::Duration;

#[derive(Debug, Clone, Copy)]
pub struct Rate {
    pub burst: u32,
    /// The time in which one token comes back.
    pub interval: Duration,
}

/// A new bucket is full.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TokenBucket {
    full_at: Duration,
}

impl TokenBucket {
    /// Takes a token if there is one.
    pub fn take(&mut self, rate: Rate, now: Duration) -> bool {
        let full_at = self.full_at.max(now) + rate.interval;
        let has_token = full_at <= now + rate.interval * rate.burst;
        if has_token {
            self.full_at = full_at;
        }
        has_token
    }
}
