//! Finds the routes that fail, for `coracle status`.
//!
//! A client's failed request only makes a route a suspect. When somebody asks, a [`Trial`] decides, and only a success
//! ends the problem.

use crate::client::Client;
use crate::endpoints::Unavailable;
use crate::error_response::ForwardError;
use crate::forward::Forwarder;
use crate::pipeline::host_name;
use crate::routes::{Entry, Match, Routes};
use crate::saved_failures::{Records, Resumable};
use crate::trial::{Trial, TrialError, is_failure, is_redirect};
use coracle_client::outside::Url;
use coracle_ingress_rules::route::{Listener, Route};
use coracle_node_health::path_checks::{
    Check, FailedCalls, FailedTrial, Observation, RequestFailure,
};
use coracle_object::excerpt::excerpt;
use futures::future::{BoxFuture, join_all};
use http::StatusCode;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// A status shows no more problems than this.
const SUSPECTS_MAX: usize = 100;
const TEXT_CHARS_MAX: usize = 400;
/// A slower trial goes on, and counts for a later report.
const REPORT_WAIT: Duration = Duration::from_secs(2);
/// Between these limits, the pause after a trial is a tenth of the problem's age.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_mins(1);
/// After so many successes in a row, the application may only lack a page at the route's path.
const SUCCESSES_FOR_DOUBT: u64 = 20;
/// If the route's path has no page to try, so many errors in a row are a warning, for so long.
const ERRORS_FOR_WARNING: u64 = 5;
const WARNING_TIME: Duration = Duration::from_mins(15);

#[derive(Clone)]
pub struct Failures {
    routes: watch::Receiver<Arc<Routes>>,
    forwarder: Arc<Forwarder>,
    /// The oldest first.
    suspects: Arc<Mutex<Vec<Suspect>>>,
}

/// A forwarded request. It is counted when it is dropped, because clients give up on a backend that hangs.
pub struct Visit<'a> {
    pub failures: &'a Failures,
    pub entry: &'a Entry,
    pub client: &'a Client,
    pub path: &'a str,
    pub is_grpc: bool,
    pub status: Option<StatusCode>,
}

/// A route, and how a client has reached it.
#[derive(Clone)]
struct Target {
    route: Arc<Route>,
    /// With the route's own path.
    url: Url,
    /// Only finds the route again, whose pattern may not match its own path.
    client_path: String,
    listener: Listener,
    is_grpc: bool,
}

struct Suspect {
    target: Target,
    since: Instant,
    /// These four describe the clients' requests.
    errors_in_a_row: u64,
    successes_in_a_row: u64,
    last_error: Option<Instant>,
    has_own_path_failed: bool,
    /// `None` while a trial runs.
    next_trial: Option<Instant>,
    finding: Option<Finding>,
    /// The last finding left no doubt. This outlasts a time without endpoints.
    is_proven: bool,
    /// It failed before the restart, and has had no trial since.
    is_inherited: bool,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SavedSuspect {
    route: String,
    url: String,
    client_path: String,
    is_tls: bool,
    is_grpc: bool,
    has_own_path_failed: bool,
}

struct Finding {
    time: Instant,
    error: String,
    is_doubtful: bool,
}

impl Visit<'_> {
    pub fn finish(mut self, status: StatusCode) {
        self.status = Some(status);
    }

    fn is_for_own_path(&self) -> bool {
        self.path.trim_end_matches('/') == self.entry.own_path().trim_end_matches('/')
    }

    fn target(&self) -> Option<Target> {
        let Visit { client, entry, .. } = self;
        let mut url = Url::parse(&format!("{}://{}", client.scheme(), client.host)).ok()?;
        url.set_path(entry.own_path());
        Some(Target {
            route: entry.route.clone(),
            url,
            client_path: self.path.to_owned(),
            listener: if client.is_tls {
                Listener::Https
            } else {
                Listener::Http
            },
            is_grpc: self.is_grpc,
        })
    }
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        match self.status {
            Some(status) if is_failure(status) || is_redirect(status) => {
                self.failures.suspect(self);
            }
            None | Some(StatusCode::BAD_REQUEST) => self.failures.suspect(self),
            Some(status) if status.as_u16() < 400 => self.failures.succeeded(self),
            Some(_) => {}
        }
    }
}

impl Target {
    /// An edit of its Ingress makes a new [`Route`], and proves no recovery.
    fn is(&self, other: &Route) -> bool {
        let own = &self.route;
        own.owner == other.owner
            && own.path == other.path
            && own.host == other.host
            && own.namespace == other.namespace
            && (own.rule.is_none() || own.backend == other.backend)
    }

