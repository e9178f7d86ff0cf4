//! `coracle snapshot restore`.

use super::super::{Outcome, node_args};
use crate::backup;
use jiff::Timestamp;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// Snapshot file.
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// File whose first line is the passphrase of an encrypted snapshot.
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// If the directory already has a store, move it to a backup in the directory instead of failing.
    #[arg(long)]
    force: bool,
    /// Firmware profile [default: the one for this board].
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// Only verify the whole file; restore nothing.
    #[arg(long, conflicts_with = "force")]
    check: bool,
}

pub async fn run(args: RestoreArgs, data_dir: &Path) -> Outcome {
    let passphrase = super::passphrase(args.passphrase_file.as_deref())?;
    if args.check {
        let (head, objects) = backup::verify(&args.path, passphrase.as_ref())?;
        println!(
            "{} is intact: {objects} objects at revision {}",
            args.path.display(),
            head.revision
        );
        return Ok(ExitCode::SUCCESS);
    }
    let profile = node_args::profile(args.profile.as_deref())?;
    crate::node::private_directory::make_private(data_dir)?;
    let restored = backup::restore(
        &args.path,
        passphrase.as_ref(),
        data_dir,
        args.force,
        &profile.store,
        Timestamp::now(),
    )
    .await?;
    println!(
        "Restored {} objects from {} into {}; the cluster continues at revision {}.",
        restored.objects,
        restored.head.created.strftime("%Y-%m-%dT%H:%M:%SZ"),
        data_dir.display(),
        restored.revision
    );
    if let Some(aside) = restored.aside {
        println!("The previous store is kept in {}.", aside.display());
    }
    println!(
        "Start the node with `coracle up`. Other servers must join again with empty data directories."
    );
    Ok(ExitCode::SUCCESS)
}
