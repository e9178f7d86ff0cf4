//! `coracle volume import` and `export`: copy files into and out of a claim. Compose's verbs share the pod and the streams.

pub mod destination;
pub mod job;
mod operation;

use anyhow::{Context as _, ensure};
use coracle_kubectl::connect::Session;
use coracle_records::claim_helper::whole_claim::{RECEIVE_CLAIM, SEND_CLAIM};
use coracle_records::replacement::Source;
use destination::{Destination, has_data};
use job::Transfer;
use operation::Operation;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub struct ImportArgs {
    /// A directory on this computer. The claim gets its content, owner and mode.
    source: PathBuf,
    claim: String,
    /// If the claim has files, move them to its directory `.coracle-replaced-TIME`.
    #[arg(long)]
    replace: bool,
}

#[derive(Debug, clap::Args)]
pub struct ExportArgs {
    claim: String,
    /// A new or empty directory on this computer.
    destination: PathBuf,
}

pub async fn import(session: &Session, args: &ImportArgs) -> Result<(), anyhow::Error> {
    let (source, claim) = (args.source.display(), &args.claim);
    let found = args.source.metadata();
    ensure!(
        found
            .with_context(|| format!("cannot read {source}"))?
            .is_dir(),
        "{source} is not a directory; unpack an archive first"
    );
    // It may be the mount point of a disk that is missing.
    ensure!(has_data(&args.source)?, "{source} is empty");

    let operation = Operation::plan(session, claim, Source::Import).await?;
    let transfer = Transfer::of_files(&args.source, &format!("claim {claim}"))?;
    let replaces = args.replace.to_string();
    let report = |kept: String| {
        println!("Imported {source} into claim {claim}.");
        if !kept.is_empty() {
            println!("Its previous files are in its directory {kept}, until you remove that.");
        }
        Ok(())
    };
    operation
        .run(RECEIVE_CLAIM, &[&replaces], transfer, report)
        .await
}

pub async fn export(session: &Session, args: &ExportArgs) -> Result<(), anyhow::Error> {
    let (path, claim) = (args.destination.display(), &args.claim);
    ensure!(
        !has_data(&args.destination).with_context(|| format!("cannot read {path}"))?,
        "{path} already has data; name a new directory"
    );

    let operation = Operation::plan(session, claim, Source::Export).await?;
    let destination = Destination::prepare(&args.destination)?;
    if !nix::unistd::geteuid().is_root() {
        eprintln!("The files will belong to you. Only root can keep their owners.");
    }

    let commit = |_| {
        ensure!(destination.has_received()?, "the transfer ended early");
        let committed = destination.commit(false);
        committed.with_context(|| format!("cannot create {path}"))?;
        println!("Exported claim {claim} to {path}.");
        Ok(())
    };
    operation
        .run(SEND_CLAIM, &[], destination.transfer(), commit)
        .await
}
