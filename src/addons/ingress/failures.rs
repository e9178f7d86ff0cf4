//! Remembers the backends whose last requests have all failed, for `coracle status`.

use super::error_response::ForwardError;
use super::external::ExternalError;
use coracle_ingress_rules::upstream::Backend;
use coracle_network::catalog::{Catalog, Kind, Protocol};
use coracle_network::port_checks::trial;
use coracle_node_health::path_checks::{Check, Observation, RequestFailure, Streak};
use futures::future::{BoxFuture, join_all};
use http::StatusCode;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tokio::time::Instant;

/// A status shows no more problems than this.
const BACKENDS_MAX: usize = 100;

pub struct Failures {
    catalog: Catalog,
    backends: RwLock<BTreeMap<Backend, Failure>>,
}

struct Failure {
    streak: Streak,
    /// Of the last request.
    cause: Cause,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Unreachable(SocketAddr),
    BadAnswer(SocketAddr),
    /// An external name has no usable address.
    Name,
}

impl Failures {
    pub fn new(catalog: Catalog) -> Failures {
        Failures {
            catalog,
            backends: RwLock::default(),
        }
    }

    pub fn answered(&self, backend: &Backend, endpoint: SocketAddr, status: StatusCode) {
        // These two blame the request.
        if matches!(
            status,
            StatusCode::NOT_IMPLEMENTED | StatusCode::HTTP_VERSION_NOT_SUPPORTED
        ) {
            return;
        }

        if status.is_server_error() {
            self.failed(
                backend,
                Cause::BadAnswer(endpoint),
                &format!("endpoint {endpoint} answered {status}"),
            );
        } else if self.backends.read().contains_key(backend) {
            self.backends.write().remove(backend);
        }
    }

    /// Skips the faults of clients, and those that the cluster's objects show.
    pub fn record(&self, backend: &Backend, error: &ForwardError) {
        let cause = match error {
            ForwardError::Endpoint { address, error } if error.is_unreachable() => {
                Cause::Unreachable(*address)
            }
            ForwardError::Endpoint { address, .. } => Cause::BadAnswer(*address),
            ForwardError::External(ExternalError::TooManyHops)
            | ForwardError::Unavailable(_)
            | ForwardError::Upload(_)
            | ForwardError::InvalidTarget => return,
            ForwardError::External(_) => Cause::Name,
        };
        self.failed(backend, cause, &error.to_string());
    }

    fn failed(&self, backend: &Backend, cause: Cause, error: &str) {
        let now = Instant::now();
        let mut backends = self.backends.write();
        let previous = backends.remove(backend).map(|failure| failure.streak);
        if backends.len() >= BACKENDS_MAX {
            backends.retain(|_, failure| !failure.streak.has_expired(now));
        }

        if backends.len() < BACKENDS_MAX {
            let streak = Streak::after(previous.as_ref(), error, now);
            backends.insert(backend.clone(), Failure { streak, cause });
        }
    }

    /// Whether requests can still go where the failed one went.
    fn is_in_use(&self, backend: &Backend, cause: Cause) -> bool {
        let view = self.catalog.view();
        let Some(service) = view.service(&backend.namespace, &backend.service) else {
            return false;
        };
        let address = match cause {
            _ if matches!(service.kind, Kind::ExternalName(_)) => return true,
            Cause::Unreachable(address) | Cause::BadAnswer(address) => address,
            Cause::Name => return false,
        };
        let Ok(port) = super::endpoints::service_port(service, &backend.port) else {
            return false;
        };

        service.endpoints().any(|(slice, endpoint)| {
            endpoint.ready
                && endpoint.address == address.ip()
                && slice.port(&port.name, Protocol::Tcp) == Some(address.port())
        })
    }

    /// Forgets the failures of former endpoints, and of those that accept connections again.
    async fn forget_mended(&self) {
        let now = Instant::now();
        self.backends.write().retain(|backend, failure| {
            !failure.streak.has_expired(now) && self.is_in_use(backend, failure.cause)
        });

        let mut trials = Vec::new();
        for failure in self.backends.read().values() {
            let Cause::Unreachable(endpoint) = failure.cause else {
                continue;
            };
            trials.push(async move {
                matches!(trial::tcp(endpoint).await, Ok(None))
                    .then_some(Cause::Unreachable(endpoint))
            });
        }
        let mended = join_all(trials).await;
        self.backends
            .write()
            .retain(|_, failure| !mended.contains(&Some(failure.cause)));
    }
}

impl Check for Failures {
    fn subject(&self) -> &'static str {
        "the requests of the ingress"
    }

    fn observe(&self) -> BoxFuture<'_, Vec<Observation>> {
        Box::pin(async {
            self.forget_mended().await;

            let backends = self.backends.read();
            let failures = backends.iter().map(|(backend, failure)| RequestFailure {
                namespace: backend.namespace.to_string(),
                service: backend.service.to_string(),
                port: backend.port.to_string(),
                calls: failure.streak.calls(Instant::now()),
            });
            failures.map(Observation::Requests).collect()
        })
    }
}
