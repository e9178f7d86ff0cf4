//! Gives a backup's pod a consistent view of its claims: the other pods that use them are frozen while one of its containers runs.
//!
//! Their hooks run before its first container, and after the pause. Invariants: a pause ends, and a container that outlives its
//! pause is killed before the others go on. The backup's shim or the next node process does that if this one dies. Two pauses run at the same time only if
//! they share neither a claim nor a pod. The backups of one claim run one after the other, so that each may remove the locks that
//! earlier ones have left in the repository.

use crate::inventory::PodView;
use crate::inventory::events::{Kind, RecordEvents};
use crate::spec::backups::{annotation, is_backup, runs_backup_steps};
use crate::spec::resources::cgroup;
use crate::sync::context::Context;
use crate::volumes::VolumePath;
use coracle_object::storage::claim_namespace;
use coracle_records::claim_backup::{
    AFTER_HOOK, BEFORE_HOOK, PAUSE_SECONDS, PAUSE_SECONDS_DEFAULT, PAUSE_SECONDS_MAX,
    PAUSING_CONTAINER,
};
use coracle_runtime::cgroups::limits::Limiter;
use coracle_runtime::{ContainerState, Pause};
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fs, io};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

pub const POLL: Duration = Duration::from_millis(100);
const TURN_POLL: Duration = Duration::from_secs(1);
/// The node process ends an overdue pause before the shim does, because it can say why.
const SHIM_DELAY: Duration = Duration::from_secs(1);
const HOOK_TIMEOUT: Duration = Duration::from_mins(30);
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// The start of the name of a pause's file.
const FILE_PREFIX: &str = "paused";

/// The node's pauses.
pub struct Pauses {
    limiter: Limiter,
    directory: PathBuf,
    active: watch::Sender<Vec<ActivePause>>,
    /// The uids of the backups that have got their turn. Each has it until its pod has finished.
    turns: parking_lot::Mutex<Vec<String>>,
    writers: parking_lot::Mutex<Vec<Weak<Writer>>>,
}

/// A pod to whose claim the node copies files. That process is not in the pod's cgroup, so a pause waits for it.
pub struct Writer(Arc<Pod>);

pub struct ActivePause {
    /// The backup's pod.
    holder: Arc<Pod>,
    frozen: Vec<Arc<Pod>>,
}

impl ActivePause {
    fn freezes(&self, pod_uid: &str) -> bool {
        self.frozen.iter().any(|pod| uid(pod) == pod_uid)
    }
}

impl Pauses {
    /// Ends the pauses of an earlier process.
    pub fn new(limiter: Limiter, run_dir: &Path) -> Pauses {
        let pauses = Pauses {
            limiter,
            directory: run_dir.to_owned(),
            active: watch::Sender::default(),
            turns: parking_lot::Mutex::default(),
            writers: parking_lot::Mutex::default(),
        };
        let ended = fs::read_dir(run_dir).and_then(|entries| {
            for entry in entries {
                let entry = entry?;
                if entry.file_name().to_string_lossy().starts_with(FILE_PREFIX) {
                    report_unended(Pause::abort_recorded(&entry.path(), &pauses.limiter));
                }
            }
            Ok(())
        });
        report_unended(ended);
        pauses
    }

    pub fn is_paused(&self, pod: &Pod) -> bool {
        self.active
            .borrow()
            .iter()
            .any(|pause| is_paused_by(pod, &pause.holder))
    }

    /// Waits until the pod is not paused. The result changes with the next pause.
    pub async fn outlast(&self, uid: &str) -> watch::Receiver<Vec<ActivePause>> {
        let mut active = self.active.subscribe();
        let _ = active
            .wait_for(|all| !all.iter().any(|pause| pause.freezes(uid)))
            .await;
        active
    }

    /// Waits until the pod is not paused. No backup of its claims starts until the result is dropped.
    pub async fn begin_writing(&self, pod: &Arc<Pod>) -> Arc<Writer> {
        loop {
            // Register first, so that a pause that begins now sees the writer, or the writer sees it.
            let writer = Arc::new(Writer(pod.clone()));
            self.writers.lock().retain(|other| other.strong_count() > 0);
            self.writers.lock().push(Arc::downgrade(&writer));
            if !self.is_paused(pod) {
                return writer;
            }
            drop(writer);
            sleep(POLL).await;
        }
    }

    fn has_writer(&self, holder: &Pod) -> bool {
        let writers = self.writers.lock();
        let mut writers = writers.iter().filter_map(Weak::upgrade);
        writers.any(|writer| is_paused_by(&writer.0, holder))
    }

