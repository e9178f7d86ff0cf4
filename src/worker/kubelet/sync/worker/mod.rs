//! One task per pod: observes its state, decides what to do, does it, reports the status, and waits for a change.

mod api_outage;
mod back_off_events;
mod report;

use super::actions::hooks;
use super::actions::shared_network::NetworkSharing;
use crate::containers::images::PullResult;
use crate::inventory::events::{Kind, RecordEvents};
use crate::inventory::static_pods::mirror::Mirror;
use crate::inventory::{DesiredState, PodView, RestartRequest};
use crate::pod::decide::{Action, advance, decide};
use crate::pod::report_delay::{awaits_readiness_until, delayed_until};
use crate::pod::resize::granted_to;
use crate::pod::state::{PodFailure, PodState, Sandbox, Volumes};
use crate::pod::status::pod_status;
use crate::spec::{containers, ephemeral};
use crate::sync::context::Context;
use crate::sync::probing::Probes;
use crate::sync::projections::VolumeUpdates;
use crate::volumes;
use coracle_client::back_off::BackOff;
use coracle_containment::planted;
use coracle_oci::Image;
use coracle_records::compose_control::Stop;
use k8s_openapi::api::core::v1::{Container, Pod, PodStatus};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::sync::CancellationToken;

/// Maximum decide-and-act rounds before the worker observes again: more than the longest possible chain (prepare, start
/// and remove every container), so it only stops a bug from looping forever.
const ROUNDS_MAX: usize = 512;
/// A pod with very many containers reports its status this often while they are started.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Wait after a failed action without its own back-off, or after a refused write. It doubles with each failure.
const RETRY_MIN: Duration = Duration::from_secs(2);
/// The wait also delays the pod's deletion, so it stays within the default grace period.
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Runs one pod.
pub struct Worker {
    pub(super) ctx: Arc<Context>,
    pub(super) pod: Arc<Pod>,
    pub(super) uid: String,
    pub(super) state: PodState,
    desired: watch::Receiver<DesiredState>,
    pub(super) view: watch::Sender<PodView>,
    pub(super) backup: crate::sync::claim_pause::Backup,
    /// Image pulls; aborted with the worker. At most one per container.
    pub(super) pulls: JoinSet<(String, PullResult)>,
    /// Since when there are pulls.
    pub(super) pulling_since: Option<Instant>,
    /// The image for each container's next run.
    pub(super) images: BTreeMap<String, Image>,
    /// Back-offs already reported in an event, by container, with the time each ends.
    pub(super) reported_back_offs: BTreeMap<String, i64>,
    /// No actions before this time.
    pub(super) pause_until_ms: Option<i64>,
    action_back_off: BackOff,
    pub(super) write_back_off: BackOff,
    /// The last status sent, and the version that it gave. A webhook may have stored another.
    written: Option<(PodStatus, u64)>,
    pub(super) report_retry_ms: Option<i64>,
    /// When the first unreported change of the spec arrived.
    edited_ms: Option<i64>,
    /// When the first unreported start of a container ended.
    container_started_ms: Option<i64>,
    /// The status saved on disk because the API does not have it yet.
    unreported: Option<PodStatus>,
    /// No server accepted the last write; logged once.
    api_unreachable: bool,
    /// Lifecycle hooks; aborted with the worker. At most one per container.
    pub(super) hooks: JoinSet<hooks::HookResult>,
    /// The running hook of each container.
    pub(super) hook_handles: BTreeMap<String, AbortHandle>,
    /// A static pod's mirror pod in the API.
    pub(super) mirror: Option<Mirror>,
    probes: Probes,
    pub(super) devices: crate::host::devices::hotplug::DeviceWatch,
    pub(super) disks: crate::host::unplugged_disks::DiskWatch,
    pub(super) network_sharing: NetworkSharing,
    /// Volume paths, and updates of their content.
    pub(super) volume_updates: VolumeUpdates,
    /// Requests for disk space seen so far, and whether the newest is pending.
    reclaims: u32,
    pub(super) must_reclaim: bool,
    /// The pod's labels changed since its network policies were selected.
    pub(super) is_relabelled: bool,
    /// Changes of the host that the sandbox has followed; `None`: not even its state at the start of this process.
    host_changes: Option<u32>,
    /// Failed attempts to unmount the volumes of storage drivers, for the back-off.
    pub(super) unmount_failures: u32,
    /// How often it has found an exclusive claim in use, or a claim's directory or a disk missing.
    pub(super) claim_polls: u32,
}

