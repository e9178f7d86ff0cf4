//! `coracle volume`: replicated volumes, and backups of claims.

mod backup;
pub(super) mod job;
pub mod progress;
mod recovery;
mod repairs;
pub(super) mod replace;
mod rest_server;
mod restore;
mod schedule;
pub(super) mod search;

use anyhow::Context;
use clap::Subcommand;
use coracle_client::{Client, ListParams, PatchType};
use coracle_diagnosis::cluster::volume_states;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_object::json_fields::FieldsMut;
use coracle_records::generation;
use coracle_replication::Record;
use job::Objects;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim};
use serde_json::json;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct VolumeArgs {
    #[command(subcommand)]
    verb: VolumeVerb,
}

#[derive(Debug, Subcommand)]
enum VolumeVerb {
    /// List the claims that are replicated or have backups: in all namespaces, or in that of -n.
    #[command(visible_alias = "list")]
    Ls(OutputArgs),
    /// Turn a claim into a replicated one. Its workloads are stopped while the files are copied.
    Replicate(replace::ReplicateArgs),
    /// Back up a claim now. With --repository, also from now on by a schedule, which keeps the settings that you leave out.
    Backup(backup::BackupArgs),
    /// List the backups of a claim.
    Backups {
        #[command(flatten)]
        source: backup::SourceArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Create a claim from a backup. With --all, bring back all claims that have lost their data.
    Restore(restore::RestoreArgs),
    /// End a `replicate` or `restore`, or the report of one that has failed. The claim keeps its volume.
    Cancel { claim: String },
    /// Make all copies verify their data now, and repair each other. `coracle status` shows what they find.
    Scrub(Named),
    /// Go on with one copy alone. The volume then lacks the writes that only other copies have.
    Recover(recovery::RecoverArgs),
    /// Make a new claim of a copy that a node keeps, and that no volume has.
    Adopt(recovery::AdoptArgs),
    /// Delete a copy that a node keeps, and that no volume has.
    Discard(recovery::KeptArgs),
    /// Accept the loss of blocks that no copy has intact, which can then be read as they are, or repairs by e2fsck.
    AcceptDamage(Named),
}

#[derive(Debug, clap::Args)]
struct Named {
    /// A claim, or its PersistentVolume.
    #[arg(value_name = "VOLUME")]
    name: String,
}

pub async fn run(args: VolumeArgs, client: ClientArgs) -> Outcome {
    match args.verb {
        VolumeVerb::Ls(output) => list(&client.connect()?, output).await?,
        VolumeVerb::Replicate(args) => {
            Box::pin(replace::replicate(Objects(&client.connect()?), args)).await?;
        }
        VolumeVerb::Backup(args) => {
            Box::pin(backup::back_up(Objects(&client.connect()?), &args)).await?;
        }
        VolumeVerb::Backups { source, output } => {
            Box::pin(backup::list_backups(
                Objects(&client.connect()?),
                &source,
                output,
            ))
            .await?;
        }
        VolumeVerb::Restore(args) => {
            Box::pin(restore::restore(
                Objects(&client.connect()?),
                &args,
                &client.data_dir,
            ))
            .await?;
        }
        VolumeVerb::Cancel { claim } => {
            Box::pin(replace::cancel(Objects(&client.connect()?), &claim)).await?;
        }
        VolumeVerb::Scrub(Named { name }) => {
            change(&client.connect()?, &name, |record| {
                Ok(record.changed(|next| next.scrub_requests += 1))
            })
            .await?;
            println!("The copies of {name} are being verified.");
        }
        VolumeVerb::AcceptDamage(Named { name }) => {
            let session = client.connect()?;
            change(&session, &name, |record| {
                Ok(record.changed(|next| {
                    next.has_lost_data = false;
                    next.damage_acceptances += 1;
                }))
            })
            .await?;
            repairs::accept(&session, &name).await?;
            println!("{name} no longer counts as damaged.");
        }
        VolumeVerb::Recover(args) => Box::pin(recovery::recover(args, client)).await?,
        VolumeVerb::Adopt(args) => Box::pin(recovery::adopt(&client.connect()?, args)).await?,
        VolumeVerb::Discard(args) => Box::pin(recovery::discard(&client.connect()?, args)).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Refuses if data could be lost with this node. Only copies on ready nodes count, because others may be gone.
///
/// Returns whether the cluster knows all copies on that node. It cannot ask one that is off, and a restore forgets later volumes.
pub async fn check_removal(client: &Client, node: &str) -> Result<bool, anyhow::Error> {
    let ready = recovery::ready_nodes(client).await?;
    let override_it = "or use --destroy-volumes";
    for (volume, claim, record) in replicated(client).await? {
        let record = record.map_err(|why| {
            anyhow::anyhow!(
                "the copies of volume {volume} are unknown, because {why}: mend that, {override_it}"
            )
        })?;
        anyhow::ensure!(
            !record.is_last_copy(node, |other| ready.contains(other)),
            "claim {claim} has no current copy but that on {node}, or none on a ready node: wait until `coracle volume ls` shows another, {override_it}"
        );
    }

    if !ready.contains(node) {
        return Ok(!was_restored(client).await?);
    }
    // A node that has just died still counts as ready, and must be removable. The removal leaves its files.
    let kept = recovery::reported_copies(client, node).await;
    if let Err(error) = &kept {
        eprintln!(
            "Warning: {error:#}. It may keep copies of volumes; `coracle reset` on it checks that before it deletes them."
        );
    }
    if let Some(copy) = kept.iter().flatten().flatten().next() {
        anyhow::bail!(
            "node {node} keeps the copy {}, which no volume has: adopt or discard it as `coracle status` says, {override_it}",
            copy.name
        );
    }
    Ok(kept.is_ok() || !was_restored(client).await?)
}

async fn was_restored(client: &Client) -> Result<bool, coracle_client::ClientError> {
    let record = client.get::<ConfigMap>(Some(generation::NAMESPACE), generation::NAME);
    match record.await {
        Err(error) if error.is_not_found() => Ok(false),
        found => found.map(|_| true),
    }
}

/// The replicated volumes, each with its claim as `namespace/name`.
async fn replicated(
    client: &Client,
) -> Result<Vec<(String, String, Result<Record, String>)>, anyhow::Error> {
    let (volumes, _) = client
        .list::<PersistentVolume>(None, &ListParams::default())
        .await?;
    let describe = |volume: PersistentVolume| {
        let record = Record::of(&volume)?;
        let claim = volume
            .spec?
            .claim_ref
            .and_then(|claim| Some(format!("{}/{}", claim.namespace?, claim.name?)));
        Some((
            volume.metadata.name?,
            claim.unwrap_or_else(|| "<none>".to_owned()),
            record,
        ))
    };
    Ok(volumes.into_iter().filter_map(describe).collect())
}

async fn list(session: &Session, output: OutputArgs) -> Result<(), anyhow::Error> {
    let client = &session.client;
    let now = coracle_client::server_time::ask(client).await?.as_second();
    let mut lines = vec![
        [
            "CLAIM",
            "VOLUME",
            "SIZE",
            "MOUNTED",
            "CURRENT",
            "COPIES",
            "LAST BACKUP",
        ]
        .map(str::to_owned)
        .to_vec(),
    ];
    let ready = recovery::ready_nodes(client).await;
    if let Err(error) = &ready {
        eprintln!("Warning: copies on nodes that are not ready count too: {error:#}");
    }

    let mut states = volume_states(client, now).await?;
    states.retain(|state| !session.namespace_explicit || state.namespace == session.namespace);
    if let Ok(ready) = &ready {
        for state in &mut states {
            state.count_only(ready);
        }
    }
    if output.is_json() {
        print_json(&json!({"items": states}));
        return Ok(());
    }

    for state in states {
        let claim = if state.claim.is_empty() {
            "<none>".to_owned()
        } else {
            format!("{}/{}", state.namespace, state.claim)
        };
        let size = if state.bytes.is_multiple_of(1 << 30) {
            format!("{}Gi", state.bytes >> 30)
        } else {
            format!("{}Mi", state.bytes >> 20)
        };
        let (backup, current) = (
            state.backup_age(now),
            format!("{}/{}", state.current_copies, state.wanted_copies),
        );
        let replication = match state.wanted_copies {
            0 => ["-"; 5].map(str::to_owned),
            _ => [
                state.volume,
                size,
                state.mounted_on.unwrap_or_else(|| "<none>".to_owned()),
                current,
                state.copies.join(", "),
            ],
        };
        lines.push(
            [claim]
                .into_iter()
                .chain(replication)
                .chain([backup])
                .collect(),
        );
    }
    print!("{}", render(&lines, &mut Vec::new()));
    Ok(())
}

/// `name` is that of a claim, or else of a PersistentVolume.
async fn volume_name(session: &Session, name: &str) -> Result<String, anyhow::Error> {
    let claim = session
        .client
        .get::<PersistentVolumeClaim>(Some(&session.namespace), name);
    match claim.await {
        Ok(claim) => claim
            .spec
            .and_then(|spec| spec.volume_name)
            .with_context(|| format!("claim {name} has no volume yet")),
        Err(error) if error.is_not_found() => Ok(name.to_owned()),
        Err(error) => Err(error.into()),
    }
}

/// Changes the record of a volume, again after a conflict.
async fn change(
    session: &Session,
    name: &str,
    change: impl Fn(&Record) -> Result<Record, anyhow::Error>,
) -> Result<(), anyhow::Error> {
    let client = &session.client;
    let volume_name = volume_name(session, name).await?;
    loop {
        let volume: PersistentVolume = client.get(None, &volume_name).await?;
        let record = Record::of(&volume)
            .with_context(|| format!("{name} is not replicated"))?
            .map_err(anyhow::Error::msg)?;
        let mut patch = change(&record)?.patch(coracle_object::clock::now());
        patch.set(
            ["metadata", "resourceVersion"],
            volume.metadata.resource_version,
        );
        match client
            .patch::<PersistentVolume>(None, &volume_name, None, PatchType::Merge, &patch)
            .await
        {
            Err(error) if error.is_conflict() => {}
            result => return Ok(result.map(drop)?),
        }
    }
}