    /// Fails while another backup of one of the pod's claims is at work.
    fn take_turn(&self, pod: &Pod, views: impl FnOnce() -> Vec<PodView>) -> bool {
        let mut turns = self.turns.lock();
        let mut backups = views();
        backups.retain(|view| !view.is_finished && is_backup(&view.pod));
        turns.retain(|turn| turn != uid(pod) && backups.iter().any(|view| uid(&view.pod) == turn));

        // A container may have outlived the node process that gave its pod the turn.
        let is_at_work = |view: &PodView| {
            turns.iter().any(|turn| turn == uid(&view.pod))
                || !view.is_recovered
                || view.containers.values().any(|container| container.running)
        };
        let is_free = !backups.iter().any(|view| {
            uid(&view.pod) != uid(pod) && share_a_claim(&view.pod, pod) && is_at_work(view)
        });

        if is_free {
            turns.push(uid(pod).to_owned());
        }
        is_free
    }

    /// Waits for the turn of the holder's claims, and returns the cgroups to freeze. From then on no container of their
    /// pods is admitted. One that has been is in a cgroup that exists.
    async fn begin(&self, ctx: &Context, holder: &Arc<Pod>) -> Vec<String> {
        let mut changes = self.active.subscribe();
        let mut cgroups = Vec::new();
        let mut try_begin = |all: &mut Vec<ActivePause>| {
            let frozen: Vec<Arc<Pod>> = users(ctx, holder)
                .into_iter()
                .map(|view| view.pod)
                .collect();
            let conflicts = |other: &ActivePause| {
                share_a_claim(holder, &other.holder)
                    || frozen.iter().any(|pod| other.freezes(uid(pod)))
            };
            if all.iter().any(conflicts) {
                return false;
            }
            cgroups.extend(frozen.iter().map(|pod| cgroup(pod)));
            all.push(ActivePause {
                holder: holder.clone(),
                frozen,
            });
            true
        };

        while !self.active.send_if_modified(&mut try_begin) {
            // Never closed: `self` holds the sender.
            let _ = changes.changed().await;
        }
        cgroups
    }
}

fn report_unended(result: io::Result<()>) {
    if let Some(error) = result
        .err()
        .filter(|error| error.kind() != io::ErrorKind::NotFound)
    {
        tracing::error!("pods may still be paused for a backup; restart the node process: {error}");
    }
}

/// Ends the pause, also when its task is dropped.
struct PauseGuard<'a> {
    pauses: &'a Pauses,
    holder: &'a Arc<Pod>,
    pause: Pause,
    is_complete: bool,
}

impl Drop for PauseGuard<'_> {
    fn drop(&mut self) {
        report_unended(if self.is_complete {
            self.pause.end(&self.pauses.limiter)
        } else {
            self.pause.abort(&self.pauses.limiter)
        });
        let is_other = |pause: &ActivePause| !Arc::ptr_eq(&pause.holder, self.holder);
        self.pauses.active.send_modify(|all| all.retain(is_other));
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    RunningHooks,
    Prepared,
    /// This run of the container waits for the pause.
    Wanted(u32),
    Paused,
    Ended,
    Failed(String),
}

/// A pod that pauses others, as its worker sees it.
#[derive(Default)]
pub struct Backup(Option<watch::Sender<Phase>>);

impl Backup {
    /// Whether this run of a container may start now. After an error it must not run, or run on.
    pub fn admit(
        &mut self,
        ctx: &Arc<Context>,
        view: watch::Receiver<PodView>,
        (container, attempt): (&str, u32),
    ) -> Result<bool, String> {
        let pod = view.borrow().pod.clone();
        let Some(pausing) = annotation(&pod, PAUSING_CONTAINER) else {
            return Ok(!ctx.pauses.is_paused(&pod));
        };
        let phase = self.0.get_or_insert_with(|| {
            let phase = watch::Sender::new(Phase::RunningHooks);
            tokio::spawn(coracle_containment::task(
                "backup",
                Box::pin(run(ctx.clone(), view, phase.clone())),
            ));
            phase
        });
        let now = phase.borrow().clone();
        match now {
            Phase::Failed(why) => {
                self.0 = None;
                return Err(why);
            }
            Phase::Prepared if container == pausing => {
                drop(phase.send_replace(Phase::Wanted(attempt)));
            }
            Phase::Ended if container == pausing => self.0 = None,
            Phase::RunningHooks | Phase::Wanted(_) => {}
            Phase::Prepared | Phase::Paused | Phase::Ended => return Ok(true),
        }
        Ok(false)
    }