enum Next {
    Wait(Option<i64>),
    Exit,
}

impl Worker {
    pub fn new(
        ctx: Arc<Context>,
        pod: Arc<Pod>,
        desired: watch::Receiver<DesiredState>,
        view: watch::Sender<PodView>,
    ) -> Worker {
        let mirror = desired.borrow().mirror.clone();
        Worker {
            uid: pod.metadata.uid.clone().unwrap_or_default(),
            mirror,
            ctx,
            pod,
            state: PodState::default(),
            desired,
            view,
            backup: crate::sync::claim_pause::Backup::default(),
            pulls: JoinSet::new(),
            images: BTreeMap::new(),
            reported_back_offs: BTreeMap::new(),
            pause_until_ms: None,
            action_back_off: BackOff::default(),
            write_back_off: BackOff::default(),
            pulling_since: None,
            written: None,
            report_retry_ms: None,
            edited_ms: None,
            container_started_ms: None,
            unreported: None,
            api_unreachable: false,
            hooks: JoinSet::new(),
            hook_handles: BTreeMap::new(),
            probes: Probes::default(),
            devices: crate::host::devices::hotplug::DeviceWatch::default(),
            disks: crate::host::unplugged_disks::DiskWatch::default(),
            network_sharing: NetworkSharing::default(),
            volume_updates: VolumeUpdates::default(),
            reclaims: 0,
            must_reclaim: false,
            is_relabelled: false,
            host_changes: None,
            unmount_failures: 0,
            claim_polls: 0,
        }
    }

    /// Runs the pod until it has left the node, or until `stop`. After `stop` its containers keep running.
    pub async fn run(mut self, refused: Option<PodFailure>, stop: CancellationToken) {
        let _lookup = self.ctx.history.namespace_uids.look_up(&self.pod);
        if stop
            .run_until_cancelled(self.recover(refused))
            .await
            .is_none()
        {
            return;
        }
        loop {
            let Some(next) = stop.run_until_cancelled(self.sync()).await else {
                return;
            };
            let Next::Wait(wake_ms) = next else { return };
            let sleep = wake_ms.map(|at| {
                Duration::from_millis((at - crate::pod::clock::now_ms()).max(0).unsigned_abs())
            });
            tokio::select! {
                () = stop.cancelled() => return,
                changed = self.desired.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                Some(pulled) = self.pulls.join_next(), if !self.pulls.is_empty() => {
                    match pulled {
                        Ok((container, pulled)) => self.pull_finished(&container, pulled),
                        Err(error) => self.pull_task_failed(&error),
                    }
                }
                Some(ended) = self.hooks.join_next(), if !self.hooks.is_empty() => self.hook_finished(ended),
                () = self.probes.changed() => {}
                () = self.devices.needs_check() => {}
                () = self.disks.needs_check() => {}
                // The content of a volume changed; `sync` updates it.
                () = self.volume_updates.changed() => {}
                () = tokio::time::sleep(sleep.unwrap_or(Duration::MAX)), if sleep.is_some() => {}
            }
        }
    }

