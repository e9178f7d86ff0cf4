//! What a Node object says about its role and its readiness.

use k8s_openapi::api::core::v1::Node;

/// Only a server or an administrator can set it.
pub const SERVER_LABEL: &str = "node-role.kubernetes.io/control-plane";

pub fn is_server(node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    labels.is_some_and(|labels| labels.contains_key(SERVER_LABEL))
}

/// In Unix seconds.
pub fn reboots_until(node: &Node) -> Option<i64> {
    let annotations = node.metadata.annotations.as_ref()?;
    annotations
        .get(crate::annotations::REBOOTS_UNTIL)?
        .parse()
        .ok()
}

pub fn is_ready(node: &Node) -> bool {
    let conditions = node.status.iter().flat_map(|status| &status.conditions);
    conditions
        .flatten()
        .any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// The Service in `kube-system` that has the address of `--api-address`.
pub const API_SERVICE: &str = "coracle-api";

/// The node's ID, which is the key by which other nodes reach it.
/// - On: Node
/// - Set by: That node
/// - Section: Names that Coracle sets
pub const KEY_ANNOTATION: &str = "coracle.dev/key";
