//! The cluster's status on a server: for `/coracle/status`, `/readyz/cluster`, `/metrics`, alerts, the history and the
//! reports to a hub. It is only collected when one of them asks.

use crate::cluster::{Checks, ClusterStatus, HubLink, RemoteAgents, VolumeState, collect};
use crate::problem::{Problem, Severity};
use coracle_client::{Client, ClientError};
use coracle_containment::Work;
use coracle_exposition::MetricType::Gauge;
use coracle_exposition::TextEncoder;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// Each holds a page of objects in memory.
const COLLECTIONS_MAX: usize = 4;
const TIMEOUT: Duration = Duration::from_secs(25);
/// A scrape starts a check if the last one is older.
const METRICS_AGE_MAX: Duration = Duration::from_secs(25);

pub const PROBING: Checks = Checks {
    network: true,
    write: false,
    is_routine: true,
    is_for_history: false,
    is_itemized: false,
    uptime_seconds: None,
};

/// A part of the server that adds to its status and metrics. The trials of releases do not ask it.
pub trait Source: Send + Sync {
    fn problems(&self) -> BoxFuture<'_, Vec<Problem>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn hub_link(&self) -> Option<HubLink> {
        None
    }

    fn write_metrics(&self, _page: &mut TextEncoder) {}

    /// Is called before each check of this server. The result gets that check's status.
    fn observer(&self) -> Option<Observer<'_>> {
        None
    }
}

pub type Observer<'a> = Box<dyn FnOnce(&ClusterStatus) + Send + 'a>;

pub struct Health {
    client: Client,
    permits: Semaphore,
    newest: Mutex<Summary>,
    remote: RemoteAgents,
    started: Instant,
    sources: Mutex<Vec<Arc<dyn Source>>>,
    published: watch::Sender<ClusterStatus>,
    check_requests: Notify,
}

#[derive(Default)]
struct Summary {
    /// When a check has last begun.
    began: Option<Instant>,
    /// Unix seconds, and whether the cluster was well.
    verdict: Option<(i64, bool)>,
    is_itself_unwell: bool,
    /// The number of problems by code, severity, kind, namespace and name.
    counts: BTreeMap<[String; 5], usize>,
    volumes: Vec<VolumeState>,
}

impl Health {
    pub fn new(client: Client, remote: RemoteAgents) -> Arc<Health> {
        Arc::new(Health {
            client,
            permits: Semaphore::new(COLLECTIONS_MAX),
            newest: Mutex::default(),
            remote,
            started: Instant::now(),
            sources: Mutex::default(),
            published: watch::Sender::default(),
            check_requests: Notify::new(),
        })
    }

    pub fn add_source(&self, source: Arc<dyn Source>) {
        self.sources.lock().push(source);
    }

    /// While the receiver exists, the loop of the alerts checks the cluster from this server. Each check is a change.
    pub fn subscribe(&self) -> watch::Receiver<ClusterStatus> {
        let receiver = self.published.subscribe();
        self.request_check();
        receiver
    }

