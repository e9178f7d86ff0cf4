//! The room that nodes have for more copies, by their objects. A node checks its real free space when it gets a copy.

use crate::cluster_state::ClusterState;
use coracle_object::storage::bytes_of;
use k8s_openapi::api::core::v1::Node;

/// The node's allocatable storage without the copies that it has. `None`: it has not reported any storage.
pub fn room(state: &ClusterState, node: &Node) -> Option<u64> {
    let allocatable = node.status.as_ref()?.allocatable.as_ref()?;
    let allocatable = u64::try_from(bytes_of(allocatable.get("ephemeral-storage")?)).ok()?;
    let volumes = state.volumes.iter().map(AsRef::as_ref);
    let placed = coracle_replication::placed_bytes(volumes, node.metadata.name.as_ref()?);
    Some(allocatable.saturating_sub(placed))
}
