//! `coracle volume`: claims' copies, backups and files.

mod adoption;
pub mod backup;
mod deleted;
pub mod job;
mod list;
pub mod losses;
pub(super) mod orders;
mod other_data;
mod recovery;
mod repairs;
mod replace;
mod restore;
pub(super) mod transfer;
mod usage;

use anyhow::Context;
use clap::Subcommand;
use coracle_client::PatchType;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_kubectl::print::table_args::OutputArgs;
use coracle_object::json_fields::FieldsMut;
use coracle_replication::Record;
use job::objects;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct VolumeArgs {
    #[command(subcommand)]
    verb: VolumeVerb,
}

#[derive(Debug, Subcommand)]
enum VolumeVerb {
    /// List claims and other data with their copies and last backups: in all namespaces, or in that of -n.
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
    /// Copy a directory into a claim. Its workloads are stopped meanwhile.
    Import(transfer::ImportArgs),
    /// Copy a claim's files to a new directory. Its workloads are stopped meanwhile.
    Export(transfer::ExportArgs),
    /// End a `replicate`, `restore`, `import` or `export`, or the report of one that has failed. The claim keeps its volume.
    Cancel { claim: String },
    /// Make all copies verify their data now, and repair each other. `coracle status` shows what they find.
    Scrub(Named),
    /// Go on with one copy alone. The volume then lacks the writes that only other copies have.
    Recover(recovery::RecoverArgs),
    /// Bring a deleted claim back, or make a new claim of a copy that a node keeps.
    Adopt(recovery::AdoptArgs),
    /// Remove the data of a deleted claim now, or a copy that a node keeps.
    Discard(recovery::DiscardArgs),
    /// Accept a loss: blocks that no copy has intact, repairs by e2fsck, or a local claim's missing directory. The claim goes on
    /// with what is left.
    AcceptDamage(Named),
}

#[derive(Debug, clap::Args)]
struct Named {
    /// A claim, or its PersistentVolume.
    #[arg(value_name = "VOLUME")]
    name: String,
}

pub async fn run(args: VolumeArgs, client: ClientArgs) -> Outcome {
    let retrying = || client.connect().map(|session| session.with_retries(None));
    match args.verb {
        VolumeVerb::Ls(output) => Box::pin(list::list(&client.connect()?, output)).await?,
        VolumeVerb::Replicate(args) => {
            Box::pin(replace::replicate(&retrying()?, args)).await?;
        }
        VolumeVerb::Backup(args) => {
            Box::pin(backup::back_up(objects(&retrying()?), &args)).await?;
        }
        VolumeVerb::Backups { source, output } => {
            Box::pin(backup::list_backups(objects(&retrying()?), &source, output)).await?;
        }
        VolumeVerb::Restore(args) => {
            Box::pin(restore::restore(&retrying()?, &args, &client.data_dir)).await?;
        }
        VolumeVerb::Import(args) => {
            Box::pin(transfer::import(&retrying()?, &args)).await?;
        }
        VolumeVerb::Export(args) => {
            Box::pin(transfer::export(&retrying()?, &args)).await?;
        }
        VolumeVerb::Cancel { claim } => {
            Box::pin(replace::cancel(&retrying()?, &claim)).await?;
        }
        VolumeVerb::Scrub(Named { name }) => {
            change(&client.connect()?, &name, |record| {
                Ok(record.changed(|next| next.scrub_requests += 1))
            })
            .await?;
            println!("The copies of {name} are being verified.");
        }
        VolumeVerb::AcceptDamage(Named { name }) => {
            Box::pin(accept_damage(&client.connect()?, &name)).await?;
        }
        VolumeVerb::Recover(args) => Box::pin(recovery::recover(args, client)).await?,
        VolumeVerb::Adopt(args) => Box::pin(recovery::adopt(&retrying()?, args)).await?,
        VolumeVerb::Discard(args) => Box::pin(recovery::discard(&retrying()?, args)).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn accept_damage(session: &Session, name: &str) -> Result<(), anyhow::Error> {
    let volume_name = volume_name(session, name).await?;
    let volume: PersistentVolume = session.client.get(None, &volume_name).await?;
    if let Some(node) = losses::node_of_local(&volume) {
        return losses::accept_local(&session.client, &node, &volume, name).await;
    }

    change(session, name, |record| {
        Ok(record.changed(|next| {
            next.has_lost_data = false;
            next.damage_acceptances += 1;
        }))
    })
    .await?;
    repairs::accept(session, name).await?;
    println!("{name} no longer counts as damaged.");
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
