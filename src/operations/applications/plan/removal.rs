//! The steps that remove a project's services, and perhaps its data.

use super::selection::Selection;
use super::{Draft, names};
use crate::data::{Deletion, Extent};
use crate::project::{Project, name_of};
use crate::task::Step;
use crate::workload::{Workload, dependants_first, is_finished};
use anyhow::{bail, ensure};
use coracle_compose::names::{anonymous_directory, object_name, volume_path};
use coracle_object::json_fields::{Fields, list, text};
use coracle_orders::application::{self, Compose};
use coracle_records::claim_helper::down::ALL_VOLUMES;
use coracle_records::compose;
use coracle_records::compose_volumes::{VOLUMES_FROM, VolumesFrom};
use coracle_restores::objects::{CLAIM, annotation, is_terminating};
use coracle_restores::search::ReadyNodes;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

async fn own_claim(project: &Project) -> Result<Option<Value>, anyhow::Error> {
    let claim = project.objects().find(CLAIM, compose::CLAIM).await?;
    Ok(claim.filter(|claim| project.owns(claim)))
}

fn has_volume(claim: &Value) -> bool {
    !is_terminating(claim) && !text(claim, "/spec/volumeName").is_empty()
}

async fn ensure_reachable(project: &Project, claim: &Value) -> Result<(), anyhow::Error> {
    ensure!(
        !ReadyNodes::of(project.objects(), claim).await?.is_data_away,
        "no node with the project's data is ready, so nothing was deleted: see `coracle status`"
    );
    Ok(())
}

fn deletion(claim: Option<&Value>, extent: Extent) -> Step {
    let claim = claim.map(|claim| text(claim, "/metadata/uid").to_owned());
    Step::DeleteData(Deletion { claim, extent })
}

fn anonymous_volumes<'a>(services: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let directory = |service: &String| anonymous_directory(service);
    services.into_iter().map(directory).collect()
}

pub(super) async fn remove(selection: &Selection<'_>) -> Result<Draft, anyhow::Error> {
    let project = &selection.application.project;
    let options = selection.order.compose.clone().unwrap_or_default();
    ensure!(
        !project.name.is_empty() && (!selection.is_named() || selection.others.is_empty()),
        "only the services of a Compose project are removed this way"
    );
    ensure!(
        options.deletion != Some(application::Deletion::Claim) || !selection.is_named(),
        "--binds deletes the claim that all services share: leave it out to delete only these services' volumes"
    );
    selection.ensure_whole()?;

    let mut draft = Draft::default();
    let mut removed = Vec::new();
    for workload in dependants_first(selection.workloads.iter().copied()).concat() {
        let title = workload.title();
        match reason_to_keep(selection, &options, workload) {
            None => removed.push(workload),
            Some(reason) if options.deletion.is_some() => {
                bail!("service {title} would lose its data: {reason}")
            }
            Some(reason) => {
                (draft.preview.notes).push(format!("Warning: service {title} stays: {reason}."));
            }
        }
    }
    draft.change(
        "These stop, and are removed with their logs and their files outside volumes",
        &removed,
    );
    if !selection.is_named() {
        draft.steps.push(Step::RemoveOneOffs);
    }
    draft
        .steps
        .extend([Step::Remove(names(&removed)), Step::Prune]);
    if !selection.follows_docker() {
        let way_back = "Only `coracle compose up` with the project's file brings them back.";
        draft.preview.warnings.push(way_back.to_owned());
    }

    let claim = own_claim(project).await?;
    let Some(wanted) = options.deletion else {
        if claim.is_some() && !selection.is_named() {
            let (namespace, claim) = (&project.namespace_name, compose::CLAIM);
            let sentence =
                format!("The data stays in claim {namespace}/{claim} for the next `up`.");
            draft.steps.push(Step::Say(sentence));
        }
        return Ok(draft);
    };

    ensure_no_other_user(project).await?;
    if selection.is_named() {
        if let Some(claim) = claim.filter(has_volume) {
            ensure_reachable(project, &claim).await?;
            let extent = own_volumes(selection, &removed, &mut draft).await?;
            draft.steps.push(deletion(Some(&claim), extent));
        }
        return Ok(draft);
    }

    let binds = wanted == application::Deletion::Claim;
    let extent = match claim.as_ref().filter(|claim| !binds && has_volume(claim)) {
        Some(claim) => {
            ensure_reachable(project, claim).await?;
            volumes(&options, &removed)
        }
        None => Extent::Claim { binds },
    };
    draft
        .preview
        .steps
        .push("The project's volumes are deleted.".to_owned());
    draft.steps.push(deletion(claim.as_ref(), extent));
    Ok(draft)
}

fn reason_to_keep(
    selection: &Selection<'_>,
    options: &Compose,
    workload: &Workload,
) -> Option<&'static str> {
    if selection.covers(workload) {
        None
    } else if workload
        .services()
        .any(|service| selection.is_declared(service))
    {
        Some("its profile is not enabled; `--profile '*' down` removes it")
    } else {
        (!options.removes_orphans)
            .then_some("it is no longer in the file; --remove-orphans removes it")
    }
}

