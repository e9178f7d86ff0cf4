//! What a pod's worker tells the rest of the kubelet.

use crate::pod::health::is_ready;
use crate::pod::record::ContainerRecord;
use crate::pod::resize::granted;
use crate::pod::state::{PodState, Sandbox};
use crate::spec::containers;
use crate::spec::ephemeral;
use crate::spec::pod_resources::{Amounts, pod_requests};
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// A pod's state as its worker publishes it.
#[derive(Debug, Clone, PartialEq)]
pub struct PodView {
    pub pod: Arc<Pod>,
    pub containers: BTreeMap<String, ContainerView>,
    /// False until its worker has recovered the state left by an earlier process.
    pub is_recovered: bool,
    /// The pod no longer uses resources of the node.
    pub is_finished: bool,
    /// It has a sandbox or volumes, which a finished pod frees a moment later.
    pub holds_storage: bool,
    /// The pod has stopped because the host shuts down.
    pub is_shut_down: bool,
    /// The pod has stopped, and waits to start in a new sandbox.
    pub is_held: bool,
    /// Granted resource requests.
    pub requests: Amounts,
    /// The directories of its claims, by their names.
    pub claims: BTreeMap<String, PathBuf>,
    /// The directories of its emptyDir volumes in memory, by their names.
    pub memory_volumes: BTreeMap<String, PathBuf>,
    /// The last update of the files in its volumes has failed.
    pub has_stale_files: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerView {
    /// The newest run that has a log.
    pub attempt: Option<u32>,
    pub running: bool,
    pub is_ready: bool,
    /// In the present sandbox.
    pub has_started: bool,
    /// It is a Compose service that has ended for good.
    pub stays_ended: bool,
    /// It is a Compose service that a person has paused.
    pub is_paused: bool,
    /// The waiting reason in its status.
    pub waiting: Option<String>,
    /// Of the newest run; empty and 0 before the first one.
    pub id: String,
    pub started_ms: i64,
    /// The newest run's image, as in the status.
    pub image: String,
    /// The newest run's image by digest or ID.
    pub image_id: String,
}

impl PodView {
    pub fn of(pod: &Arc<Pod>, state: &PodState) -> PodView {
        let statuses = pod.status.as_ref();
        let waiting = |name: &str| {
            let status = statuses?
                .init_container_statuses
                .iter()
                .flatten()
                .chain(statuses?.container_statuses.iter().flatten())
                .chain(statuses?.ephemeral_container_statuses.iter().flatten())
                .find(|s| s.name == name)?;
            status.state.as_ref()?.waiting.as_ref()?.reason.clone()
        };
        let list = containers(pod)
            .map(|(_, c)| &c.name)
            .chain(ephemeral::list(pod).map(|e| &e.name))
            .map(|name| {
                let record = state.record(name);
                let view = ContainerView {
                    attempt: record.and_then(|r| r.attempt()),
                    running: record.is_some_and(|r| r.is_running()),
                    is_ready: containers(pod).any(|(_, container)| {
                        container.name == *name && record.is_some_and(|r| is_ready(container, r))
                    }),
                    has_started: record.is_some_and(|r| r.in_current_sandbox),
                    stays_ended: record.is_some_and(ContainerRecord::stays_ended),
                    is_paused: record.is_some_and(ContainerRecord::is_paused),
                    waiting: waiting(name),
                    id: record.map_or_default(|r| r.id().to_owned()),
                    started_ms: record.map_or(0, ContainerRecord::started_ms),
                    image: record.map_or_default(|r| r.image.clone()),
                    image_id: record.map_or_default(|r| r.image_id.clone()),
                };
                (name.clone(), view)
            })
            .collect();
        PodView {
            pod: pod.clone(),
            containers: list,
            requests: pod_requests(&granted(pod, state)),
            claims: BTreeMap::new(),
            memory_volumes: BTreeMap::new(),
            has_stale_files: false,
            is_shut_down: state.shutdown_deadline_ms.is_some()
                && !matches!(state.sandbox, Sandbox::Alive { .. }),
            is_held: state.restart_deadline_ms.is_some()
                && !matches!(state.sandbox, Sandbox::Alive { .. }),
            // A worker sets one of the two first.
            is_recovered: state.started_ms.is_some() || state.failure.is_some(),
            holds_storage: crate::pod::stop::holds_storage(pod, state),
            is_finished: !state.any_running()
                && (state.failure.is_some()
                    // Containers of a pod that is being deleted do not restart.
                    || pod.metadata.deletion_timestamp.is_some()
                    || state.cleaned_up
                    || crate::pod::decide::is_complete(pod, state)),
        }
    }
}
