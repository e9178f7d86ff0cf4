//! Stops a Compose project for the restore of its direct binds, and starts it when they are back.

use crate::claim::{Claim, Phase};
use anyhow::{Context, ensure};
use coracle_applications::lifecycle;
use coracle_applications::project::{Project, label};
use coracle_applications::wait::{self, Goal};
use coracle_object::json_fields::text;
use coracle_orders::volume::Outcome;
use coracle_records::compose::{self, PROJECT};
use coracle_records::compose_binds::DirectBinds;
use coracle_records::replacement;
use coracle_restores::binds::{self, Survey};
use coracle_restores::objects::{CLAIM, NAMESPACE, NODE, Objects};
use coracle_restores::operations::Operations;
use coracle_restores::projects::{self, BindsHaveFiles, Pending, RESTORES_BINDS, recorded};
use serde_json::json;
use std::sync::Arc;

/// The client's node.
pub type Board<'a> = Option<&'a String>;

/// The project of this claim, if it has direct binds.
pub async fn with_binds(
    objects: Objects<'_>,
    claim: &str,
) -> Result<Option<String>, anyhow::Error> {
    let found = objects.find(CLAIM, claim).await?.unwrap_or_default();
    let name = label(&found, PROJECT);
    if claim != compose::CLAIM || name.is_empty() {
        return Ok(None);
    }
    let has_binds = !direct_binds(objects).await?.binds.is_empty();
    Ok(has_binds.then(|| name.to_owned()))
}

/// An editor of the namespace can change the claim's record, and must not choose what root overwrites.
pub async fn direct_binds(objects: Objects<'_>) -> Result<DirectBinds, anyhow::Error> {
    recorded(&objects.get(NAMESPACE, objects.namespace).await?)
}

async fn open(claim: &Claim<'_>, name: &str) -> Result<Project, anyhow::Error> {
    let progress = claim.context.progress.clone();
    Ok(Project {
        report: Arc::new(move |name, state| progress.report(name, state)),
        ..Project::read(claim.context.client, &claim.id.namespace, Some(name)).await?
    })
}

/// The node that replaces the binds' own, if that has left the cluster: the client's, or one with the repository.
async fn successor(
    claim: &Claim<'_>,
    record: &DirectBinds,
    with_repository: &[String],
) -> Result<Option<String>, anyhow::Error> {
    let nodes = claim.objects().list(NODE, "").await?;
    let is_own = |node| text(node, "/metadata/name") == record.node;
    if nodes.iter().any(is_own) {
        return Ok(None);
    }
    let preferred = (claim.context.board).map_or(with_repository, std::slice::from_ref);
    projects::new_node(&nodes, preferred).map(Some)
}

/// Looks at the binds' paths on their node, and changes nothing. Fails if one cannot be replaced.
pub async fn survey(
    claim: &Claim<'_>,
    with_repository: &[String],
    has_blanket_consent: bool,
) -> Result<Survey, anyhow::Error> {
    let mut record = direct_binds(claim.objects()).await?;
    let Some(node) = successor(claim, &record, with_repository).await? else {
        return binds::survey(claim.objects(), record).await;
    };

    // A consent in advance is for the project's board or the person's own. Another one may have another project at these paths.
    record.node.clone_from(&node);
    let mut survey = binds::survey(claim.objects(), record).await?;
    ensure!(
        !has_blanket_consent || survey.with_files.is_empty() || claim.context.board == Some(&node),
        "the node of the direct binds has left the cluster, and {node} has other files in {}: run the command on the board that is to have the project",
        survey.with_files.join(", ")
    );
    for path in &mut survey.with_files {
        *path = format!("{path} on {node}");
    }
    Ok(survey)
}

async fn leave_lost_node(
    claim: &Claim<'_>,
    name: &str,
    with_repository: &[String],
) -> Result<(), anyhow::Error> {
    let record = direct_binds(claim.objects()).await?;
    let Some(node) = successor(claim, &record, with_repository).await? else {
        return Ok(());
    };
    claim.say(&format!(
        "The node of the direct binds has left the cluster, so project {name} moves to {node}."
    ));
    let project = projects::Project::named(claim.objects(), name);
    project.leave_lost_node(&[node]).await
}