/// The claim would be deleted at some later time, when that pod ends.
async fn ensure_no_other_user(project: &Project) -> Result<(), anyhow::Error> {
    for pod in project.claim_users().await? {
        ensure!(
            project.owns(&pod),
            "pod {} uses the project's data: wait for it or delete it",
            name_of(&pod)
        );
    }
    Ok(())
}

/// As under Docker, a volume stays if it is external, has left the file, or belongs to another profile.
fn volumes(options: &Compose, removed: &[&Workload]) -> Extent {
    let Some(file) = &options.file else {
        return Extent::Volumes {
            paths: ALL_VOLUMES.map(str::to_owned).into(),
            sources: Default::default(),
        };
    };

    let removed = removed.iter().flat_map(|workload| workload.services());
    let mut paths = anonymous_volumes(file.enabled.iter().chain(removed));
    paths.extend(file.volumes.iter().cloned());
    Extent::Volumes {
        paths,
        sources: file.sources.clone(),
    }
}

/// The volumes of the named services. As under Docker, one stays while another container has it.
async fn own_volumes(
    selection: &Selection<'_>,
    removed: &[&Workload],
    draft: &mut Draft,
) -> Result<Extent, anyhow::Error> {
    let services = &selection.order.names;
    let mut paths = BTreeSet::from_iter(anonymous_volumes(services));
    match selection.file() {
        Some(file) => paths.extend(file.volumes.iter().cloned()),
        None => paths.extend(removed.iter().flat_map(|workload| named_volumes(workload))),
    }

    let mut deployments = names(removed);
    deployments.extend(services.iter().map(|service| object_name(service)));
    let mut one_offs = selection.application.project.one_offs().await?;
    one_offs.retain(|one_off| !one_off.pods.iter().all(is_finished));

    for other in selection.application.services.iter().chain(&one_offs) {
        if deployments.iter().any(|name| name == other.name()) {
            continue;
        }
        for path in paths.clone() {
            if mounts_any(other, std::slice::from_ref(&path))? {
                let note = format!("{path} stays, because {} uses it.", other.name());
                draft.preview.notes.push(note);
                paths.remove(&path);
            }
        }
    }

    draft.describe(
        "These volumes are deleted",
        paths.iter().map(String::as_str),
    );
    Ok(Extent::Paths {
        paths: Vec::from_iter(paths),
        deployments,
    })
}

fn named_volumes(workload: &Workload) -> Vec<String> {
    let containers = workload.containers.iter();
    let mounts = containers.flat_map(|container| list(&container.spec, "/volumeMounts"));
    mounts
        .filter(|mount| text(mount, "/name") == compose::CLAIM)
        .filter_map(|mount| text(mount, "/subPath").strip_prefix(&volume_path("")))
        .filter_map(|path| path.split('/').next().map(volume_path))
        .collect()
}

pub(super) async fn prune(selection: &Selection<'_>) -> Result<Draft, anyhow::Error> {
    let project = &selection.application.project;
    let options = selection.order.compose.clone().unwrap_or_default();
    let mut draft = Draft::default();
    let mut removed = selection.to_stop(&mut draft)?;
    removed.retain(|workload| {
        let mut containers = workload.containers.iter();
        options.prunes_running || containers.all(|container| container.state.has_ended())
    });
    if removed.is_empty() {
        return Ok(draft);
    }
    draft.change("These are removed", &removed);
    draft.steps.push(Step::Remove(names(&removed)));

    let services: Vec<String> = removed
        .iter()
        .flat_map(|workload| workload.services())
        .cloned()
        .collect();
    let mut warning = format!("This removes {}", services.join(", "));
    if options.deletion.is_some() {
        let paths = anonymous_volumes(&services);
        for other in &selection.application.services {
            let stays = removed
                .iter()
                .all(|workload| workload.name() != other.name());
            ensure!(
                !stays || !mounts_any(other, &paths)?,
                "service {} has the same volumes through `volumes_from`: name it too, or leave out --volumes",
                other.title()
            );
        }

        warning.push_str(" with their volumes without a name");
        if let Some(claim) = own_claim(project).await?.filter(has_volume) {
            ensure_reachable(project, &claim).await?;
            draft.steps.push(deletion(
                Some(&claim),
                Extent::Paths {
                    paths,
                    deployments: names(&removed),
                },
            ));
        }
    }
    draft.preview.warnings.push(warning + ".");
    Ok(draft)
}

fn mounts_any(workload: &Workload, directories: &[String]) -> Result<bool, serde_json::Error> {
    let template = workload.deployment.field(["spec", "template"]);
    let inherited: BTreeMap<String, Vec<VolumesFrom>> =
        serde_json::from_str(annotation(template, VOLUMES_FROM).unwrap_or("{}"))?;
    let inherited = inherited
        .values()
        .flatten()
        .map(|from| from.directory.as_str());

    let containers = list(template, "/spec/initContainers")
        .iter()
        .chain(list(template, "/spec/containers"));
    let listed = containers
        .flat_map(|container| list(container, "/volumeMounts"))
        .map(|mount| text(mount, "/subPath"));
    Ok(listed.chain(inherited).any(|path| {
        directories
            .iter()
            .any(|directory| Path::new(path).starts_with(directory))
    }))
}
