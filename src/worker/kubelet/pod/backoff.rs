//! Exponential back-off like the kubelet's: 10 s, doubling to 5 min. Restarts then go on to 10 min.
//! <https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#restart-policy>

/// First delay, milliseconds (upstream's `backOffPeriod`).
const DELAY_MS_FIRST: i64 = 10_000;
/// The first delay of a Compose service is Docker's.
const SERVICE_DELAY_MS_FIRST: i64 = 100;
/// Longest delay, milliseconds (upstream's `MaxContainerBackOff`).
const DELAY_MS_MAX: i64 = 300_000;
/// The delay of a container that fails again after the longest one. A restart writes about 500 KB to the cards, and the
/// budget for a failing pod is 100 MB a day.
const LASTING_RESTART_DELAY_MS: i64 = 600_000;
/// A run (or a success) longer than this resets the back-off: twice the maximum delay, as in upstream's
/// `flowcontrol.Backoff`.
const FORGET_MS: i64 = 2 * DELAY_MS_MAX;

/// Back-off state of one container or image.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backoff {
    /// 0: no failure yet.
    delay_ms: i64,
    updated_ms: i64,
    is_service: bool,
}

impl Backoff {
    pub fn of_service() -> Backoff {
        Backoff {
            is_service: true,
            ..Backoff::default()
        }
    }

    pub fn reset(&mut self) {
        self.delay_ms = 0;
    }

    /// Earliest time of the next try after a failure at `ended_ms`. `None`: immediately.
    pub fn wait_until(&self, ended_ms: i64) -> Option<i64> {
        (self.delay_ms > 0 && ended_ms.saturating_sub(self.updated_ms) <= FORGET_MS)
            .then(|| ended_ms.saturating_add(self.delay_ms))
    }

    /// Increases the delay for a new try at `now_ms` after a failure at `ended_ms`.
    pub fn next(&mut self, ended_ms: i64, now_ms: i64) {
        let forgotten = ended_ms.saturating_sub(self.updated_ms) > FORGET_MS;
        self.delay_ms = match self.delay_ms {
            last @ 1.. if !forgotten => (last * 2).min(DELAY_MS_MAX),
            _ if self.is_service => SERVICE_DELAY_MS_FIRST,
            _ => DELAY_MS_FIRST,
        };
        self.updated_ms = now_ms;
    }

    /// Like [`Backoff::next`], for the restart of a container.
    pub fn next_restart(&mut self, ended_ms: i64, now_ms: i64) {
        let was_longest = self.delay_ms >= DELAY_MS_MAX;
        self.next(ended_ms, now_ms);
        if was_longest && self.delay_ms == DELAY_MS_MAX {
            self.delay_ms = LASTING_RESTART_DELAY_MS;
        }
    }

    pub fn delay_ms(&self) -> i64 {
        self.delay_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_retry_is_immediate_then_doubles_to_five_minutes() {
        let mut backoff = Backoff::default();
        let mut now = 1_000_000;
        assert_eq!(backoff.wait_until(now), None);
        for expected in [10, 20, 40, 80, 160, 300, 300] {
            backoff.next(now, now);
            assert_eq!(backoff.wait_until(now), Some(now + expected * 1000));
            now += expected * 1000;
        }
    }

    #[test]
    fn a_long_run_resets_the_delay() {
        let mut backoff = Backoff::default();
        for _ in 0..4 {
            backoff.next(1000, 1000);
        }
        assert_eq!(
            backoff.wait_until(1000 + FORGET_MS),
            Some(1000 + FORGET_MS + 80_000)
        );
        assert_eq!(backoff.wait_until(1001 + FORGET_MS), None);
        backoff.next(1001 + FORGET_MS, 1001 + FORGET_MS);
        assert_eq!(backoff.delay_ms(), DELAY_MS_FIRST);
    }

    #[test]
    fn restarts_go_on_to_ten_minutes_until_a_run_is_long() {
        let (mut backoff, mut started) = (Backoff::default(), 0);
        let delays = [0, 0, 0, 0, 0, 0, 0, 0, 601].map(|run_seconds: i64| {
            let ended = started + run_seconds * 1000;
            started = backoff.wait_until(ended).unwrap_or(ended);
            backoff.next_restart(ended, started);
            backoff.delay_ms() / 1000
        });
        assert_eq!(delays, [10, 20, 40, 80, 160, 300, 600, 600, 10]);
    }
}
