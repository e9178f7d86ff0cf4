//! Exponential back-off.

use std::time::Duration;

/// `first`, doubled `doublings` times, but at most `longest`.
pub fn exponential(first: Duration, doublings: u32, longest: Duration) -> Duration {
    let factor = 1_u32.checked_shl(doublings).unwrap_or(u32::MAX);
    first.saturating_mul(factor).min(longest)
}

/// The delay that follows `last`.
pub fn doubled(last: Duration, longest: Duration) -> Duration {
    exponential(last, 1, longest)
}

/// Scales the second half of `delay` by `random` (0 to 1), so that nodes do not all retry at once after an outage.
pub fn with_jitter(delay: Duration, random: f64) -> Duration {
    delay.mul_f64(0.5 + random.clamp(0.0, 1.0) / 2.0)
}
