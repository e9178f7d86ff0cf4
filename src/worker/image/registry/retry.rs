//! Delays and limits of retries. No I/O.

use coracle_host::back_off::{exponential, with_jitter};
use std::time::Duration;

/// Maximum attempts of a small request, so that a short network error does not cause the pod's back-off.
pub const REQUEST_TRIES_MAX: u32 = 3;

/// Maximum failures in a row without progress before a transfer fails.
pub const TRANSFER_FAILURES_MAX: u32 = 8;
/// How long a transfer waits instead while its registry cannot be reached.
pub const OUTAGE_MAX: Duration = Duration::from_hours(24);

/// Bytes that count as progress, so that a connection that always breaks after the headers is not retried forever.
pub const PROGRESS_BYTES: u64 = 32 * 1024;

/// The first delay is this fraction of the longest one, which is the stall timeout: 250 ms of 30 s.
const FIRST_FRACTION: u32 = 120;

/// Maximum `Retry-After` that a pull waits for; longer ones are returned to the user as an error.
pub const RETRY_AFTER_MAX: Duration = Duration::from_mins(1);

/// The delay after `failures` failures in a row, from 1. It doubles up to `stall`, and `jitter` (0 to 1) reduces it by
/// up to a quarter, so that nodes do not retry at the same time after an outage.
pub fn backoff(failures: u32, stall: Duration, jitter: f64) -> Duration {
    let delay = exponential(stall / FIRST_FRACTION, failures.saturating_sub(1), stall);
    with_jitter(delay, 1.0 - jitter.clamp(0.0, 1.0) / 2.0)
}

/// Whether a later request may succeed after this status: too early, too many requests, or a server error.
pub fn is_transient(status: u16) -> bool {
    matches!(status, 408 | 425 | 429 | 500 | 502..=504)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_half_a_minute() {
        let stall = Duration::from_secs(30);
        let waits: Vec<u128> = (1..=9)
            .map(|n| backoff(n, stall, 0.0).as_millis())
            .collect();
        assert_eq!(
            waits,
            [250, 500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000]
        );
        assert_eq!(backoff(40, stall, 1.0).as_millis(), 22_500);
    }
}