    /// Updates the route. `None`: it is no longer forwarded.
    fn locate<'a>(&mut self, routes: &'a Routes) -> Option<Match<'a>> {
        // A rule may have conditions that only the client's request has met.
        if self.route.rule.is_some() {
            let mut entries = routes.entries();
            let entry = entries.find(|entry| self.is(&entry.route) && entry.is_open_to_trials())?;
            self.route = entry.route.clone();
            return Some(Match::of(entry));
        }

        let site = routes.site(&host_name(self.url.host_str()?), self.listener);
        let found = site.find(&self.client_path).ok()?;
        self.route = found.entry.routes().find(|route| self.is(route))?.clone();

        if found.entry.redirects_to_https {
            self.url.set_scheme("https").ok()?;
        }
        self.route.policy.redirect.is_none().then_some(found)
    }
}

impl Suspect {
    fn new(target: Target, now: Instant) -> Suspect {
        Suspect {
            target,
            since: now,
            errors_in_a_row: 0,
            successes_in_a_row: 0,
            last_error: None,
            has_own_path_failed: false,
            next_trial: Some(now),
            finding: None,
            is_proven: false,
            is_inherited: false,
        }
    }

    /// Takes the result of a trial. Returns whether the route stays a suspect.
    fn judge(&mut self, result: &Result<StatusCode, TrialError>, now: Instant) -> bool {
        if let Err(TrialError::Forward(ForwardError::Unavailable(Unavailable::NotSynced))) = result
        {
            self.next_trial = Some(now);
            return true;
        }

        let serves = |count| self.successes_in_a_row >= count && !self.has_own_path_failed;
        let do_clients_fail = self.errors_in_a_row >= ERRORS_FOR_WARNING
            && self
                .last_error
                .is_some_and(|time| now - time < WARNING_TIME);
        let finding = |error: String, is_doubtful| Finding {
            time: now,
            error: excerpt(&error, TEXT_CHARS_MAX).into_owned(),
            is_doubtful,
        };

        self.finding = match result {
            Ok(status) if status.is_client_error() && do_clients_fail => {
                let count = self.errors_in_a_row;
                let error = format!(
                    "it answers {status}, and the last {count} requests of clients have failed"
                );
                Some(finding(error, true))
            }
            Ok(_) => return false,
            Err(TrialError::BadRequest) if serves(1) => return false,
            // The cluster's objects show this, and the next endpoint must still be tried.
            Err(TrialError::Forward(ForwardError::Unavailable(_))) => {
                self.since = now;
                None
            }
            Err(
                error @ (TrialError::BadRequest | TrialError::Forward(ForwardError::InvalidTarget)),
            ) => Some(finding(error.to_string(), true)),
            Err(error) => Some(finding(error.to_string(), serves(SUCCESSES_FOR_DOUBT))),
        };
        self.is_inherited = false;
        if let Some(finding) = &self.finding {
            self.is_proven = !finding.is_doubtful;
        }

        let pause = match result {
            // Such a trial sends nothing, and its finding must end with the problem of the settings.
            Err(TrialError::Forward(ForwardError::TlsSettings(_))) => Duration::ZERO,
            _ => ((now - self.since) / 10).clamp(PAUSE_MIN, PAUSE_MAX),
        };
        self.next_trial = Some(now + pause);
        true
    }

    fn observation(&self) -> Option<Observation> {
        let finding = self.finding.as_ref()?;
        let route = &self.target.route;
        Some(Observation::Requests(RequestFailure {
            namespace: route.namespace.to_string(),
            service: route.backend.service.to_string(),
            port: route.backend.port.to_string(),
            calls: FailedCalls {
                count: self.errors_in_a_row,
                seconds_since_first: self.since.elapsed().as_secs(),
                seconds_since_last: finding.time.elapsed().as_secs(),
                error: finding.error.clone(),
            },
            trial: FailedTrial {
                ingress: route.owner.to_string(),
                url: excerpt(self.target.url.as_str(), TEXT_CHARS_MAX).into_owned(),
                is_doubtful: finding.is_doubtful,
            },
        }))
    }
}

impl Failures {
    pub fn new(routes: watch::Receiver<Arc<Routes>>, forwarder: Arc<Forwarder>) -> Failures {
        Failures {
            routes,
            forwarder,
            suspects: Arc::default(),
        }
    }

    fn succeeded(&self, visit: &Visit) {
        self.suspects.lock().retain_mut(|suspect| {
            if !suspect.target.is(&visit.entry.route) {
                return true;
            }
            suspect.errors_in_a_row = 0;
            suspect.successes_in_a_row += 1;

            // A redirect that has led to a page needs no trial.
            let has_failed =
                suspect.is_proven || suspect.last_error.is_some() || suspect.finding.is_some();
            has_failed && !visit.is_for_own_path()
        });
    }

