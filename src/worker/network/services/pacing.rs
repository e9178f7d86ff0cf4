//! A token bucket that limits `nft` to 10 % of the time during long rollouts, to leave the processor to the pods.
//! Single changes and short bursts are applied at once.

use std::time::{Duration, Instant};

/// Each second of work takes this many seconds to refill.
const DUTY_CYCLE_DIVISOR: u32 = 10;
/// The size of the bucket: half a second of work.
const BURST: Duration = Duration::from_secs(5);
/// Upstream's `--min-sync-period`.
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Pacing {
    /// When the bucket is full again.
    refilled_at: Option<Instant>,
}

impl Pacing {
    /// The pause after an update that lasted from `began` until `now`.
    pub fn pause_after(&mut self, began: Instant, now: Instant) -> Duration {
        let start = self.refilled_at.map_or(began, |at| at.max(began));
        let refilled_at = (start + (now - began) * DUTY_CYCLE_DIVISOR).min(now + BURST + PAUSE_MAX);
        self.refilled_at = Some(refilled_at);
        refilled_at.saturating_duration_since(now + BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_steady_stream_of_updates_is_slowed_down() {
        let (mut pacing, mut now) = (Pacing::default(), Instant::now());
        let mut update = |idle_ms, took_ms| {
            let began = now + Duration::from_millis(idle_ms);
            now = began + Duration::from_millis(took_ms);
            let pause = pacing.pause_after(began, now);
            now += pause;
            pause.as_millis()
        };
        let pauses: Vec<u128> = (0..100).map(|_| update(0, 20)).collect();
        assert_eq!((&pauses[..25], pauses[99]), (&[0; 25][..], 180));
        assert_eq!(update(0, 3000), 1000);
        assert_eq!(update(1000, 20), 0);
    }
}
