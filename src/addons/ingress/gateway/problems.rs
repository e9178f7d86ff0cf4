//! The controller's failures that no object's status can show, for `coracle status`.

use coracle_node_health::path_checks::{Check, Observation};
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A shorter failure is part of a change.
const GRACE_PERIOD: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Duty {
    Listing,
    Reading,
    Services,
    Statuses,
}

struct Failure {
    since: Instant,
    why: String,
}

#[derive(Default)]
pub struct Problems(Mutex<BTreeMap<Duty, Failure>>);

impl Problems {
    /// `None`: the duty has succeeded.
    pub(super) fn set(&self, duty: Duty, why: Option<String>) {
        let mut failures = self.0.lock();
        let since = failures
            .remove(&duty)
            .map_or_else(Instant::now, |failure| failure.since);
        failures.extend(why.map(|why| (duty, Failure { since, why })));
    }

    /// `None`: the view is complete.
    pub(super) fn wait_for(&self, objects: Option<&str>) {
        let why = |objects| {
            format!(
                "it cannot read all {objects}, so changes of routes have no effect; the server's log says why"
            )
        };
        self.set(Duty::Listing, objects.map(why));
    }

    pub(super) fn set_unreadable(&self, why: Option<String>) {
        self.set(Duty::Reading, why);
    }
}

impl Check for Problems {
    fn subject(&self) -> &'static str {
        "the Gateways of the ingress"
    }

    fn observe(&self) -> BoxFuture<'_, Vec<Observation>> {
        let failures = self.0.lock();
        let lasting = failures
            .values()
            .filter(|failure| failure.since.elapsed() >= GRACE_PERIOD);
        let observations =
            lasting.map(|failure| Observation::unchecked(self.subject(), &failure.why));
        Box::pin(ready(observations.collect()))
    }
}
