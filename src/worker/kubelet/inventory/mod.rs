//! The pods of this node: what each is asked to be, what its worker reports, and where it comes from.

pub(crate) mod events;
pub(crate) mod log_links;
pub mod static_pods;
pub mod unreported;
mod view;

pub use view::{ContainerView, PodView};

use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use static_pods::mirror::Mirror;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long requests about pods wait for a kubelet that has just started. Clients wait about 30 seconds.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The desired state of a pod, sent to its worker. Only the newest value matters, so this is a `watch` channel.
#[derive(Debug, Clone)]
pub struct DesiredState {
    pub pod: Arc<Pod>,
    /// The pod was deleted from the API, or its static pod file was removed.
    pub deleted: bool,
    /// Set for a static pod: its mirror pod in the API.
    pub mirror: Option<Mirror>,
    /// The node evicts the pod.
    pub eviction: Option<Eviction>,
    /// Counts requests to free disk space by removing exited containers right away.
    pub reclaim_requests: u32,
    /// Counts changes of the node's addresses and resolvers.
    pub host_changes: u32,
    /// The host shuts down, and the pod must have stopped by this time.
    pub shutdown_deadline_ms: Option<i64>,
    /// The pod stops, and starts in a new sandbox when this is false again.
    pub is_held: bool,
    /// The last one for each container.
    pub restarts: Vec<RestartRequest>,
}

/// Restarts a Compose service, unless a later run has begun.
#[derive(Debug, Clone)]
pub struct RestartRequest {
    pub run: coracle_runtime::RunId,
    pub grace_seconds: i64,
}

impl DesiredState {
    /// If the new version cannot be decoded, the worker keeps the last one and only learns of a deletion.
    pub fn update(&mut self, pod: Pod) {
        if pod.spec.is_some() || self.pod.spec.is_none() {
            self.pod = Arc::new(pod);
            return;
        }
        let meta = &mut Arc::make_mut(&mut self.pod).metadata;
        meta.resource_version = pod.metadata.resource_version;
        meta.deletion_timestamp = pod.metadata.deletion_timestamp;
        meta.deletion_grace_period_seconds = pod.metadata.deletion_grace_period_seconds;
    }
}

pub struct WorkerHandle {
    pub desired: watch::Sender<DesiredState>,
    pub view: watch::Receiver<PodView>,
}

/// The pods of this node by uid; written by the manager, read by the HTTP server. Bounded by the API: pods beyond the
/// node's limit stay only until their rejection is reported and they are deleted.
#[derive(Default)]
pub struct Pods {
    handles: Mutex<HashMap<String, WorkerHandle>>,
    pub listed: watch::Sender<bool>,
    is_shutting_down: AtomicBool,
}