/// Stops the project, so that no service runs with restored volumes and newer directories.
pub async fn hold(
    claim: &Claim<'_>,
    name: &str,
    with_repository: &[String],
) -> Result<(), anyhow::Error> {
    let project = open(claim, name).await?;
    let mut running = project.workloads().await?;
    running.retain(|workload| workload.replicas() > 0);

    let known = Pending::of(&project.namespace.clone().unwrap_or_default())?;
    let mut pending = known.unwrap_or_else(|| Pending {
        volume: claim.checkpoint.volume.clone().unwrap_or_default(),
        needs_consent: true,
        ..Pending::default()
    });
    pending.needs_consent &= !claim.checkpoint.has_consent;
    let record = direct_binds(claim.objects()).await?;
    pending.lacks_binds |= successor(claim, &record, with_repository).await?.is_some();
    let names = running.iter().map(|workload| workload.name().to_owned());
    pending.stopped.extend(names);
    let value = json!(pending).to_string();
    project
        .annotate_namespace(RESTORES_BINDS, Some(value))
        .await?;

    lifecycle::remove_one_offs(&project, None).await?;
    lifecycle::scale_down(&project, &running, None).await?;
    leave_lost_node(claim, name, with_repository).await
}

pub async fn ensure_filled(objects: Objects<'_>) -> Result<(), anyhow::Error> {
    let known = Operations::of(objects, compose::CLAIM).find().await?;
    ensure!(
        known.is_none_or(|known| known.operation.progress.phase == replacement::Phase::Ended),
        "the project's restore still runs: wait for it, or end it with `coracle volume cancel {} -n {}`",
        compose::CLAIM,
        objects.namespace
    );
    Ok(())
}

/// Moves the binds out of the claim if that was restored. Returns the Deployments that it has started.
pub async fn release(claim: &Claim<'_>, name: &str) -> Result<Vec<String>, anyhow::Error> {
    let project = open(claim, name).await?;
    let Some(mut pending) = Pending::of(&project.namespace.clone().unwrap_or_default())? else {
        return Ok(Vec::new());
    };
    ensure_filled(claim.objects()).await?;

    // A restore that has failed leaves the volume.
    let volume = claim.replacement().volume_of_claim().await?;
    if let Some(volume) = volume.filter(|volume| *volume != pending.volume) {
        pending.needs_consent &= !claim.checkpoint.has_consent;
        let placed = place_binds(claim, &project, &pending, &volume).await;
        placed.with_context(|| {
            format!(
                "the restored direct binds are still in the claim (`coracle compose -p {name} start` tries again; to start without \
                 them, run `coracle annotate namespace {} {RESTORES_BINDS}-`)",
                claim.id.namespace
            )
        })?;
    } else {
        ensure!(
            !pending.lacks_binds,
            "project {name} stays stopped, because its new node lacks its direct binds: restore it again, or start it with empty ones \
             after `coracle annotate namespace {} {RESTORES_BINDS}-`",
            claim.id.namespace
        );
    }

    lifecycle::scale_up_stopped(&project, &pending.stopped()).await?;
    project.annotate_namespace(RESTORES_BINDS, None).await?;
    Ok(pending.stopped.into_iter().collect())
}

async fn place_binds(
    claim: &Claim<'_>,
    project: &Project,
    pending: &Pending,
    volume: &str,
) -> Result<(), anyhow::Error> {
    claim.report("Bringing the direct binds back");
    let mut running = project.workloads().await?;
    running.retain(|workload| workload.replicas() > 0);
    lifecycle::scale_down(project, &running, None).await?;

    let record = survey(claim, &[], !pending.needs_consent).await?.resolved;
    leave_lost_node(claim, &project.name, &[]).await?;
    let restored = projects::Project::named(claim.objects(), &project.name);
    let replaces = !pending.needs_consent;
    restored
        .place_binds(&record, pending, volume, replaces)
        .await
}

pub async fn release_and_wait(claim: &Claim<'_>, name: &str) -> Result<(), anyhow::Error> {
    let started = release(claim, name).await?;
    let names: Vec<&str> = started.iter().map(String::as_str).collect();
    wait::until(&open(claim, name).await?, &names, Goal::Started).await
}

/// Ends a restore whose binds have stayed in the claim.
pub async fn finish(claim: &mut Claim<'_>, has_consent: bool) -> Result<(), anyhow::Error> {
    let namespace = &claim.id.namespace;
    let project = Project::read(claim.context.client, namespace, None).await?;
    claim.checkpoint.has_consent = has_consent;
    // Its Job would go on after a cancellation.
    claim.context.progress.set_shielded(true).await;

    let outcome = match release(claim, &project.name).await {
        Ok(_) => Outcome::Replaced,
        Err(error) => {
            let BindsHaveFiles(paths) = error.downcast()?;
            let node = direct_binds(claim.objects()).await?.node;
            Outcome::NeedsConsent(format!(
                "On {node}, the files in {} may be newer than the backup that would replace them. To keep them, run `coracle annotate namespace \
                 {namespace} {RESTORES_BINDS}-` first.",
                paths.join(", ")
            ))
        }
    };
    claim.enter(Phase::Ended(outcome)).await;
    Ok(())
}