    async fn recover(&mut self, refused: Option<PodFailure>) {
        let mut sandbox = self.ctx.runtime.sandbox(&self.uid).await;
        for status in sandbox
            .iter_mut()
            .flat_map(|sandbox| &mut sandbox.containers)
        {
            crate::pod::clock::correct_shim_times(status, None, crate::pod::clock::now_ms());
        }
        let ip = match &sandbox {
            Some(sandbox) => self.adopt_address(sandbox).await,
            None => None,
        };
        let now_ms = crate::pod::clock::now_ms();
        let last = self.with_last_status().await;
        self.state = PodState::restore(&last, sandbox.as_ref(), ip.as_deref(), now_ms);
        self.skip_earlier_exits();
        self.restore_started_images();
        self.restore_devices();
        self.restore_services();
        // A new process does not know the volumes yet. Existing ones are found, not created again.
        if self.pod.spec.as_ref().is_some_and(|s| s.volumes.is_some()) {
            self.state.volumes = Volumes::Absent;
        }
        if sandbox.is_some() {
            self.apply_cgroup_limits().await;
        }
        self.collect_termination_messages();
        self.show_logs();
        if refused.is_some() {
            self.state.failure = refused;
        } else if self.state.started_ms.is_none() {
            self.state.started_ms = Some(now_ms);
        }
    }

    /// One sync: read changes, act until nothing is left to do, report the status.
    async fn sync(&mut self) -> Next {
        let (mut wake_ms, mut reported) = (None, Instant::now());
        for _ in 0..ROUNDS_MAX {
            self.refresh();
            if std::mem::take(&mut self.is_relabelled) {
                self.ctx.policies.update_labels(&self.pod).await;
            }
            self.observe().await;
            Box::pin(self.follow_shared_network()).await;
            self.follow_hold();
            let host_changes = Some(self.desired.borrow().host_changes);
            if std::mem::replace(&mut self.host_changes, host_changes) != host_changes {
                self.follow_host();
            }
            if self.state.any_running() {
                planted::fault("kubelet", self.pod_name());
            }
            self.remove_exited_containers().await;
            let now_ms = crate::pod::clock::now_ms();
            let refused = self.state.failure.is_some();
            advance(&self.pod, &mut self.state, now_ms);
            if let Some(verdict) = self.state.failure.as_ref().filter(|_| !refused)
                && Stop::of(&self.pod.metadata).is_none()
            {
                let message = verdict.message.clone();
                self.event(None, Kind::Normal, "DeadlineExceeded", message);
            }
            Box::pin(self.follow_copy_pod()).await;
            if let Some(until) = self.pause_until_ms {
                if until > now_ms {
                    wake_ms = Some(until);
                    break;
                }
                self.pause_until_ms = None;
            }
            let decision = decide(&self.pod, &self.state, now_ms);
            wake_ms = decision.wake_ms;
            if decision.actions.is_empty() {
                self.action_back_off.reset();
                break;
            }
            for action in decision.actions {
                if action == Action::Exit {
                    Box::pin(self.delete_mirror()).await;
                    self.delete_unreported().await;
                    return Next::Exit;
                }
                self.act(action).await;
                if reported.elapsed() > PROGRESS_INTERVAL {
                    Box::pin(self.report()).await;
                    reported = Instant::now();
                }
                if self.pause_until_ms.is_some() || self.desired.has_changed().unwrap_or(true) {
                    break;
                }
            }
        }
        // In this order, a container that restarts for a resize finds its new limits in downward API files.
        let resize_ms = Box::pin(self.resize()).await;
        let volumes_ms = self.update_volumes().await;
        let pulls_ms = self.follow_pulls();
        self.record_back_off_events();
        self.publish();

        let delayed_ms = self.report_delayed_until(crate::pod::clock::now_ms());
        if delayed_ms.is_none() {
            self.edited_ms = None;
            self.container_started_ms = None;
            self.report().await;
        }
        let report_ms = delayed_ms.or(self.report_retry_ms);
        let wakes = [wake_ms, report_ms, volumes_ms, resize_ms, pulls_ms];
        Next::Wait(wakes.into_iter().flatten().min())
    }

