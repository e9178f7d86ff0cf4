//! `coracle upgrade --dry-run`: names the changes of this version that the cluster's objects will meet.

use crate::admin::host;
use anyhow::Context;
use coracle_kubectl::Outcome;
use coracle_kubectl::error::exit_code;
use coracle_node::UpgradeChanges;
use coracle_upgrade::node::own_client;
use std::path::Path;

pub async fn run(data_dir: &Path) -> Outcome {
    host::require_root("upgrade --dry-run")?;
    let client = own_client(data_dir)?.with_context(|| {
        format!(
            "{}: no server has started here; run this command on one (`coracle node ls` lists them)",
            data_dir.display()
        )
    })?;

    let Some(changes) = UpgradeChanges::of_cluster(&client).await? else {
        println!("No node is older than this binary. Run this command with the new one.");
        return Ok(exit_code(false));
    };
    for (title, entries) in [
        (
            "Correct these, or the upgrade is refused",
            &changes.blockers,
        ),
        ("These will behave differently", &changes.notices),
    ] {
        if !entries.is_empty() {
            println!("{title}:");
        }
        for entry in entries {
            println!("- {entry}");
        }
    }

    if changes.blockers.is_empty() {
        println!("No object stops the upgrade.");
    }
    println!("Objects do not reveal every change, so read the changelog too.");
    Ok(exit_code(!changes.blockers.is_empty()))
}
