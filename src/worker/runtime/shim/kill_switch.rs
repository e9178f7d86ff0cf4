//! Takes the pod's link down when the container whose network other pods use has ended.
//!
//! That may be a VPN client, and nothing may leave beside its tunnel, also while no node process runs.

use super::sys;
use crate::protocol::{NETWORK_CUT_FILE, network_shared_file};
use coracle_host::if_found;
use std::path::Path;

/// The name that the node gives the pod's end of its link.
const LINK: &str = "eth0";

/// `directory` is the pod's run directory.
pub fn container_exited(directory: &Path, container: &str) {
    // First, so that no node process finds the link down without the reason.
    let marked = std::fs::rename(
        directory.join(network_shared_file(container)),
        directory.join(NETWORK_CUT_FILE),
    );
    if matches!(if_found(marked), Ok(None)) {
        return;
    }

    // The node would restore a deleted link, but it does not watch the state of this end.
    if let Err(error) = sys::set_link_down(LINK) {
        tracing::warn!(%error, "the link of a shared network is not taken down");
    }
}