    pub fn has_failed(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|phase| matches!(*phase.borrow(), Phase::Failed(_)))
    }
}

async fn run(ctx: Arc<Context>, mut view: watch::Receiver<PodView>, phase: watch::Sender<Phase>) {
    let pod = view.borrow().pod.clone();
    while !ctx.pauses.take_turn(&pod, || ctx.pods.views()) {
        if view.borrow().is_finished || view.has_changed().is_err() {
            return;
        }
        sleep(TURN_POLL).await;
    }

    let working = async {
        run_hooks(&ctx, &pod, BEFORE_HOOK).await?;
        phase.send_replace(Phase::Prepared);
        let wanted = phase
            .subscribe()
            .wait_for(|phase| matches!(phase, Phase::Wanted(_)))
            .await
            .map(|phase| phase.clone());
        match wanted {
            Ok(Phase::Wanted(attempt)) => pause(&ctx, &pod, attempt, &phase).await,
            _ => Ok(()),
        }
    };
    let result = tokio::select! {
        biased;
        result = working => result,
        _ = view.wait_for(|view| view.is_finished) => Ok(()),
    };
    phase.send_replace(result.clone().map_or_else(Phase::Failed, |()| Phase::Ended));
    for why in [result, run_hooks(&ctx, &pod, AFTER_HOOK).await]
        .into_iter()
        .filter_map(Result::err)
    {
        ctx.recorder
            .pod(&pod, None, Kind::Warning, "FailedBackup", why);
    }
}

async fn pause(
    ctx: &Context,
    pod: &Arc<Pod>,
    attempt: u32,
    phase: &watch::Sender<Phase>,
) -> Result<(), String> {
    let seconds = annotation(pod, PAUSE_SECONDS)
        .map_or(Ok(PAUSE_SECONDS_DEFAULT), str::parse)
        .ok();
    let seconds = seconds.filter(|seconds| *seconds <= PAUSE_SECONDS_MAX);
    let seconds = seconds.ok_or_else(|| {
        format!("the annotation {PAUSE_SECONDS} must be a number up to {PAUSE_SECONDS_MAX}")
    })?;
    let pauses = &ctx.pauses;
    let limit = Duration::from_secs(seconds);
    let pause = Pause {
        file: pauses.directory.join(format!("{FILE_PREFIX}-{}", uid(pod))),
        holder: cgroup(pod),
        frozen: pauses.begin(ctx, pod).await,
    };
    let mut guard = PauseGuard {
        pauses,
        holder: pod,
        pause,
        is_complete: false,
    };
    let others = &guard.pause.frozen;

    let began = tokio::time::Instant::now();
    let holding = async {
        let limited = ctx
            .runtime
            .limit_pause(uid(pod), &guard.pause, limit + SHIM_DELAY);
        if let Err(error) = limited.await {
            tracing::warn!(pod_uid = uid(pod), %error, "only the node process can end this backup's pause");
        }
        guard.pause.record()?;
        while pauses.has_writer(pod) {
            sleep(POLL).await;
        }
        // All at once: one pod may wait for another.
        while others
            .iter()
            .map(|other| pauses.limiter.freeze(other))
            .collect::<io::Result<Vec<bool>>>()?
            .contains(&false)
        {
            sleep(POLL).await;
        }
        phase.send_replace(Phase::Paused);
        while !has_exited(ctx, pod, attempt).await {
            sleep(POLL).await;
        }
        Ok::<(), io::Error>(())
    };
    let held = timeout(limit, holding).await;
    let held = held.map_err(|_| format!("the backup was ended, because it had paused the claim's pods for {seconds} s; see --pause-seconds"))?;
    held.map_err(|error| format!("cannot pause the claim's pods: {error}"))?;
    guard.is_complete = true;
    if !others.is_empty() {
        ctx.recorder.pod(
            pod,
            None,
            Kind::Normal,
            "Paused",
            format!("Paused the claim's pods for {:.1?}", began.elapsed()),
        );
    }
    Ok(())
}

async fn has_exited(ctx: &Context, pod: &Pod, attempt: u32) -> bool {
    let sandbox = ctx.runtime.sandbox(uid(pod)).await;
    sandbox
        .iter()
        .flat_map(|sandbox| &sandbox.containers)
        .any(|status| {
            Some(&*status.run.container) == annotation(pod, PAUSING_CONTAINER)
                && status.run.attempt == attempt
                && matches!(status.state, ContainerState::Exited(_))
        })
}

