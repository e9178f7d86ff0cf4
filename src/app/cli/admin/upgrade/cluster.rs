//! `coracle upgrade --cluster`: upgrades all nodes in turns, or shows how far that got.

use crate::admin::host;
use anyhow::Context;
use coracle_binary::{Binary, Version};
use coracle_kubectl::Outcome;
use coracle_kubectl::print::table::render;
use coracle_mesh::Role;
use coracle_node::ClusterConfig;
use coracle_upgrade::cluster::{
    ClusterError, ClusterUpgrade, NodeState, Progress, State, current_holder,
};
use coracle_upgrade::node::{node_process, own_client};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

pub async fn run(binaries: Vec<PathBuf>, timeout: Duration, data_dir: PathBuf) -> Outcome {
    host::require_root("upgrade --cluster")?;
    let config = ClusterConfig::read(&data_dir)?;
    let config = config.filter(|config| config.role == Role::Server);
    let config = config.with_context(|| {
        format!(
            "{}: this host has no server of a cluster, and only a server can sign binaries for the other nodes: run this command on one (`coracle node ls` lists them)",
            data_dir.display()
        )
    })?;
    let client = own_client(&data_dir)?.context("the server has not started yet")?;
    if binaries.is_empty() {
        let progress = Progress::read(&client).await?;
        let Some(progress) = progress else {
            println!("The nodes have not been upgraded in turns yet");
            return Ok(ExitCode::SUCCESS);
        };
        print!("{}", status(&progress, current_holder(&client).await));
        return Ok(ExitCode::SUCCESS);
    }
    let process = node_process(&data_dir)?;
    let installed = File::open(format!("/proc/{process}/exe"))?;
    let installed = Version::read(&installed)?.context("the server runs no coracle binary")?;
    let binaries = binaries.iter().map(|path| Binary::read(path));
    let mut binaries = binaries.collect::<Result<Vec<_>, _>>()?;
    if let Some(armv6) = binaries.iter().find(|binary| binary.is_armv6).cloned() {
        // It runs on the nodes with ARMv7 too.
        binaries.retain(|binary| {
            binary.is_armv6
                || binary.architecture != armv6.architecture
                || binary.version != armv6.version
        });
    }

    let mut architectures = BTreeSet::new();
    for binary in &binaries {
        anyhow::ensure!(
            architectures.insert(binary.architecture),
            "there are two binaries for {}; give one",
            binary.architecture
        );
    }
    let upgrade = ClusterUpgrade {
        client,
        data_dir,
        node: config.node_name,
        installed,
        binaries,
        timeout,
        keep_results: false,
        report: &|line| println!("{line}"),
    };
    let progress = match upgrade.run().await {
        // Errors of the API are printed in the format of kubectl.
        Err(ClusterError::Api(error)) => return Err(error.into()),
        result => result?,
    };
    println!("{}", summary(&progress));
    let all = progress.nodes.values();
    let all = progress.state == State::Finished
        && all
            .into_iter()
            .all(|node| node.state == NodeState::Upgraded);
    Ok(coracle_kubectl::error::exit_code(!all))
}

/// The last line of the output.
fn summary(progress: &Progress) -> String {
    let (upgraded, all) = (progress.count(NodeState::Upgraded), progress.nodes.len());
    match progress.state {
        State::Running => format!("Nodes with the new binary: {upgraded}"),
        State::Stopped => format!(
            "Stopped: {}. Nodes with the new binary: {upgraded}. All others keep theirs; to try again, run the same command",
            progress.why
        ),
        State::Finished if upgraded == all => format!("All {all} nodes have the new binary"),
        State::Finished => format!(
            "{upgraded} of {all} nodes have the new binary. To try the others again, run the same command"
        ),
    }
}

/// The output without `--binary`.
fn status(progress: &Progress, holder: Option<String>) -> String {
    let mut lines = vec![vec!["NODE".to_owned(), "RESULT".to_owned()]];
    lines.extend(progress.nodes.iter().map(|(name, node)| {
        let message = match node.state {
            NodeState::Upgrading => "is being upgraded, or was when the upgrade was interrupted",
            _ => &node.message,
        };
        vec![name.clone(), message.to_owned()]
    }));
    let table = render(&lines, &mut Vec::new());
    let summary = match (progress.state, holder) {
        (State::Running, Some(holder)) => {
            let (node, process) = holder.split_once(' ').unwrap_or((&holder, "unknown"));
            format!(
                "Process {process} on {node} upgrades the cluster. If it was interrupted, run the same command again to continue"
            )
        }
        (State::Running, None) => "Interrupted. To continue, run the same command again".to_owned(),
        _ => summary(progress),
    };
    format!("{table}{summary}\n")
}
