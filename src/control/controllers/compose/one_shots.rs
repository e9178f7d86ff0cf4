//! Records the one-shots that have ended, so that no failover, eviction or rollback repeats them.

use super::{replica_set, stops};
use crate::cluster_state::{ClusterState, PodView, controller};
use crate::deployment::has_template;
use coracle_backup_jobs::schedule::annotation;
use coracle_records::compose::{Condition, PodOptions, Restart, SERVICE};
use coracle_records::compose_control::Stop;
use coracle_records::compose_runs::{
    FinishedRun, INHERITED, ONE_SHOT, ROLE, ROLLBACK_PREFIX, RUN, SERVER,
};
use coracle_records::compose_state::ProjectRecord;

/// Of one service. That is more than the releases that a channel lists.
const RUNS_KEPT: usize = 8;
/// Of a project. They take up to 100 KiB of its record.
const ALL_RUNS_KEPT: usize = 500;

pub fn learn(state: &ClusterState, namespace: &str, record: &mut ProjectRecord, pods: &[&PodView]) {
    let runs = &mut record.finished;
    for pod in pods {
        let Some(run) = finished_run(state, pod) else {
            continue;
        };
        // The run of a release that a site keeps going back to must not become the oldest.
        if runs.iter().rfind(|old| old.deployment == run.deployment) == Some(&run) {
            continue;
        }

        runs.retain(|old| old.replica_set != run.replica_set || old.run != run.run);
        // Another service that has crashed starts again on the next board.
        if run.exit_code == 0 || annotation(&pod.metadata, ROLE) == Some(ONE_SHOT) {
            let is_own = |old: &FinishedRun| old.deployment == run.deployment;
            if runs.iter().filter(|old| is_own(old)).count() >= RUNS_KEPT
                && let Some(oldest) = runs.iter().position(is_own)
            {
                runs.remove(oldest);
            }
            runs.push(run);
        }
    }

    // A release that was undone may be tried again.
    runs.retain(|run| run.exit_code == 0 || is_still_wanted(state, namespace, run));
    runs.drain(..runs.len().saturating_sub(ALL_RUNS_KEPT));
}

/// The exit code of the run that this gated pod would repeat.
pub fn earlier_exit_code(
    state: &ClusterState,
    record: &ProjectRecord,
    pod: &PodView,
) -> Option<i32> {
    let set = &controller(&pod.metadata)?.name;
    let deployment = stops::deployment(state, pod)?.unpack().ok()?.metadata;
    if annotation(&deployment, ROLE) == Some(SERVER) {
        return None;
    }

    // Without the name of a run, nothing tells a request from a replacement, so each new pod runs.
    let wanted = annotation(&deployment, RUN)?;
    let is_rollback = wanted.starts_with(ROLLBACK_PREFIX);
    let is_repeated = |run: &&FinishedRun| {
        run.replica_set == *set
            && (run.run == wanted || (is_rollback || wanted == INHERITED) && run.exit_code == 0)
    };
    if let Some(run) = record.finished.iter().find(is_repeated) {
        return Some(run.exit_code);
    }

    // The kept release has run it, also if the record is younger than that. A later template is a person's restart.
    let name = deployment.name.as_deref()?;
    let is_first = !record
        .finished
        .iter()
        .any(|run| run.deployment == name && run.run == wanted);
    let is_known = annotation(&deployment, ROLE) == Some(ONE_SHOT) || is_awaited(state, pod, name);
    (is_rollback && is_first && is_known).then_some(0)
}

/// For a Deployment without a role: whether another service waits for its completion.
fn is_awaited(state: &ClusterState, pod: &PodView, deployment: &str) -> bool {
    let pods = state
        .pods
        .in_namespace(pod.metadata.namespace.as_deref().unwrap_or_default());
    pods.filter_map(|other| PodOptions::of(&other.metadata).ok()?)
        .flat_map(|options| options.depends_on)
        .any(|needed| needed.deployment == deployment && needed.condition == Condition::Completed)
}

/// `None` until all replicas have ended by themselves.
fn finished_run(state: &ClusterState, pod: &PodView) -> Option<FinishedRun> {
    let is_current = |pod: &PodView| pod.is_active() && Stop::of(&pod.metadata).is_none();
    if !is_current(pod) || !pod.has_ended() || annotation(&pod.metadata, ROLE) == Some(SERVER) {
        return None;
    }

    let owner = controller(&pod.metadata)?;
    let mut exit_code = 0;
    for replica in state
        .pods
        .owned_by(&owner.uid)
        .filter(|other| is_current(other))
    {
        exit_code = exit_code.max(own_exit_code(replica)?);
    }
    replica_set(state, pod)?;
    Some(FinishedRun {
        deployment: pod.labels().get(SERVICE)?.clone(),
        replica_set: owner.name.clone(),
        run: annotation(&pod.metadata, RUN)
            .unwrap_or_default()
            .to_owned(),
        exit_code,
    })
}

/// The highest of its containers.
fn own_exit_code(pod: &PodView) -> Option<i32> {
    let options = PodOptions::of(&pod.metadata).ok()??;
    let mut highest = None;
    for (name, container) in &options.containers {
        let end = pod.container_status(name)?.state.terminated.as_ref();
        let end = end.filter(|_| container.restart != Restart::Always)?;
        highest = highest.max(Some(end.exit_code.saturating_abs()));
    }

    // A program that its node has stopped may also exit with 0, but then its pod is not ready.
    let is_ready = pod
        .condition("ContainersReady")
        .is_some_and(|condition| &*condition.status == "True");
    highest.filter(|code| *code != 0 || is_ready)
}

fn is_still_wanted(state: &ClusterState, namespace: &str, run: &FinishedRun) -> bool {
    let key = |name: &str| (namespace.to_owned(), name.to_owned());
    let deployment = state.deployments.get(&key(&run.deployment));
    let deployment = deployment.and_then(|packed| packed.unpack().ok());
    let set = state.replica_sets.get(&key(&run.replica_set));

    deployment.zip(set).is_some_and(|(deployment, set)| {
        has_template(set, &deployment.spec.template)
            && annotation(&deployment.metadata, RUN).unwrap_or_default() == run.run
    })
}
