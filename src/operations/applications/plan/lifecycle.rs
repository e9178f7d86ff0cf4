//! The steps of a stop, a start and a restart.

use super::revisions::ensure_not_paused;
use super::selection::{Selection, has_replicas};
use super::{Draft, names};
use crate::lifecycle::{Start, stuck_pods};
use crate::project::name_of;
use crate::rollouts::{Target, WorkloadKind, stopped_replicas};
use crate::task::Step;
use crate::workload::{CREATED, State, Workload, dependants_first};
use coracle_manifests::objects::ORIGIN;
use coracle_records::compose_runs::{RESTARTS_WITH, RUN};
use coracle_restores::objects::annotation;
use std::collections::BTreeSet;

fn running<'a>(workloads: &[&'a Workload]) -> Vec<&'a Workload> {
    let mut running = workloads.to_vec();
    running.retain(|workload| workload.replicas() > 0);
    running
}

pub(super) fn stop(selection: &Selection<'_>) -> Result<Draft, anyhow::Error> {
    let mut draft = Draft::default();
    let mut workloads = Vec::new();
    for workload in selection.to_stop(&mut draft)? {
        // Without the name of a run, each new pod of a one-shot runs it again.
        let would_repeat = !selection.follows_docker()
            && annotation(&workload.deployment, RUN).is_none()
            && selection.is_one_shot(workload)?;
        workloads.extend((!would_repeat).then_some(workload));
    }

    let targets =
        selection.targets(|kind, object| kind != WorkloadKind::DaemonSet && has_replicas(object));
    if !targets.is_empty() {
        draft.change_targets(
            "These lose their pods and logs, and keep their volumes",
            &targets,
        );
        draft.steps.push(Step::ScaleDown(targets));
    }
    if selection.order.removes_one_offs {
        draft.steps.push(Step::RemoveOneOffs);
    }
    if !workloads.is_empty() {
        draft.change(
            "These stop in this order, and keep their volumes and logs",
            &running(&workloads),
        );
        draft.scope.extend(names(&workloads));
        draft.steps.push(Step::Stop(names(&workloads)));
    }
    Ok(draft)
}

pub(super) fn kill(selection: &Selection<'_>) -> Result<Draft, anyhow::Error> {
    let mut draft = Draft::default();
    let mut workloads = selection.to_stop(&mut draft)?;
    workloads.retain(|workload| {
        let mut states = workload.containers.iter().map(|container| container.state);
        states.any(|state| matches!(state, State::Running | State::Paused | State::Restarting(_)))
    });

    draft.change("These are killed", &workloads);
    draft.steps.push(Step::Kill(names(&workloads)));
    Ok(draft)
}

pub(super) fn start(selection: &Selection<'_>) -> Result<Draft, anyhow::Error> {
    let mut draft = Draft::default();
    let follows_docker = selection.follows_docker();
    let roots = selection.to_start()?;
    let mut needed = selection.with_dependencies(&roots);
    if !follows_docker {
        let was_never_started =
            |workload: &Workload| annotation(&workload.deployment, CREATED).is_some();
        needed.retain(|workload| {
            roots.iter().any(|root| root.name() == workload.name())
                && (selection.is_named() || !was_never_started(workload))
        });
    }

    let mut starts = Vec::new();
    let mut changing = Vec::new();
    for workload in &needed {
        let is_named = workload
            .services()
            .any(|name| selection.services.contains(name));
        let stuck = stuck_pods(workload)
            .into_iter()
            .filter(|_| follows_docker && is_named);
        let stuck: Vec<_> = stuck
            .map(|(pod, stop)| (name_of(&pod).to_owned(), stop))
            .collect();

        if stopped_replicas(&workload.deployment).is_some() || !stuck.is_empty() {
            changing.push(*workload);
        }
        let deployment = workload.name().to_owned();
        starts.push(Start { deployment, stuck });
    }
    if !starts.is_empty() {
        draft.change("These start in this order", &changing);
        draft.scope.extend(names(&needed));
        draft.steps.push(Step::Start {
            starts,
            repeats_one_shots: follows_docker,
        });
    }

    let targets = selection.targets(|_, object| stopped_replicas(object).is_some());
    if !targets.is_empty() {
        draft.change_targets("These start", &targets);
        draft.steps.push(Step::ScaleUp(targets));
    }
    Ok(draft)
}

