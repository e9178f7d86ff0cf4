//! Stops, starts and removes Compose services. Each step can be repeated.

use crate::project::{Project, label, name_of};
use crate::tracker::Tracker;
use crate::wait::{self, Goal};
use crate::workload::{CREATED, State, Workload, dependants_first, stop_of};
use coracle_compose::plan::may_be_one_shot;
use coracle_object::json_fields::integer;
use coracle_records::compose::{SERVICE, STOPPED_REPLICAS};
use coracle_records::compose_control::Stop;
use coracle_records::compose_runs::RUN;
use coracle_restores::objects::{DEPLOYMENT, POD, POLL, annotation, if_present};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// After the grace period, for a slow node to report a pod's end.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_secs(20);

/// A service that gets new pods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Start {
    pub deployment: String,
    /// The pods that end first, by name.
    pub stuck: Vec<(String, Stop)>,
}

/// The Compose controller completes the stop of a service that has begun, also after a cancellation. So a start has to wait for it.
pub async fn finish_stops(project: &Project, names: &[&str]) -> Result<(), anyhow::Error> {
    let mut workloads = project.workloads().await?;
    workloads.retain(|workload| names.contains(&workload.name()) && begun_stop(workload).is_some());
    for workload in &workloads {
        let grace_seconds = begun_stop(workload).and_then(|stop| stop.grace_seconds);
        stop_wave(project, vec![workload], grace_seconds).await?;
    }
    Ok(())
}

/// One after which the Deployment has not been scaled down yet.
fn begun_stop(workload: &Workload) -> Option<Stop> {
    let generation = Some(integer(&workload.deployment, "/metadata/generation"));
    let mut stops = (workload.pods.iter().chain(&workload.stopped)).filter_map(stop_of);
    stops.find(|stop| stop.generation == generation)
}

/// `starts` have their dependencies first. With a `run`, one-shots run again.
pub(crate) async fn start(
    project: &Project,
    starts: &[Start],
    run: Option<&str>,
) -> Result<(), anyhow::Error> {
    let all = project.workloads().await?;
    for Start { deployment, stuck } in starts {
        let Some(workload) = all.iter().find(|workload| workload.name() == deployment) else {
            anyhow::bail!("Deployment {deployment} was deleted meanwhile");
        };
        if let Some(run) = run.filter(|_| workload.replicas() == 0 || !stuck.is_empty()) {
            ask_for_run(project, workload, run).await?;
        }

        if workload.replicas() == 0 {
            scale_up(project, workload).await?;
        }
        for (pod, stop) in stuck {
            end_pod(project, pod, *stop).await?;
        }
    }
    Ok(())
}

async fn scale(project: &Project, workload: &Workload, replicas: i64) -> Result<(), anyhow::Error> {
    let before = (replicas == 0).then(|| workload.replicas().to_string());
    let patch = json!({"metadata": {"annotations": {STOPPED_REPLICAS: before, CREATED: null}}, "spec": {"replicas": replicas}});
    project
        .objects()
        .patch(DEPLOYMENT, workload.name(), &patch)
        .await?;
    Ok(())
}

pub(crate) async fn scale_up(project: &Project, workload: &Workload) -> Result<(), anyhow::Error> {
    let before =
        annotation(&workload.deployment, STOPPED_REPLICAS).and_then(|count| count.parse().ok());
    scale(project, workload, before.unwrap_or(0)).await
}

pub async fn scale_up_stopped(project: &Project, names: &[&str]) -> Result<(), anyhow::Error> {
    let all = project.workloads().await?;
    for workload in dependants_first(&all).into_iter().rev().flatten() {
        if workload.replicas() == 0 && names.contains(&workload.name()) {
            scale_up(project, workload).await?;
        }
    }
    Ok(())
}

/// Stops dependants before their dependencies, and returns when all pods have ended. They stay, with their logs.
pub async fn scale_down<'a>(
    project: &Project,
    workloads: impl IntoIterator<Item = &'a Workload>,
    grace_seconds: Option<u32>,
) -> Result<(), anyhow::Error> {
    for wave in dependants_first(workloads) {
        stop_wave(project, wave, grace_seconds.map(|seconds| seconds.max(1))).await?;
    }
    Ok(())
}

/// With a grace period of 0, the containers get only SIGKILL.
pub(crate) async fn stop_wave(
    project: &Project,
    wave: Vec<&Workload>,
    grace_seconds: Option<u32>,
) -> Result<(), anyhow::Error> {
    let mut ending = Vec::new();
    for workload in wave.iter().filter(|workload| workload.replicas() > 0) {
        let stop = Stop {
            generation: Some(integer(&workload.deployment, "/metadata/generation")),
            grace_seconds,
            ..begun_stop(workload).unwrap_or_else(|| next_stop(workload))
        };
        // An earlier leader or operation may have begun to stop a pod.
        let stopping = workload.pods.iter().filter(|pod| stop_of(pod).is_some());
        for pod in pods_with(workload, State::has_started).chain(stopping) {
            end_pod(project, name_of(pod), stop).await?;
            ending.push(pod);
        }
        for container in &workload.containers {
            (project.report)(&container.title(), "Stopping");
        }
    }

    // Scaling down deletes a pod that has not ended, such as one on a node that has died.
    let longest = ending
        .iter()
        .map(|pod| integer(pod, "/spec/terminationGracePeriodSeconds"))
        .max();
    let seconds = grace_seconds.map_or(longest.unwrap_or(0).unsigned_abs(), u64::from);
    let deadline = Instant::now() + Duration::from_secs(seconds) + REPORT_TIMEOUT;
    let names: Vec<&str> = wave.iter().map(|workload| workload.name()).collect();
    let mut tracker = Tracker::new(project, &names);
    if !ending.is_empty() {
        tracker.list().await?;
    }
    while !ending.is_empty() && Instant::now() < deadline {
        tracker.advance().await?;
        let live = tracker
            .workloads()
            .iter()
            .flat_map(|workload| &workload.pods);
        let live: BTreeSet<&str> = live.map(name_of).collect();
        ending.retain(|pod| live.contains(name_of(pod)));
    }
    drop(tracker);

    delete_pods(project, wave, grace_seconds).await
}

