//! Upgrades the nodes to the binaries of the good release. That may wait for a node for days, so it runs beside the follower.

use crate::follow::report;
use coracle_containment::host_problems;
use coracle_upgrade::cluster::{RETRY, UnattendedError, Upgrader};
use std::path::PathBuf;
use tokio::sync::watch;

const FAILED: &str = "ReleaseUpgradeFailed";

/// Runs as long as the sender of `binaries` exists.
pub async fn upgrade_nodes(upgrader: &Upgrader, mut binaries: watch::Receiver<Vec<PathBuf>>) {
    loop {
        let paths = binaries.borrow_and_update().clone();
        let result = upgrader.upgrade_to(&paths).await;
        match &result {
            Ok(()) | Err(UnattendedError::NodesWait) => host_problems::clear(FAILED),
            Err(UnattendedError::Cluster(error)) => {
                tracing::warn!("cannot upgrade the cluster: {error}; trying again later");
            }
            Err(error) => report(
                FAILED,
                format!("cannot upgrade the nodes to the binary of its release: {error}"),
                "publish a mended release, or try again with `coracle upgrade --cluster --binary PATH`",
            ),
        }

        tokio::select! {
            Ok(()) = binaries.changed() => {}
            () = tokio::time::sleep(RETRY), if result.is_err() => {}
            else => return,
        }
    }
}
