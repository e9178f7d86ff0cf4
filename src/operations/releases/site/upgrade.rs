//! Upgrades the nodes to the binaries of the good release. That may wait for a node for days, so it runs beside the follower.

use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use coracle_upgrade::cluster::{RETRY, UnattendedError, Upgrader};
use std::path::PathBuf;
use tokio::sync::watch;

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Binaries {
    pub paths: Vec<PathBuf>,
    /// The serial of the running release, if a hub waits for this upgrade.
    pub awaited_for: Option<u64>,
}

/// Runs as long as the sender of `binaries` exists. Sends `awaited_for` to `upgraded` when all nodes are done.
pub async fn upgrade_nodes(
    upgrader: &Upgrader,
    mut binaries: watch::Receiver<Binaries>,
    upgraded: watch::Sender<Option<u64>>,
) {
    loop {
        let Binaries { paths, awaited_for } = binaries.borrow_and_update().clone();
        let result = upgrader.upgrade_to(&paths).await;
        if result.is_ok() && awaited_for.is_some() {
            upgraded.send_replace(awaited_for);
        }

        match &result {
            Ok(()) | Err(UnattendedError::NodesWait) => {
                host_problems::clear(HostCode::ReleaseUpgradeFailed);
            }
            Err(UnattendedError::Cluster(error)) => {
                tracing::warn!("cannot upgrade the cluster: {error}; trying again later");
            }
            Err(error) => host_problems::set(
                HostCode::ReleaseUpgradeFailed,
                HostProblem { predicate: format!("cannot upgrade the nodes to the binary of its release: {error}"),
                remedy: "publish a mended release, or try again with `coracle upgrade --cluster --binary PATH`".to_owned(), is_urgent: true },
            ),
        }

        tokio::select! {
            Ok(()) = binaries.changed() => {}
            () = tokio::time::sleep(RETRY), if result.is_err() => {}
            else => return,
        }
    }
}
