//! Decides how long a pull waits for a silent registry before it takes the image that the cluster has by the name.
//!
//! Timeouts apply to each response, so a slow registry is not mistaken for an absent one.

use crate::registry::RemoteImage;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Packets to a registry may just vanish, and the timeout of its requests is much longer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The least timeout during an outage: a board without a network may start many pods.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// After this time a pull waits for [`RESPONSE_TIMEOUT`] again.
const OUTAGE_DURATION: Duration = Duration::from_mins(5);

/// Further registries replace known ones.
const REGISTRIES_MAX: usize = 64;

#[derive(Debug, Default)]
struct History {
    /// The longest wait for a response in the last pull that got one.
    latency: Duration,
    outage_until: Option<Instant>,
}

impl History {
    fn is_in_outage(&self, now: Instant) -> bool {
        self.outage_until.is_some_and(|until| now < until)
    }

    fn timeout(&self, now: Instant) -> Duration {
        if self.is_in_outage(now) {
            (OUTAGE_TIMEOUT + 2 * self.latency).min(RESPONSE_TIMEOUT)
        } else {
            RESPONSE_TIMEOUT
        }
    }

    fn record_response(&mut self, latency: Duration) {
        self.latency = latency;
        self.outage_until = None;
    }

    /// A short wait proves little, so it does not prolong an outage.
    fn record_timeout(&mut self, waited: Duration, now: Instant) {
        if waited == RESPONSE_TIMEOUT {
            self.outage_until = Some(now + OUTAGE_DURATION);
        }
    }
}

/// Tracks which registries respond, and how quickly.
#[derive(Debug, Clone, Default)]
pub struct SilenceDetector(Arc<Mutex<BTreeMap<String, History>>>);

impl SilenceDetector {
    /// Runs `requests` as long as `remote` keeps responding. The error is the timeout that has expired.
    pub async fn wait<T>(
        &self,
        remote: &Arc<RemoteImage>,
        requests: impl Future<Output = T>,
    ) -> Result<T, Duration> {
        let timeout = self.with_history(remote, |history| history.timeout(Instant::now()));
        let outcome = self.observe(remote, timeout, requests).await;

        // The link may be back, but slower than before. The next pull must know that.
        if matches!(outcome, Err(waited) if waited < RESPONSE_TIMEOUT) {
            let (detector, remote) = (self.clone(), Arc::clone(remote));
            coracle_containment::spawn(async move {
                let probe = Box::pin(remote.probe());
                let _ = detector.observe(&remote, RESPONSE_TIMEOUT, probe).await;
            });
        }
        outcome
    }

    async fn observe<T>(
        &self,
        remote: &RemoteImage,
        mut timeout: Duration,
        requests: impl Future<Output = T>,
    ) -> Result<T, Duration> {
        let mut requests = pin!(requests);
        let mut responses = remote.responses();
        let mut latency = Duration::ZERO;
        loop {
            let start = Instant::now();
            let outcome = tokio::select! {
                biased;
                Ok(()) = responses.changed() => None,
                outcome = &mut requests => Some(outcome),
                () = tokio::time::sleep(timeout) => {
                    self.with_history(remote, |history| history.record_timeout(timeout, Instant::now()));
                    return Err(timeout);
                }
            };

            latency = latency.max(start.elapsed());
            self.with_history(remote, |history| history.record_response(latency));
            timeout = RESPONSE_TIMEOUT;
            if let Some(outcome) = outcome {
                return Ok(outcome);
            }
        }
    }

    fn with_history<T>(&self, remote: &RemoteImage, act: impl FnOnce(&mut History) -> T) -> T {
        let registry = remote.name().registry();
        let mut histories = self.0.lock();
        if histories.len() >= REGISTRIES_MAX && !histories.contains_key(registry) {
            histories.pop_first();
        }
        act(histories.entry(registry.to_owned()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_ends_with_a_response_or_in_time() {
        let start = Instant::now();
        let mut history = History::default();
        history.record_timeout(RESPONSE_TIMEOUT, start);
        assert_eq!(history.timeout(start), OUTAGE_TIMEOUT);

        history.record_timeout(OUTAGE_TIMEOUT, start + OUTAGE_DURATION / 2);
        assert_eq!(history.timeout(start + OUTAGE_DURATION), RESPONSE_TIMEOUT);

        history.record_response(Duration::ZERO);
        assert_eq!(history.timeout(start), RESPONSE_TIMEOUT);
    }

    #[test]
    fn a_slow_registry_gets_its_usual_time_during_an_outage() {
        let now = Instant::now();
        for (latency, timeout) in [(3, 8), (9, 10)] {
            let mut history = History::default();
            history.record_response(Duration::from_secs(latency));
            history.record_timeout(RESPONSE_TIMEOUT, now);
            assert_eq!(history.timeout(now), Duration::from_secs(timeout));
        }
    }
}
