//! Metrics for each Ingress. Its routes own the counters, so the series end with the Ingress.

use coracle_exposition::MetricType::{Counter, Histogram};
use coracle_exposition::TextEncoder;
use coracle_node_health::path_checks::{Check, Observation};
use futures::future::BoxFuture;
use http::StatusCode;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

const DURATION_BOUNDS: [f64; 10] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0, 60.0];
/// nginx's code for a client that left before the response began.
pub const CLIENT_CLOSED: u16 = 499;

/// By namespace and name.
type Registry = BTreeMap<[Box<str>; 2], Weak<Counters>>;

static REGISTRY: Mutex<Registry> = Mutex::new(BTreeMap::new());

#[derive(Debug)]
pub struct Counters {
    namespace: Box<str>,
    ingress: Box<str>,
    totals: Mutex<Totals>,
}

#[derive(Debug, Default)]
struct Totals {
    requests: BTreeMap<u16, u64>,
    /// By the first bound that the duration is within, the rest last.
    durations: [u64; DURATION_BOUNDS.len() + 1],
    seconds: f64,
    request_bytes: u64,
    response_bytes: u64,
}

/// The counters of an Ingress. They are the same for as long as anybody holds them.
pub fn counters(namespace: &str, ingress: &str) -> Arc<Counters> {
    let mut registry = REGISTRY.lock();
    let known = registry
        .entry([namespace.into(), ingress.into()])
        .or_default();
    known.upgrade().unwrap_or_else(|| {
        let new = Arc::new(Counters {
            namespace: namespace.into(),
            ingress: ingress.into(),
            totals: Mutex::default(),
        });
        *known = Arc::downgrade(&new);
        new
    })
}

impl Drop for Counters {
    fn drop(&mut self) {
        let key = [self.namespace.clone(), self.ingress.clone()];
        let mut registry = REGISTRY.lock();
        // A successor may have taken its place already.
        if registry
            .get(&key)
            .is_some_and(|own| own.strong_count() == 0)
        {
            registry.remove(&key);
        }
    }
}

impl Counters {
    /// `status` is `None` if the client left before the response began.
    pub fn count_request(&self, status: Option<StatusCode>, duration: Duration) {
        let code = match status {
            None => CLIENT_CLOSED,
            Some(status) if status.canonical_reason().is_some() => status.as_u16(),
            // A backend could otherwise make 900 series.
            Some(status) => status.as_u16() / 100 * 100,
        };
        let seconds = duration.as_secs_f64();

        let mut totals = self.totals.lock();
        *totals.requests.entry(code).or_default() += 1;
        totals.seconds += seconds;
        if let Some(count) = totals
            .durations
            .get_mut(DURATION_BOUNDS.partition_point(|bound| *bound < seconds))
        {
            *count += 1;
        }
    }

    fn labels(&self) -> [(&str, &str); 2] {
        [("namespace", &self.namespace), ("ingress", &self.ingress)]
    }
}

pub fn count_request_bytes(counters: &Weak<Counters>, bytes: usize) {
    if let Some(counters) = counters.upgrade() {
        counters.totals.lock().request_bytes += bytes as u64;
    }
}

pub fn count_response_bytes(counters: &Weak<Counters>, bytes: usize) {
    if let Some(counters) = counters.upgrade() {
        counters.totals.lock().response_bytes += bytes as u64;
    }
}

/// Adds the counts by status code to the node's report, for `coracle why`.
pub struct ResponseCounts;

impl Check for ResponseCounts {
    fn subject(&self) -> &'static str {
        "the responses of the ingress"
    }

    fn observe(&self) -> BoxFuture<'_, Vec<Observation>> {
        let mut counts: BTreeMap<String, BTreeMap<String, u64>> = BTreeMap::new();
        for counters in REGISTRY.lock().values().filter_map(Weak::upgrade) {
            for (code, count) in &counters.totals.lock().requests {
                let id = format!("{}/{}", counters.namespace, counters.ingress);
                counts
                    .entry(id)
                    .or_default()
                    .insert(code.to_string(), *count);
            }
        }
        let observation = (!counts.is_empty()).then_some(Observation::Responses { counts });
        Box::pin(std::future::ready(Vec::from_iter(observation)))
    }
}

/// Adds the metrics of the Ingresses that this process serves.
pub fn write_metrics(page: &mut TextEncoder) {
    let all: Vec<Arc<Counters>> = REGISTRY.lock().values().filter_map(Weak::upgrade).collect();
    if all.is_empty() {
        return;
    }

    page.family(
        "coracle_ingress_requests_total",
        Counter,
        "Finished requests by status code",
    );
    for counters in &all {
        let [namespace, ingress] = counters.labels();
        for (code, count) in &counters.totals.lock().requests {
            page.sample(&[namespace, ingress, ("code", &code.to_string())], count);
        }
    }

    let help = "Seconds from a request's headers to the end of its response";
    page.family("coracle_ingress_request_duration_seconds", Histogram, help);
    for counters in &all {
        let totals = counters.totals.lock();
        let [within @ .., above] = totals.durations;
        let buckets: Vec<(f64, u64)> = DURATION_BOUNDS.into_iter().zip(within).collect();
        page.histogram(&counters.labels(), &buckets, above, totals.seconds);
    }

    page.family(
        "coracle_ingress_request_bytes_total",
        Counter,
        "Bytes of forwarded request bodies",
    );
    for counters in &all {
        page.sample(&counters.labels(), counters.totals.lock().request_bytes);
    }

    page.family(
        "coracle_ingress_response_bytes_total",
        Counter,
        "Bytes of response bodies",
    );
    for counters in &all {
        page.sample(&counters.labels(), counters.totals.lock().response_bytes);
    }
}