pub(super) fn restart(selection: &Selection<'_>) -> Result<Draft, anyhow::Error> {
    let mut draft = Draft::default();
    let mut targets = selection.targets(|_, object| has_replicas(object));
    let mut services = BTreeSet::new();
    for workload in selection.to_start()? {
        if !selection.follows_docker() && !is_due(selection, workload, &mut draft)? {
            continue;
        }
        // Its owner would undo the stop that a restart in place may need.
        if annotation(&workload.deployment, ORIGIN).is_some() {
            targets.push(Target::of(WorkloadKind::Deployment, &workload.deployment));
            continue;
        }
        services.extend(
            workload
                .services()
                .filter(|name| selection.services.contains(*name))
                .cloned(),
        );
    }

    let mut restarted: Vec<&Workload> = Vec::new();
    for mut wave in dependants_first(&selection.application.services)
        .into_iter()
        .rev()
    {
        for workload in running(&wave) {
            let followers = followers(selection, workload, &services, &restarted)?;
            services.extend(followers);
        }

        wave.retain(|workload| workload.services().any(|name| services.contains(name)));
        if !wave.is_empty() {
            let own = wave.iter().flat_map(|workload| workload.services());
            draft.steps.push(Step::Restart {
                deployments: names(&wave),
                services: own
                    .filter(|name| services.contains(*name))
                    .cloned()
                    .collect(),
            });
            restarted.extend(wave);
        }
    }
    draft.change(
        "These restart in this order, and keep their files",
        &restarted,
    );

    if !targets.is_empty() {
        let mut objects = selection
            .others
            .iter()
            .filter(|(_, object)| has_replicas(object));
        draft.obstacle = objects
            .try_for_each(|(_, object)| ensure_not_paused(object))
            .err();
        draft.change_targets("These get new pods, one after the other", &targets);
        draft.steps.push(Step::ReplacePods(targets));
    }
    Ok(draft)
}

/// A restart of the whole application must not repeat a migration.
fn is_due(
    selection: &Selection<'_>,
    workload: &Workload,
    draft: &mut Draft,
) -> Result<bool, anyhow::Error> {
    if workload.replicas() == 0 {
        return Ok(false);
    }
    if !selection.is_one_shot(workload)? {
        return Ok(true);
    }

    let title = workload.title();
    if selection.is_named() {
        let warning =
            format!("{title} is a one-shot, such as a migration. A restart repeats its work.");
        draft.preview.warnings.push(warning);
    } else {
        draft
            .preview
            .notes
            .push(format!("The one-shot {title} does not run again."));
    }
    Ok(selection.is_named())
}

/// The workload's services that have `restart: true` for a dependency that restarts.
fn followers(
    selection: &Selection<'_>,
    workload: &Workload,
    services: &BTreeSet<String>,
    restarted: &[&Workload],
) -> Result<Vec<String>, anyhow::Error> {
    if let Some(file) = selection.file() {
        let follows = |name: &&String| {
            (file.restarts_with.get(*name)).is_some_and(|needed| !needed.is_disjoint(services))
        };
        return Ok(workload.services().filter(follows).cloned().collect());
    }

    let followed = annotation(&workload.deployment, RESTARTS_WITH).unwrap_or_default();
    let follows = !selection.follows_docker()
        && (followed.split(',')).any(|name| restarted.iter().any(|other| other.name() == name))
        && !selection.is_one_shot(workload)?;
    Ok(workload.services().filter(|_| follows).cloned().collect())
}