/// Scales down, and returns when the pods that have not ended are gone.
async fn delete_pods(
    project: &Project,
    wave: Vec<&Workload>,
    grace_seconds: Option<u32>,
) -> Result<(), anyhow::Error> {
    for workload in wave.iter().filter(|workload| workload.replicas() > 0) {
        scale(project, workload, 0).await?;
    }
    let names: Vec<&str> = wave.into_iter().map(Workload::name).collect();
    tokio::select! {
        result = wait::until(project, &names, Goal::Stopped) => result,
        Err(error) = shorten_grace(project, &names, grace_seconds) => Err(error),
    }
}

fn next_stop(workload: &Workload) -> Stop {
    let last = workload
        .stopped
        .iter()
        .chain(&workload.pods)
        .filter_map(stop_of)
        .map(|stop| stop.number)
        .max();
    Stop {
        number: last.unwrap_or(0) + 1,
        ..Stop::default()
    }
}

/// The pods with a container in such a state.
fn pods_with(workload: &Workload, is_due: impl Fn(State) -> bool) -> impl Iterator<Item = &Value> {
    workload.pods.iter().filter(move |pod| {
        let mut containers = workload.containers.iter();
        containers
            .any(|container| name_of(&container.pod) == name_of(pod) && is_due(container.state))
    })
}

async fn end_pod(project: &Project, pod: &str, stop: Stop) -> Result<(), anyhow::Error> {
    if_present(project.objects().patch(POD, pod, &stop.patch()).await)?;
    Ok(())
}

/// Keeps limiting the grace period of pods that are terminating. A pod that is deleted earlier would get a successor.
async fn shorten_grace(
    project: &Project,
    names: &[&str],
    seconds: Option<u32>,
) -> Result<(), anyhow::Error> {
    let Some(seconds) = seconds else {
        return Ok(());
    };
    loop {
        for pod in project.list(POD).await? {
            let grace = integer(&pod, "/metadata/deletionGracePeriodSeconds");
            if names.contains(&label(&pod, SERVICE)) && grace > i64::from(seconds.max(1)) {
                project
                    .objects()
                    .discard_pod(name_of(&pod), seconds)
                    .await?;
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Stops workloads and deletes their objects.
pub(crate) async fn remove(
    project: &Project,
    workloads: &[&Workload],
    grace_seconds: Option<u32>,
) -> Result<(), anyhow::Error> {
    for wave in dependants_first(workloads.iter().copied()) {
        // Only the first deletion can lengthen the grace period. A successor keeps its scheduling gate meanwhile.
        for pod in wave.iter().flat_map(|workload| &workload.pods) {
            let own = integer(pod, "/spec/terminationGracePeriodSeconds");
            if let Some(seconds) = grace_seconds.filter(|seconds| i64::from(*seconds) > own) {
                project.objects().discard_pod(name_of(pod), seconds).await?;
            }
        }
        delete_pods(project, wave, grace_seconds).await?;
    }

    // The Deployments go last, so that the next attempt finds what this one has left.
    project
        .prune(|object| {
            workloads
                .iter()
                .any(|workload| workload.name() == label(object, SERVICE))
        })
        .await?;
    for workload in workloads {
        for pod in &workload.stopped {
            project.objects().discard(POD, name_of(pod)).await?;
        }
        project
            .objects()
            .discard(DEPLOYMENT, workload.name())
            .await?;
        (project.report)(&workload.title(), "Removed");
    }
    Ok(())
}

pub async fn remove_one_offs(
    project: &Project,
    grace_seconds: Option<u32>,
) -> Result<(), anyhow::Error> {
    let one_offs = project.one_offs().await?;
    for workload in &one_offs {
        match grace_seconds {
            Some(seconds) => {
                project
                    .objects()
                    .discard_pod(workload.name(), seconds)
                    .await?;
            }
            None => project.objects().discard(POD, workload.name()).await?,
        }
    }
    for workload in one_offs.iter().filter(|workload| {
        workload
            .containers
            .iter()
            .all(|container| container.state != State::Unknown)
    }) {
        project.objects().delete(POD, workload.name()).await?;
        (project.report)(workload.name(), "Removed");
    }
    Ok(())
}

/// The pods whose containers have ended or cannot start. Their successors wait for their dependencies, and get their files and address.
pub fn stuck_pods(workload: &Workload) -> Vec<(Value, Stop)> {
    let stuck = pods_with(workload, State::is_stuck);
    stuck
        .map(|pod| (pod.clone(), next_stop(workload)))
        .collect()
}

/// Lets the next pod of a one-shot run, which would otherwise report the result of the last one.
pub(crate) async fn ask_for_run(
    project: &Project,
    workload: &Workload,
    run: &str,
) -> Result<(), anyhow::Error> {
    if may_be_one_shot(&workload.deployment) {
        let patch = json!({"metadata": {"annotations": {RUN: run}}});
        project
            .objects()
            .patch(DEPLOYMENT, workload.name(), &patch)
            .await?;
    }
    Ok(())
}