    fn report_delayed_until(&self, now_ms: i64) -> Option<i64> {
        match self.edited_ms {
            Some(edited_ms) => delayed_until(&self.state, edited_ms, now_ms),
            None => {
                awaits_readiness_until(&self.pod, &self.state, self.container_started_ms?, now_ms)
            }
        }
    }

    /// Takes the newest pod object. After a write, ours may be newer than the watch's.
    fn refresh(&mut self) {
        let mut newer = None;
        let desired = self.desired.borrow_and_update();
        if desired.mirror.is_some() {
            // A static pod never changes: a new file content is a new pod.
            self.mirror.clone_from(&desired.mirror);
        } else if version(&desired.pod) > version(&self.pod) {
            newer = Some(desired.pod.clone());
        }
        self.state.deleted |= desired.deleted;
        let (eviction, reclaims) = (desired.eviction.clone(), desired.reclaim_requests);
        let shutdown_deadline_ms = desired.shutdown_deadline_ms;
        for RestartRequest { run, grace_seconds } in &desired.restarts {
            if let Some(record) = self.state.containers.get_mut(&run.container)
                && record.attempt() == Some(run.attempt)
            {
                record.restart_service(&run.container, *grace_seconds, crate::pod::clock::now_ms());
            }
        }
        drop(desired);
        if let Some(pod) = newer {
            self.take_newer(pod);
        }
        self.start_eviction(eviction);
        self.start_shutdown(shutdown_deadline_ms);
        self.must_reclaim |= std::mem::replace(&mut self.reclaims, reclaims) != reclaims;
        self.follow_hold();
    }

    fn follow_hold(&mut self) {
        let is_held = self.desired.borrow().is_held || self.network_sharing.needs_new_sandbox;
        let now_ms = crate::pod::clock::now_ms();
        crate::pod::stop::hold(&self.pod, &mut self.state, is_held, now_ms);
    }

    fn take_newer(&mut self, pod: Arc<Pod>) {
        let is_edited = pod.metadata.generation > self.pod.metadata.generation
            && pod.metadata.deletion_timestamp.is_none();
        if is_edited {
            self.edited_ms.get_or_insert(crate::pod::clock::now_ms());
        }
        self.update_pod(pod);
    }

    async fn observe(&mut self) {
        let mut sandbox = self.ctx.runtime.sandbox(&self.uid).await;
        for status in sandbox
            .iter_mut()
            .flat_map(|sandbox| &mut sandbox.containers)
        {
            let record = self.state.record(&status.run.container);
            crate::pod::clock::correct_shim_times(status, record, crate::pod::clock::now_ms());
        }
        if sandbox.is_none()
            && matches!(self.state.sandbox, Sandbox::Alive { .. })
            && let Err(error) = self.ctx.runtime.remove_sandbox(&self.uid).await
        {
            // Processes left by a dead shim no longer belong to the pod.
            tracing::warn!(pod = %self.name(), %error, "leftovers of a dead shim not removed; retrying");
            self.pause();
            return;
        }
        if self
            .state
            .observe(sandbox.as_ref(), crate::pod::clock::now_ms())
        {
            self.collect_termination_messages();
            self.abort_orphaned_hooks();
        }
        self.record_exits();
        self.observe_pauses();
        let ends = self.state.termination.is_some()
            || self.state.shutdown_deadline_ms.is_some()
            || self.state.restart_deadline_ms.is_some()
            || self.state.failure.is_some()
            || self.pod.metadata.deletion_timestamp.is_some()
            || crate::pod::decide::is_complete(&self.pod, &self.state);
        let now_ms = crate::pod::clock::now_ms();
        self.probes
            .sync(&self.ctx, &self.pod, &mut self.state, ends, now_ms);
        self.follow_devices(ends);

        let followed = sandbox.filter(|_| !ends).map(|sandbox| sandbox.containers);
        Box::pin(self.follow_disks(&followed.unwrap_or_default())).await;
    }