/// Runs all hooks, also after one has failed.
async fn run_hooks(ctx: &Context, holder: &Pod, hook: &str) -> Result<(), String> {
    let mut result = Ok(());
    for view in users(ctx, holder) {
        let (pod, meta) = (&view.pod, &view.pod.metadata);
        let first = pod
            .spec
            .as_ref()
            .and_then(|spec| Some(&*spec.containers.first()?.name));
        let container = annotation(pod, DEFAULT_CONTAINER)
            .or(first)
            .unwrap_or_default();
        // A pod that does not run has nothing to prepare, and its data still needs a backup.
        let Some(text) = annotation(pod, hook).filter(|_| {
            view.containers
                .get(container)
                .is_none_or(|container| container.running)
        }) else {
            continue;
        };
        let command = serde_json::from_str(text)
            .unwrap_or_else(|_| ["sh", "-c", text].map(str::to_owned).to_vec());
        let uid = meta.uid.as_deref().unwrap_or_default();
        ctx.pauses.outlast(uid).await;
        let running = async {
            if (view.containers.get(container)).is_some_and(|state| state.is_paused) {
                return Err("its service is paused".to_owned());
            }
            let ran = crate::sync::hooks::run_exec(
                &ctx.runtime,
                uid,
                container,
                command,
                Default::default(),
            );
            ran.await.map_err(|(why, _)| why)
        };
        let ran = timeout(HOOK_TIMEOUT, running).await;
        let ran = ran.unwrap_or_else(|_| Err("it does not end".to_owned()));
        result = result.and(ran.map_err(|why| {
            format!(
                "the hook {hook} of pod {} has failed: {why}",
                meta.name.as_deref().unwrap_or_default()
            )
        }));
    }
    result
}

fn users(ctx: &Context, holder: &Pod) -> Vec<PodView> {
    let mut views = ctx.pods.views();
    views.retain(|view| !view.is_finished && is_paused_by(&view.pod, holder));
    views
}

fn is_paused_by(pod: &Pod, holder: &Pod) -> bool {
    !is_backup(pod) && share_a_claim(pod, holder)
}

/// Gives the container of a backup, or of a claim's copy, this node's binary, which is static and so runs in any image.
pub fn program_mount(pod: &Pod, executable: &std::path::Path) -> Option<coracle_runtime::Mount> {
    let copies_claim = annotation(pod, coracle_records::replacement::NEW_VOLUME_FOR).is_some();
    (runs_backup_steps(pod) || copies_claim).then(|| coracle_runtime::Mount {
        source: executable.to_owned(),
        target: coracle_records::claim_backup::STEP_PROGRAM.into(),
        read_only: true,
        ..coracle_runtime::Mount::default()
    })
}

/// Tells a backup's container the cluster time, and whether its claim's data was lost or is outdated.
pub fn variables(
    replicated: Option<&coracle_volumes::Volumes>,
    pod: &Pod,
    places: &BTreeMap<String, VolumePath>,
) -> io::Result<Vec<String>> {
    if !runs_backup_steps(pod) {
        return Ok(Vec::new());
    }

    let now = coracle_object::clock::now().strftime("%Y-%m-%d %H:%M:%S");
    let mut variables = vec![format!("CLUSTER_TIME={now}")];
    for directory in crate::volumes::claim_paths(pod, places).values() {
        let token = crate::volumes::recreation::token(directory)?;
        variables.extend(token.map(|token| format!("VOLUME_RECREATED={token}")));
    }
    if places.values().any(|place| place.is_stand_in) {
        let token = crate::volumes::recreation::MISSING;
        variables.push(format!("VOLUME_RECREATED={token}"));
    }

    let namespace = claim_namespace(&pod.metadata);
    for claim in claims(pod) {
        if let Some(volumes) = replicated
            && volumes.is_outdated(&format!("{namespace}/{claim}"))?
        {
            variables.push(format!(
                "VOLUME_RECREATED={}",
                crate::volumes::recreation::OUTDATED
            ));
        }
    }
    Ok(variables)
}

fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

fn share_a_claim(pod: &Pod, holder: &Pod) -> bool {
    claim_namespace(&pod.metadata) == claim_namespace(&holder.metadata)
        && claims(pod).any(|claim| claims(holder).any(|held| held == claim))
}

fn claims(pod: &Pod) -> impl Iterator<Item = String> {
    pod.spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten())
        .filter_map(|volume| crate::volumes::claim_name(pod, volume))
}