    fn suspect(&self, visit: &Visit) {
        let now = Instant::now();
        let route = &visit.entry.route;
        let mut suspects = self.suspects.lock();
        if !suspects.iter().any(|suspect| suspect.target.is(route)) {
            suspects.extend(visit.target().map(|target| Suspect::new(target, now)));
        }
        if suspects.len() > SUSPECTS_MAX {
            let unproven = suspects
                .iter()
                .position(|suspect| suspect.finding.is_none() && !suspect.is_proven);
            suspects.remove(unproven.unwrap_or(0));
        }

        if !visit.status.is_some_and(is_redirect)
            && let Some(suspect) = suspects.iter_mut().find(|suspect| suspect.target.is(route))
        {
            suspect.errors_in_a_row += u64::from(visit.status.is_some_and(is_failure));
            suspect.successes_in_a_row = 0;
            suspect.last_error = Some(now);
            suspect.has_own_path_failed |= visit.is_for_own_path();
        }
    }

    /// Marks the trials that are due as running.
    fn take_due(&self) -> Vec<Target> {
        let now = Instant::now();
        let mut suspects = self.suspects.lock();
        let due = suspects.iter_mut().filter_map(|suspect| {
            suspect.next_trial.take_if(|time| *time <= now)?;
            Some(suspect.target.clone())
        });
        due.collect()
    }

    async fn try_route(self, mut target: Target) {
        let routes = self.routes.borrow().clone();
        let Some(found) = target.locate(&routes) else {
            self.suspects
                .lock()
                .retain(|suspect| !suspect.target.is(&target.route));
            return;
        };
        let trial = Trial {
            routes: &routes,
            forwarder: &self.forwarder,
            found,
            backend: &target.route.backend,
            url: target.url.clone(),
            is_grpc: target.is_grpc,
        };
        let result = trial.run().await;

        self.suspects.lock().retain_mut(|suspect| {
            if suspect.next_trial.is_some() || !suspect.target.is(&target.route) {
                return true;
            }
            suspect.target = target.clone();
            suspect.judge(&result, Instant::now())
        });
    }
}

impl Check for Failures {
    fn subject(&self) -> &'static str {
        "the requests of the ingress"
    }

    fn observe(&self) -> BoxFuture<'_, Vec<Observation>> {
        Box::pin(async {
            let start = |target| coracle_containment::spawn(self.clone().try_route(target));
            let trials = join_all(self.take_due().into_iter().map(start));
            drop(timeout(REPORT_WAIT, trials).await);

            let suspects = self.suspects.lock();
            let pending = suspects
                .iter()
                .any(|suspect| suspect.is_inherited)
                .then(|| {
                    Observation::unchecked(
                        self.subject(),
                        "a route that failed before the restart has not answered yet",
                    )
                });
            suspects
                .iter()
                .filter_map(Suspect::observation)
                .chain(pending)
                .collect()
        })
    }
}

/// The fields that [`Target::is`] compares.
fn route_key(route: &Route) -> String {
    let Route {
        namespace,
        owner,
        host,
        path,
        backend,
        ..
    } = route;
    let key = format!("{namespace}/{owner} {host} {path}");
    match route.rule {
        None => key,
        Some(_) => format!(
            "{key} {}/{}:{}",
            backend.namespace, backend.service, backend.port
        ),
    }
}

impl Resumable for Failures {
    const FILE_NAME: &'static str = "ingress-failing-routes.json";
    type Record = SavedSuspect;

    fn records(&self) -> Records<SavedSuspect> {
        let suspects = self.suspects.lock();
        let proven = suspects.iter().filter(|suspect| suspect.is_proven);
        let records = proven.map(|suspect| SavedSuspect {
            route: route_key(&suspect.target.route),
            url: suspect.target.url.to_string(),
            client_path: suspect.target.client_path.clone(),
            is_tls: suspect.target.listener == Listener::Https,
            is_grpc: suspect.target.is_grpc,
            has_own_path_failed: suspect.has_own_path_failed,
        });
        records
            .map(|record| (record.route.clone(), record))
            .collect()
    }

    fn resume(&self, saved: SavedSuspect, since: Instant) {
        let routes = self.routes.borrow().clone();
        let route = routes
            .entries()
            .flat_map(Entry::routes)
            .find(|route| route_key(route) == saved.route);
        let (Some(route), Ok(url)) = (route, Url::parse(&saved.url)) else {
            return;
        };
        let target = Target {
            route: route.clone(),
            url,
            client_path: saved.client_path,
            listener: if saved.is_tls {
                Listener::Https
            } else {
                Listener::Http
            },
            is_grpc: saved.is_grpc,
        };

        let mut suspects = self.suspects.lock();
        suspects.retain(|suspect| !suspect.target.is(route));
        suspects.push(Suspect {
            has_own_path_failed: saved.has_own_path_failed,
            is_proven: true,
            is_inherited: true,
            ..Suspect::new(target, since)
        });
    }
}
