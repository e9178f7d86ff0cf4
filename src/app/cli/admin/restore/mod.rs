//! `coracle restore`: brings a cluster back on this board, from the repository of `coracle backup`.
//!
//! Only the snapshot is restored here. It gets a request, by which the leader brings back images and claims.

mod amendments;
mod progress;
mod service;

use super::host;
use super::snapshot::restore::{self as snapshot, RestoreOptions};
use amendments::Contents;
use anyhow::{Context, bail, ensure};
use coracle_cluster_backup::{download_snapshot, restore_config_files};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_node::ClusterConfig;
use coracle_records::cluster_restore::Request;
use coracle_repository::{Repository, Snapshot};
use coracle_snapshots::Amendments;
use coracle_verbs::confirm;
use coracle_verbs::volume::backup::{ClusterPlace, Place};
use service::Node;
use std::path::Path;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

/// The download is not encrypted, so it stays off the SD card.
const MEMORY_DIRECTORY: &str = "/dev/shm";

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("first").multiple(true).requires("repository").args([
    "password_file", "ca_file", "proxy", "image", "snapshot", "keep_node", "no_start", "flags",
    "force", "profile", "stolen", "revoke_tokens", "new_authority", "confirm", "rehearsal",
]))]
pub struct RestoreArgs {
    #[command(flatten)]
    place: Place,
    /// An ID from `coracle backup ls` [default: the newest].
    #[arg(long, value_name = "ID")]
    snapshot: Option<String>,
    /// This node is only switched off, so it stays a member, and its claims wait for it. May be repeated.
    #[arg(long, value_name = "NODE")]
    keep_node: Vec<String>,
    /// Do not start the node. It completes the restore when it starts.
    #[arg(long, conflicts_with = "flags")]
    no_start: bool,
    #[command(flatten)]
    options: RestoreOptions,
    /// Flags of `coracle up` for this board.
    #[arg(last = true, value_name = "FLAG")]
    flags: Vec<String>,
}

pub async fn run(args: RestoreArgs, client: ClientArgs) -> Outcome {
    if !args.place.names_repository() {
        progress::resume(&client.connect()?.client).await?;
        return Ok(ExitCode::SUCCESS);
    }

    host::require_root("restore")?;
    ensure!(
        args.place.is_complete(),
        "give the repository's password with --password-file"
    );
    let node = Node::find(&client.data_dir, &args.flags).context("nothing was restored")?;
    // A lost SSH session must not leave the node stopped.
    let _hangups = signal(SignalKind::hangup())?;
    let no_start = args.no_start;
    restore_store(args, &node, &client.data_dir).await?;

    if no_start {
        println!(
            "Start the node. It then restores the images and claims, which `coracle restore` shows."
        );
    } else {
        progress::follow(&node.start().await?).await?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn restore_store(
    mut args: RestoreArgs,
    node: &Node,
    data_dir: &Path,
) -> Result<(), anyhow::Error> {
    let place = ClusterPlace::new(&args.place, None)?;
    let repository = Repository::open(&place.access).await?;
    let chosen = choose(&repository, args.snapshot.as_deref())?;

    let directory = tempfile::tempdir_in(MEMORY_DIRECTORY).context(MEMORY_DIRECTORY)?;
    let file = directory.path().join("snapshot");
    download_snapshot(&repository, chosen, &file)
        .await
        .with_context(|| {
            format!(
                "cannot read snapshot {}; `coracle backup ls` lists the others for --snapshot",
                chosen.id.short()
            )
        })?;
    let contents = Contents::read(&file)?;
    let request = request(&contents.nodes, &args.keep_node)?;
    ask_for_consent(&mut args.options, chosen, &request, data_dir)?;

    let place = contents.place(&args.place, place)?;
    node.stop()?;
    // The files come before the store: a node that starts without its manifests would take them for removed.
    let prepare = async |amendments: &mut Amendments<'_>| {
        contents.amend(amendments, &place, &request)?;
        let files = restore_config_files(&repository, chosen, node.config_dir());
        node.adopt_files(&files.await?, chosen)
    };
    let restored = snapshot::restore(&file, None, args.options, data_dir, prepare);
    restored.await.inspect_err(|_| node.undo_stop())?;
    Ok(())
}

fn choose<'a>(repository: &'a Repository, id: Option<&str>) -> Result<&'a Snapshot, anyhow::Error> {
    let Some(id) = id else {
        let damaged = repository.damaged_files();
        ensure!(
            damaged.is_empty(),
            "the newest snapshot may be among the damaged files {}; choose one of `coracle backup ls` with --snapshot",
            damaged.join(", ")
        );
        let newest = repository.snapshots().last();
        return newest.context("the repository has no snapshot yet");
    };

    let all = repository.snapshots().iter();
    let mut matching = all.filter(|snapshot| snapshot.id.to_string().starts_with(id));
    match (matching.next(), matching.next()) {
        (Some(snapshot), None) if !id.is_empty() => Ok(snapshot),
        _ => bail!("--snapshot {id:?} names no single snapshot of `coracle backup ls`"),
    }
}

fn request(nodes: &[String], kept: &[String]) -> Result<Request, anyhow::Error> {
    if let Some(unknown) = kept.iter().find(|name| !nodes.contains(name)) {
        bail!(
            "--keep-node {unknown}: the snapshot's nodes are {}",
            nodes.join(", ")
        );
    }

    let lost = nodes.iter().filter(|name| !kept.contains(name));
    Ok(Request {
        lost_nodes: lost.cloned().collect(),
    })
}

fn ask_for_consent(
    options: &mut RestoreOptions,
    snapshot: &Snapshot,
    request: &Request,
    data_dir: &Path,
) -> Result<(), anyhow::Error> {
    if !options.confirm && !options.rehearsal {
        let warning = format!(
            "This board would replace the cluster, as it was at {:.0}. Its nodes ({}) are removed unless they answer; \
             --keep-node spares one, and --stolen locks one out.",
            snapshot.time,
            request.lost_nodes.join(", ")
        );
        confirm::ask(
            &warning,
            "--confirm, or pass --rehearsal if the original lives",
        )?;
        options.confirm = true;
    }

    if !options.force && ClusterConfig::read(data_dir)?.is_some() {
        let warning = "This board is a node already. Its objects would be replaced, and saved as a snapshot. Its volumes stay.";
        confirm::ask(warning, "--force")?;
        options.force = true;
    }
    Ok(())
}