    /// For how long this server has been running.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    pub fn has_subscribers(&self) -> bool {
        !self.published.is_closed()
    }

    /// Shortens the pause before the subscribers' next check.
    pub fn request_check(&self) {
        self.check_requests.notify_one();
    }

    /// Only one task may wait here.
    pub async fn check_requested(&self) {
        self.check_requests.notified().await;
    }

    pub fn publish(&self, status: &ClusterStatus) {
        if self.has_subscribers() {
            self.published.send_replace(status.clone());
        }
    }

    /// A status that cannot be collected is not well.
    pub async fn status(&self, mut checks: Checks) -> ClusterStatus {
        checks.uptime_seconds = self.started.elapsed().as_secs().try_into().ok();
        if !checks.is_itemized {
            self.newest.lock().began = Some(Instant::now());
        }

        let sources = if checks.is_itemized {
            Vec::new()
        } else {
            self.sources.lock().clone()
        };
        let observers = Vec::from_iter(sources.iter().filter_map(|source| source.observer()));
        let collecting = async {
            let _permit = self.permits.acquire().await;
            let added = join_all(sources.iter().map(|source| source.problems())).await;
            let added = added.into_iter().flatten().collect();
            Box::pin(collect(&self.client, checks, &self.remote, added)).await
        };
        let late = |_| {
            Err(ClientError::Decode(format!(
                "none has come in {} s",
                TIMEOUT.as_secs()
            )))
        };
        let status = timeout(TIMEOUT, collecting).await.unwrap_or_else(late);
        let mut status = status.unwrap_or_else(|error| ClusterStatus::unknown(&error));
        if checks.is_itemized {
            return status;
        }
        status.hub = sources.iter().find_map(|source| source.hub_link());
        for observe in observers {
            observe(&status);
        }

        let mut newest = self.newest.lock();
        newest.verdict = Some((coracle_object::clock::now().as_second(), status.well));
        newest.is_itself_unwell = !status.is_itself_well();
        newest.volumes.clone_from(&status.volumes);
        newest.counts.clear();
        for problem in &status.problems {
            let severity = if problem.severity == Severity::Act {
                "act"
            } else {
                "watch"
            };
            let (kind, namespace, name) = problem
                .object
                .clone()
                .map_or_default(|object| (object.kind, object.namespace, object.name));
            *newest
                .counts
                .entry([
                    problem.code.clone(),
                    severity.to_owned(),
                    kind,
                    namespace,
                    name,
                ])
                .or_default() += 1;
        }
        status
    }

    /// Whether the last check, for whomever, has found an urgent problem in this cluster.
    pub fn was_unwell(&self) -> bool {
        self.newest.lock().is_itself_unwell
    }

    /// Writes the result of the last check, because a scrape must not wait for nodes, and starts the next one.
    pub fn write_metrics(self: &Arc<Health>, page: &mut TextEncoder) {
        let sources = self.sources.lock().clone();
        for source in sources {
            source.write_metrics(page);
        }

        let mut newest = self.newest.lock();
        if newest
            .began
            .is_none_or(|began| began.elapsed() > METRICS_AGE_MAX)
        {
            newest.began = Some(Instant::now());
            let health = self.clone();
            let check = Box::pin(async move { drop(health.status(PROBING).await) });
            coracle_containment::spawn(async move {
                Work::part("status for metrics", &CancellationToken::new(), check).await;
            });
        }
        let Some((time, is_well)) = newest.verdict else {
            return;
        };
        page.family(
            "coracle_cluster_well",
            Gauge,
            "1 if nobody has to act, as `coracle status` says.",
        )
        .sample(&[], u8::from(is_well));
        page.family(
            "coracle_cluster_checked_timestamp_seconds",
            Gauge,
            "When the cluster was last checked.",
        )
        .sample(&[], time);
        page.family(
            "coracle_cluster_problems",
            Gauge,
            "Problems that `coracle status` shows.",
        );
        for (values, count) in &newest.counts {
            let labels = ["code", "severity", "kind", "namespace", "name"]
                .into_iter()
                .zip(values.iter().map(String::as_str));
            page.sample(&labels.collect::<Vec<_>>(), count);
        }
        write_volumes(page, &newest.volumes);
    }
}

fn write_volumes(page: &mut TextEncoder, volumes: &[VolumeState]) {
    let mut family =
        |name: &'static str, help: &str, value: &dyn Fn(&VolumeState) -> Option<i64>| {
            let of_claims = volumes.iter().filter(|volume| !volume.claim.is_empty());
            for (number, (volume, value)) in of_claims
                .filter_map(|volume| Some((volume, value(volume)?)))
                .enumerate()
            {
                if number == 0 {
                    page.family(name, Gauge, help);
                }
                page.sample(
                    &[
                        ("namespace", &*volume.namespace),
                        ("persistentvolumeclaim", &*volume.claim),
                    ],
                    value,
                );
            }
        };
    let replicated = |volume: &VolumeState, value: i64| (volume.wanted_copies > 0).then_some(value);
    family(
        "coracle_volume_wanted_copies",
        "Copies that a replicated volume should have.",
        &|volume| replicated(volume, volume.wanted_copies as i64),
    );
    family(
        "coracle_volume_current_copies",
        "Copies that have every acknowledged write.",
        &|volume| replicated(volume, volume.current_copies as i64),
    );
    family(
        "coracle_volume_lag_seconds",
        "For how long a copy has been behind.",
        &|volume| replicated(volume, volume.lag_seconds),
    );
    family(
        "coracle_volume_last_backup_timestamp_seconds",
        "When the last backup has succeeded; 0: never.",
        &|volume| {
            volume.has_backups.then(|| {
                volume
                    .last_backup
                    .as_deref()
                    .and_then(coracle_object::time::unix_seconds)
                    .unwrap_or(0)
            })
        },
    );
}