impl Pods {
    pub fn lock(&self) -> parking_lot::MutexGuard<'_, HashMap<String, WorkerHandle>> {
        self.handles.lock()
    }

    pub fn find(&self, namespace: &str, name: &str) -> Option<watch::Receiver<PodView>> {
        let handles = self.lock();
        let matching = handles.values().filter(|h| {
            let desired = h.desired.borrow();
            let meta = &desired.pod.metadata;
            meta.namespace.as_deref() == Some(namespace) && meta.name.as_deref() == Some(name)
        });
        // While a deleted pod is still stopping, prefer its successor of the same name.
        matching
            .min_by_key(|h| h.desired.borrow().deleted)
            .map(|h| h.view.clone())
    }

    /// True once all pods bound to this node have been listed.
    pub fn is_listed(&self) -> bool {
        *self.listed.borrow()
    }

    pub async fn await_listed(&self) {
        // Never closed: `self` holds the sender.
        let _ = self.listed.subscribe().wait_for(|listed| *listed).await;
    }

    /// Finds a pod after its worker has recovered the state left by an earlier process.
    pub async fn find_recovered(
        &self,
        namespace: &str,
        name: &str,
    ) -> Option<watch::Receiver<PodView>> {
        let settled = async {
            self.await_listed().await;
            let mut view = self.find(namespace, name)?;
            // If the worker is gone, use the current value.
            let _ = view.wait_for(|view| view.is_recovered).await;
            Some(view)
        };
        match timeout(RECOVERY_TIMEOUT, settled).await {
            Ok(found) => found,
            Err(_) => self.find(namespace, name),
        }
    }

    /// Evicts a pod; its view shows when it has finished. `None` if it is not here or is being evicted already.
    pub fn evict(&self, uid: &str, eviction: Eviction) -> Option<watch::Receiver<PodView>> {
        let handles = self.lock();
        let handle = handles.get(uid)?;
        let is_new = handle.desired.send_if_modified(|desired| {
            let is_new = desired.eviction.is_none();
            desired.eviction.get_or_insert(eviction);
            is_new
        });
        is_new.then(|| handle.view.clone())
    }

    /// True if the pod was evicted; it may still be terminating.
    pub fn is_evicted(&self, uid: &str) -> bool {
        let handles = self.lock();
        handles
            .get(uid)
            .is_some_and(|handle| handle.desired.borrow().eviction.is_some())
    }

    /// Whether the pod has resources of the node, as far as is known: false once it has finished or left.
    pub fn may_use_resources(&self, uid: &str) -> bool {
        let is_finished = self.lock().get(uid).map(|handle| {
            let view = handle.view.borrow();
            view.is_recovered && view.is_finished
        });
        // Until all pods are listed, one without a worker may still get one.
        is_finished.map_or_else(|| !self.is_listed(), |is_finished| !is_finished)
    }

    /// Tells all workers to remove exited containers now.
    pub fn remove_exited_containers(&self) {
        for handle in self.lock().values() {
            handle.desired.send_modify(|desired| {
                desired.reclaim_requests = desired.reclaim_requests.wrapping_add(1);
            });
        }
    }

    /// Tells all workers that the node's addresses or resolvers have changed.
    pub fn host_changed(&self) {
        for handle in self.lock().values() {
            handle
                .desired
                .send_modify(|desired| desired.host_changes = desired.host_changes.wrapping_add(1));
        }
    }

    /// Makes the workers of these pods look at their state again.
    pub fn wake_matching(&self, is_concerned: impl Fn(&Pod) -> bool) {
        for handle in self.lock().values() {
            handle
                .desired
                .send_if_modified(|desired| is_concerned(&desired.pod));
        }
    }

    /// Has a pod's worker look at its containers again.
    pub fn wake(&self, uid: &str) {
        if let Some(handle) = self.lock().get(uid) {
            handle.desired.send_modify(|_| {});
        }
    }

    pub fn restart(&self, uid: &str, request: RestartRequest) {
        if let Some(handle) = self.lock().get(uid) {
            handle.desired.send_modify(|desired| {
                desired
                    .restarts
                    .retain(|old| old.run.container != request.run.container);
                desired.restarts.push(request);
            });
        }
    }

    /// Stops a pod and removes its sandbox, or lets it start again.
    pub fn hold(&self, uid: &str, is_held: bool) {
        if let Some(handle) = self.lock().get(uid) {
            handle
                .desired
                .send_modify(|desired| desired.is_held = is_held);
        }
    }

    pub fn view(&self, uid: &str) -> Option<PodView> {
        Some(self.lock().get(uid)?.view.borrow().clone())
    }

    pub fn begin_shutdown(&self) {
        self.is_shutting_down.store(true, Ordering::SeqCst);
    }

    pub fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.load(Ordering::SeqCst)
    }

    /// Stops a pod for the host's shutdown; its view shows when it has stopped. `None` if it is not here.
    pub fn shut_down(&self, uid: &str, deadline_ms: i64) -> Option<watch::Receiver<PodView>> {
        let handles = self.lock();
        let handle = handles.get(uid)?;
        handle
            .desired
            .send_modify(|desired| desired.shutdown_deadline_ms = Some(deadline_ms));
        Some(handle.view.clone())
    }

    /// The uids of all pods on this node.
    pub fn uids(&self) -> HashSet<String> {
        self.lock().keys().cloned().collect()
    }

    pub fn views(&self) -> Vec<PodView> {
        self.lock()
            .values()
            .map(|h| h.view.borrow().clone())
            .collect()
    }
}

/// Tells a pod's worker to evict its pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Eviction {
    pub message: String,
    /// Grace period in milliseconds.
    pub grace_ms: i64,
    /// True for node pressure, false if the pod exceeded its own limits. Sets the condition DisruptionTarget.
    pub is_disruption: bool,
}
