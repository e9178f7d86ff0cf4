//! `coracle recover`: makes this node the only voter after the majority of the voters is lost for good.

use super::host;
use super::up::{log_to_stderr, node_args};
use anyhow::Context;
use coracle_kubectl::Outcome;
use coracle_verbs::confirm;
use std::path::Path;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct RecoverArgs {
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// Revoke all join tokens, because this server may have missed a revocation. `--revoke-tokens=false` keeps them.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", action = clap::ArgAction::Set)]
    revoke_tokens: bool,
    /// Firmware profile [default: the one for this board].
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
}

pub async fn run(args: RecoverArgs, data_dir: &Path) -> Outcome {
    host::require_root("recover")?;
    log_to_stderr("warn");
    let store = data_dir.join("store");
    let has_store = store.try_exists();
    anyhow::ensure!(
        has_store.with_context(|| store.display().to_string())?,
        "{}: this directory has no server's store; set the server's directory with --data-dir",
        data_dir.display()
    );
    let profile = node_args::profile(args.profile.as_deref())?;
    if !args.yes {
        confirm(data_dir)?;
    }
    coracle_host::wait_until_unlocked(data_dir);
    coracle_node::data_dir::prepare(data_dir)?;
    let recovered = coracle_node::generation::recover(data_dir, &profile.store, args.revoke_tokens)
        .await
        .with_context(|| format!("cannot recover the store in {}", data_dir.display()))?;
    println!(
        "This node is now the only voter. {} log entries were applied; the cluster continues at revision {}.",
        recovered.applied, recovered.revision.0
    );
    if recovered.missing > 0 {
        println!(
            "{} log entries were missing. Their writes are lost, and so are later changes of the same objects.",
            recovered.missing
        );
    }
    if coracle_node::replace_lost_identity(data_dir)? {
        println!("This node's identity was lost, and it gets a new one. Agents must join again.");
    }
    for (number, name) in &recovered.members {
        if !name.is_empty() {
            println!("Previous member: {name} ({number:016x})");
        }
    }
    if args.revoke_tokens {
        println!("All join tokens are revoked. Create new ones with `coracle token create`.");
    }
    if coracle_node::generation::is_rehearsal(data_dir)? {
        println!(
            "Start the node with `coracle up`. It was removed from its cluster, or a rehearsal, so it runs as a rehearsal \
             until `coracle snapshot confirm`."
        );
        return Ok(ExitCode::SUCCESS);
    }
    println!(
        "Start the node with `coracle up`. The other servers follow when they return: they save their stores as \
         snapshots and keep their volumes. Remove those that are lost with `coracle node remove NAME`."
    );
    Ok(ExitCode::SUCCESS)
}

fn confirm(data_dir: &Path) -> Result<(), anyhow::Error> {
    let warning = format!(
        "This turns the store in {} into a cluster with this node as its only voter. Use it only if most voters are lost for good: data that \
         only they had is lost. If they return, they give up their stores and follow this one.",
        data_dir.display()
    );
    confirm::ask(&warning, "--yes")
}
