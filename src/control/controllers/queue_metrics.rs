//! Counts the controllers' work, by the names that client-go's work queues have in dashboards.

use coracle_exposition::MetricType::{Counter, Gauge, Histogram};
use coracle_exposition::TextEncoder;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

/// Upper bounds of the histogram in seconds, as upstream's.
const BUCKETS: [f64; 9] = [1e-6, 1e-5, 1e-4, 1e-3, 0.01, 0.1, 1.0, 10.0, 100.0];

/// The queues by their controllers' names.
#[derive(Debug, Default)]
pub struct QueueMetrics(Mutex<BTreeMap<&'static str, Counts>>);

#[derive(Debug, Default)]
struct Counts {
    adds: u64,
    retries: u64,
    depth: u64,
    waits: [u64; BUCKETS.len()],
    longer_waits: u64,
    waited_seconds: f64,
}

impl QueueMetrics {
    /// A key was added, and was not in the queue before.
    pub fn added(&self, controller: &'static str) {
        self.count(controller, |counts| {
            counts.adds += 1;
            counts.depth += 1;
        });
    }

    /// A key is back in the queue, because its work failed.
    pub fn retried(&self, controller: &'static str) {
        self.count(controller, |counts| {
            counts.retries += 1;
            counts.adds += 1;
            counts.depth += 1;
        });
    }

    /// A key was taken, so long after it was due.
    pub fn taken(&self, controller: &'static str, waited: Duration) {
        self.count(controller, |counts| {
            counts.depth = counts.depth.saturating_sub(1);
            let seconds = waited.as_secs_f64();
            counts.waited_seconds += seconds;
            let mut buckets = BUCKETS.iter().zip(&mut counts.waits);
            match buckets.find(|(bound, _)| seconds <= **bound) {
                Some((_, waits)) => *waits += 1,
                None => counts.longer_waits += 1,
            }
        });
    }

    fn count(&self, controller: &'static str, change: impl FnOnce(&mut Counts)) {
        let mut queues = self.0.lock();
        change(queues.entry(controller).or_default());
    }

    /// Writes nothing if this server has not led since its start.
    pub fn write(&self, page: &mut TextEncoder) {
        let queues = self.0.lock();
        if queues.is_empty() {
            return;
        }
        let labels = |name: &&'static str| [("name", name.trim_end_matches("-controller"))];
        page.family(
            "workqueue_adds_total",
            Counter,
            "Total number of adds handled by workqueue",
        );
        for (name, counts) in &*queues {
            page.sample(&labels(name), counts.adds);
        }
        page.family("workqueue_depth", Gauge, "Current depth of workqueue");
        for (name, counts) in &*queues {
            page.sample(&labels(name), counts.depth);
        }
        page.family(
            "workqueue_retries_total",
            Counter,
            "Total number of retries handled by workqueue",
        );
        for (name, counts) in &*queues {
            page.sample(&labels(name), counts.retries);
        }
        page.family(
            "workqueue_queue_duration_seconds",
            Histogram,
            "How long in seconds an item stays in workqueue before being requested.",
        );
        for (name, counts) in &*queues {
            let waits: Vec<(f64, u64)> = BUCKETS.into_iter().zip(counts.waits).collect();
            page.histogram(
                &labels(name),
                &waits,
                counts.longer_waits,
                counts.waited_seconds,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_has_the_series_that_dashboards_ask_for() {
        let metrics = QueueMetrics::default();
        metrics.added("job-controller");
        metrics.taken("job-controller", Duration::from_millis(5));
        metrics.retried("job-controller");
        let mut page = TextEncoder::default();
        metrics.write(&mut page);
        let text = page.finish();
        for line in [
            "workqueue_adds_total{name=\"job\"} 2",
            "workqueue_depth{name=\"job\"} 1",
            "workqueue_retries_total{name=\"job\"} 1",
            "workqueue_queue_duration_seconds_bucket{name=\"job\",le=\"0.001\"} 0",
            "workqueue_queue_duration_seconds_bucket{name=\"job\",le=\"0.01\"} 1",
            "workqueue_queue_duration_seconds_count{name=\"job\"} 1",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }
}
