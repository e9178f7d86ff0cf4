//! Decides what this node may do towards the outside, and reports a rehearsal.

use coracle_mesh::Mesh;
use coracle_mesh::generation::Generation;
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use coracle_records::generation::{CONFIRM_COMMAND, ServingMode};
use tokio::sync::watch;

/// The mode that follows from the generation. A confirmation restarts the node.
pub fn at_start(own: &Generation) -> ServingMode {
    if !own.is_unconfirmed() {
        return ServingMode::Full;
    }

    let problem = HostProblem {
        predicate: "runs a restored cluster as a rehearsal: it takes no old boards, announces no addresses, makes no scheduled backups, and sends no alerts or reports to a hub".to_owned(),
        remedy: format!(
            "only if it replaces the original cluster, run `sudo {CONFIRM_COMMAND}`; the original's servers then give up their stores"
        ),
        is_urgent: false,
    };
    host_problems::set(HostCode::RestoreUnconfirmed, problem);
    ServingMode::Rehearsal
}

/// Publishes [`ServingMode::Removed`] while the cluster refuses this node, and otherwise the mode of the start.
pub async fn publish(mesh: Mesh, mode: watch::Sender<ServingMode>) {
    let as_member = *mode.borrow();
    let mut refused = mesh.refused_as_removed();
    loop {
        let now = if *refused.borrow_and_update() {
            ServingMode::Removed
        } else {
            as_member
        };
        mode.send_if_modified(|mode| std::mem::replace(mode, now) != now);

        if refused.changed().await.is_err() {
            return;
        }
    }
}