    async fn act(&mut self, action: Action) {
        tracing::debug!(pod = %self.name(), ?action, "acting");
        let name = if planted::has_crash_point() {
            action.name()
        } else {
            String::new()
        };
        // Only the shim knows how the containers exited: save or report that before the shim forgets it.
        match action {
            Action::RemoveContainer { .. } if self.edited_ms.is_some() => {
                let status = pod_status(
                    &self.pod,
                    &self.state,
                    &self.ctx.facts,
                    crate::pod::clock::now_ms(),
                );
                if !self.save_unreported(status).await {
                    self.report().await;
                }
            }
            Action::RemoveContainer { .. } | Action::ResetContainers | Action::RemoveSandbox => {
                self.report().await;
            }
            _ => {}
        }
        planted::crash_point(|| format!("before {name}"));
        match action {
            // Boxed, because these futures would enlarge every worker.
            Action::PrepareVolumes => Box::pin(self.prepare_volumes()).await,
            Action::CreateSandbox => self.create_sandbox().await,
            Action::EnsureImage { container } => Box::pin(self.ensure_image(&container)).await,
            Action::StartContainer { container, attempt } => {
                Box::pin(self.start_container(&container, attempt)).await;
                self.container_started_ms
                    .get_or_insert(crate::pod::clock::now_ms());
            }
            Action::BeginStop {
                container,
                attempt,
                hook,
            } => self.begin_stop(&container, attempt, hook),
            Action::Stop { container, attempt } => self.signal(&container, attempt, false).await,
            Action::Kill { container, attempt } => self.signal(&container, attempt, true).await,
            Action::RemoveContainer { container, attempt } => {
                self.remove_container(&container, attempt).await;
            }
            Action::ResetContainers => self.reset_containers().await,
            Action::RemoveSandbox => self.remove_sandbox().await,
            Action::FreeVolumes => self.remove_volumes().await,
            Action::CleanUp => self.clean_up().await,
            Action::DeletePod => self.confirm_deletion().await,
            Action::Exit => {}
        }
        planted::crash_point(|| format!("after {name}"));
    }

    pub(super) fn publish(&self) {
        let mut view = PodView::of(&self.pod, &self.state);
        view.claims = volumes::claim_paths(&self.pod, &self.volume_updates.places);
        view.memory_volumes = self.volume_updates.memory_volumes(&self.pod);
        view.has_stale_files = self.volume_updates.reported_failure.is_some();
        let has_changed = self.view.send_if_modified(|old| {
            let changed = *old != view;
            *old = view;
            changed
        });
        if has_changed {
            self.wake_network_users();
        }
    }

    /// The container of that name, and whether it is an init container.
    pub(super) fn container(&self, name: &str) -> Option<(bool, Container)> {
        containers(&self.pod)
            .find(|(_, c)| c.name == name)
            .map(|(init, c)| {
                let mut container = c.clone();
                container.resources = Some(granted_to(&self.state, c));
                (init, container)
            })
            .or_else(|| ephemeral::find(&self.pod, name).map(|c| (false, c)))
    }

    pub(super) fn pause(&mut self) {
        self.pause_until_ms =
            Some(crate::pod::clock::now_ms() + next_retry_ms(&mut self.action_back_off));
    }

    pub(super) fn event(
        &self,
        container: Option<(bool, &str)>,
        kind: Kind,
        reason: &'static str,
        message: String,
    ) {
        self.ctx
            .recorder
            .pod(&self.pod, container, kind, reason, message);
    }

    pub(super) fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub(super) fn pod_name(&self) -> &str {
        self.pod.metadata.name.as_deref().unwrap_or_default()
    }

    pub(super) fn name(&self) -> String {
        format!("{}/{}", self.namespace(), self.pod_name())
    }
}

pub fn next_retry_ms(back_off: &mut BackOff) -> i64 {
    back_off.next_between(RETRY_MIN, RETRY_MAX).as_millis() as i64
}

fn version(pod: &Pod) -> u64 {
    pod.metadata
        .resource_version
        .as_deref()
        .and_then(|v| v.parse().ok())
        .unwrap_or(0)
}
