//! The steps of an update, and of the way back to a workload's previous revision.

use super::selection::{Selection, has_replicas};
use super::{Draft, names};
use crate::images::pullable_containers;
use crate::project::name_of;
use crate::rollouts::{Target, WorkloadKind};
use crate::task::Step;
use crate::update::{Update, ensure_started};
use anyhow::{Context, bail, ensure};
use coracle_client::revisions;
use coracle_compose::translate::CHECKSUM;
use coracle_object::json_fields::{Fields, boolean, list, text};
use coracle_records::compose::{POD_OPTIONS, PodOptions};
use coracle_restores::objects::annotation;
use serde_json::Value;

fn can_pull(workload: &Value) -> bool {
    pullable_containers(workload).next().is_some()
}

pub(super) fn ensure_not_paused(workload: &Value) -> Result<(), anyhow::Error> {
    let (namespace, name) = (text(workload, "/metadata/namespace"), name_of(workload));
    ensure!(
        !boolean(workload, "/spec/paused"),
        "{name} is paused: run `coracle -n {namespace} rollout resume deployment/{name}` first"
    );
    Ok(())
}

pub(super) fn update(selection: &Selection<'_>) -> Result<Draft, anyhow::Error> {
    // A one-shot that no running service needs may restore a backup.
    let mut roots = Vec::new();
    for workload in &selection.workloads {
        if selection.is_named() || workload.replicas() > 0 && !selection.is_one_shot(workload)? {
            roots.push(*workload);
        }
    }
    let mut needed = selection.with_dependencies(&roots);
    let is_updated = |object: &Value| has_replicas(object) && can_pull(object);
    let others = selection.targets(|_, object| is_updated(object));

    let mut draft = Draft::default();
    let mut objects = (selection.others.iter()).filter(|(_, object)| is_updated(object));
    let started = needed
        .iter()
        .try_for_each(|workload| ensure_started(workload));
    draft.obstacle = (started
        .and_then(|()| objects.try_for_each(|(_, object)| ensure_not_paused(object))))
    .err();

    needed.retain(|workload| can_pull(&workload.deployment));
    draft.change(
        "These get new pods if their image has changed, and a one-shot among them then runs again",
        &needed,
    );
    draft.change_targets("These get new pods if their image has changed", &others);
    if !draft.preview.steps.is_empty() {
        (draft.preview.notes).push("An undo does not bring the old image back.".to_owned());
    }
    draft.steps.push(Step::Update(Update {
        deployments: names(&needed),
        others,
    }));
    Ok(draft)
}

pub(super) async fn undo(selection: &Selection<'_>) -> Result<Draft, anyhow::Error> {
    let (kind, object) = match (selection.workloads.as_slice(), selection.others.as_slice()) {
        ([service], []) => (WorkloadKind::Deployment, &service.deployment),
        ([], [(kind, object)]) => (*kind, object),
        _ => bail!("name one workload"),
    };
    let target = Target::of(kind, object);
    let all = revisions::fetch(&selection.application.project.client, kind.name(), object).await?;
    let previous = revisions::previous(&all);
    let previous = previous.with_context(|| format!("{} has no earlier version", target.name))?;

    if let [service] = selection.workloads.as_slice() {
        let options = annotation(&previous.template, POD_OPTIONS).unwrap_or("{}");
        let earlier = PodOptions::parse(options)?.containers;
        ensure!(
            earlier
                .keys()
                .all(|name| service.options.containers.contains_key(name)),
            "the earlier version of {} contains other services, which would run twice",
            target.name
        );
    }

    let mut draft = Draft {
        obstacle: ensure_not_paused(object).err(),
        ..Draft::default()
    };
    let template = object.field(["spec", "template"]);
    let [from, to] = [template, &previous.template].map(images);
    draft.preview.steps.push(if from == to {
        "Its pods get their previous settings.".to_owned()
    } else {
        format!("{from} becomes {to} again.")
    });
    draft.preview.changes.push(target.name.clone());
    draft.scope.insert(target.name.clone());

    // A service's variables are in a Secret, which has no revisions.
    if annotation(template, CHECKSUM) != annotation(&previous.template, CHECKSUM) {
        let limit = "Its variables keep their present values. Change them back under Settings, or with `coracle compose up -d`.";
        draft.preview.notes.push(limit.to_owned());
    }
    let revision = name_of(&previous.object).to_owned();
    draft.steps.push(Step::RollBack { target, revision });
    Ok(draft)
}

fn images(template: &Value) -> String {
    let containers = list(template, "/spec/containers").iter();
    let images: Vec<&str> = containers
        .map(|container| text(container, "/image"))
        .collect();
    images.join(", ")
}
