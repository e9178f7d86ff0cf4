//! Schedules the probes of containers. Their attempts are in `containers/probes/`.
//!
//! A pod's worker calls [`Probes::sync`], which writes the health of each running container with probes into its
//! record. A change wakes the worker; failures are recorded as events.
//!
//! Results are evaluated in [`crate::pod::health`], which is pure; a task lives as long as one run of one container and
//! sleeps between attempts; an attempt with an unchanged result wakes nobody. Each attempt has a timeout, uses a new
//! connection and reads a limited response; a process it started is killed with it. Restarts and pod status are not
//! handled here.

mod run;

use crate::containers::probes::metrics::ContainerMetrics;
use crate::inventory::events::reference;
use crate::pod::health;
use crate::pod::health::{Health, HealthStatus, Kind, RunInfo};
use crate::pod::record::Run;
use crate::pod::state::{PodState, Sandbox};
use crate::spec::containers;
use crate::sync::context::Context;
use coracle_runtime::RunId;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;

/// The probes of one pod; dropping this stops them.
#[derive(Default)]
pub struct Probes {
    watched: BTreeMap<String, ProbedRun>,
    changed: Arc<Notify>,
}

/// The probes of one run of a container.
struct ProbedRun {
    run: RunId,
    health: watch::Receiver<HealthStatus>,
    pod_terminating: watch::Sender<bool>,
    _task: AbortOnDropHandle<()>,
}

impl Probes {
    /// Waits until a container's health may have changed.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Starts probes for new runs, stops those of ended runs, and writes the health of each into its record. `ends`:
    /// the pod is terminating.
    pub(super) fn sync(
        &mut self,
        ctx: &Arc<Context>,
        pod: &Pod,
        state: &mut PodState,
        ends: bool,
        now_ms: i64,
    ) {
        self.watched
            .retain(|name, watched| state.running(name).as_ref() == Some(&watched.run));
        let Sandbox::Alive { ip } = state.sandbox.clone() else {
            return;
        };
        for (init, container) in containers(pod) {
            let Some(record) = state.containers.get_mut(&container.name) else {
                continue;
            };
            let Run::Running {
                attempt,
                id,
                started_ms,
            } = &record.run
            else {
                continue;
            };
            // It does not count as running before its `postStart` hook is done.
            if !record.is_up() {
                continue;
            }
            // It cannot answer, and keeps its health until it goes on.
            if record.is_paused() {
                self.watched.remove(&container.name);
                continue;
            }
            let attempt = *attempt;
            if !self.watched.contains_key(&container.name) {
                let started = record.as_started(container);
                let container = started.as_ref();
                let checks = health::checks(container);
                if checks.is_empty() {
                    continue;
                }
                let from = RunInfo {
                    attempt,
                    age_ms: now_ms.saturating_sub(*started_ms).max(0),
                    reported: reported(pod, container, id),
                    start_period: record
                        .service
                        .as_ref()
                        .map(|service| service.saved.start_period),
                };
                let health = Health::new(&checks, from, |_| rand::random::<f64>());
                let (sender, receiver) = watch::channel(health.status());
                let (pod_ends, ending) = watch::channel(ends);
                let counts = Arc::new(ContainerMetrics::new(pod, &container.name));
                ctx.counters.probes.add(&counts);
                let task = run::ProbeTask {
                    ctx: ctx.clone(),
                    object: reference(pod, Some((init, &container.name))),
                    uid: pod.metadata.uid.clone().unwrap_or_default(),
                    container: container.name.clone(),
                    tries: tries(container, &ip),
                    health,
                    age_ms: from.age_ms,
                    status: sender,
                    changed: self.changed.clone(),
                    pod_ends: ending,
                    counts,
                };
                let watched = ProbedRun {
                    run: RunId {
                        container: container.name.clone(),
                        attempt,
                    },
                    health: receiver,
                    pod_terminating: pod_ends,
                    _task: AbortOnDropHandle::new(coracle_containment::spawn(task.run())),
                };
                self.watched.insert(container.name.clone(), watched);
            }
            let Some(watched) = self.watched.get(&container.name) else {
                continue;
            };
            watched.pod_terminating.send_if_modified(|current| {
                let is_new = *current != ends;
                *current = ends;
                is_new
            });
            let status = *watched.health.borrow();
            record.health = Some(status);
            if let Some(kind) = status.failed
                && health::failed(record).is_none()
            {
                record.unhealthy = Some(health::unhealthy(pod, container, attempt, kind, now_ms));
            }
        }
    }
}

fn tries(container: &Container, ip: &str) -> Vec<(Kind, run::PreparedProbe)> {
    Kind::ALL
        .iter()
        .filter_map(|kind| {
            Some((
                *kind,
                run::PreparedProbe::of(kind.probe(container)?, container, ip),
            ))
        })
        .collect()
}

/// An earlier process's report for this run.
fn reported(pod: &Pod, container: &Container, id: &str) -> Option<(bool, bool)> {
    let status = pod.status.as_ref()?;
    let this = |s: &&ContainerStatus| {
        s.name == container.name
            && s.container_id.as_deref().and_then(|i| i.split_once("://")) == Some(("coracle", id))
    };
    let list = status.container_statuses.iter().flatten();
    let init = status.init_container_statuses.iter().flatten();
    let found = list.chain(init).find(this)?;
    Some((found.started == Some(true), found.ready))
}
