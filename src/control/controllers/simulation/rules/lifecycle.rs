//! Rules for namespaces, ownership and nodes.

use super::named;
use crate::cluster_state::ClusterState;
use crate::cluster_state::ownership_graph::{Node, OwnerState};
use crate::root_ca;
use coracle_object::volume_matching::refers_to;

pub fn namespaces_have_defaults(state: &ClusterState) -> Vec<String> {
    let names = state.namespaces.iter();
    let names = names.filter_map(|n| n.metadata.name.clone());
    let bare = names.filter(|name| {
        let account = (name.clone(), "default".into());
        let certificate = (name.clone(), root_ca::NAME.into());
        state.service_accounts.get(&account).is_none()
            || state.authorities.get(&certificate).is_none()
    });
    bare.collect()
}

pub fn gates_are_lifted(state: &ClusterState) -> Vec<String> {
    let gated = state.pods.iter().filter(|pod| pod.spec.has_compose_gate);
    gated.map(|pod| named(&pod.metadata)).collect()
}

pub fn orphans(state: &ClusterState) -> Vec<String> {
    let alone = |node: &&Node| {
        let mut owners = node.meta.owners().iter().peekable();
        owners.peek().is_some() && owners.all(|o| state.graph.owner(node, o) == OwnerState::Absent)
    };
    state.graph.iter().filter(alone).map(of_graph).collect()
}

/// Only these may be terminating: a claim used by a pod, a volume with a claim, and a Job's failed pod without a
/// replacement.
pub fn ending(state: &ClusterState) -> Vec<String> {
    let nodes = state.graph.iter();
    let nodes = nodes.filter(|node| node.meta.is_ending());
    // Checked below.
    let others = ["PersistentVolumeClaim", "Pod"];
    let nodes = nodes.filter(|node| !others.contains(&node.resource.kind.as_str()));
    let mut violations: Vec<String> = nodes.map(of_graph).collect();
    let ending = state.namespaces.iter().map(|object| &object.metadata);
    let pods = state.pods.iter();
    let pods = pods.filter(|pod| !super::batch::is_kept(state, pod));
    let ending = ending.chain(pods.map(|object| &object.metadata));
    let ending = ending.filter(|meta| meta.deletion_timestamp.is_some());
    violations.extend(ending.map(named));
    for claim in state.claims.iter() {
        let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
        let name = claim.metadata.name.as_ref();
        let mut pods = state.pods.in_namespace(namespace);
        let is_used = pods.any(|pod| {
            pod.spec.node_name.is_some()
                && pod.spec.volumes.iter().any(|volume| {
                    let its = volume.persistent_volume_claim.as_ref();
                    let brought = format!(
                        "{}-{}",
                        pod.metadata.name.as_deref().unwrap_or_default(),
                        volume.name
                    );
                    its.map(|c| &c.claim_name) == name
                        || (volume.ephemeral.is_some() && Some(&brought) == name)
                })
        });
        if claim.metadata.deletion_timestamp.is_some() && !is_used {
            violations.push(named(&claim.metadata));
        }
    }
    for volume in state.volumes.iter() {
        let reference = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref());
        let is_used = reference.is_some_and(|r| state.claims.iter().any(|c| refers_to(r, c)));
        if volume.metadata.deletion_timestamp.is_some() && !is_used {
            violations.push(named(&volume.metadata));
        }
    }
    violations
}

pub fn tokens(state: &ClusterState) -> Vec<String> {
    let secrets = state.token_secrets.iter();
    let bad = secrets.filter(|secret| {
        let annotations = secret.metadata.annotations.as_ref();
        let account = annotations.and_then(|all| all.get("kubernetes.io/service-account.name"));
        let namespace = secret.metadata.namespace.clone().unwrap_or_default();
        let key = (namespace, account.cloned().unwrap_or_default());
        let data = secret.data.as_ref();
        let filled = data.is_some_and(|data| data.contains_key("token"));
        !filled || state.service_accounts.get(&key).is_none()
    });
    bad.map(|secret| named(&secret.metadata)).collect()
}

/// The aggregated role has exactly the rules of the role it selects.
pub fn aggregated(state: &ClusterState) -> Vec<String> {
    let role = |name: &str| state.cluster_roles.get(&(String::new(), name.into()));
    let Some(sum) = role("sim-a") else {
        return Vec::new();
    };
    let part = role("sim-b").and_then(|role| role.rules.clone());
    let rules = sum.rules.clone().unwrap_or_default();
    if rules == part.unwrap_or_default() {
        return Vec::new();
    }
    vec![format!("{rules:?}")]
}

/// In the simulation only the controllers taint nodes.
pub fn nodes_have_no_eviction_taints(state: &ClusterState) -> Vec<String> {
    let tainted = state.nodes.iter().filter(|node| {
        let mut taints = node.spec.iter().flat_map(|s| s.taints.iter().flatten());
        let cordoned = node.spec.as_ref().and_then(|s| s.unschedulable) == Some(true);
        taints.any(|taint| taint.effect == "NoExecute" || !cordoned)
    });
    tainted.map(|node| named(&node.metadata)).collect()
}

pub fn pods_have_existing_nodes(state: &ClusterState) -> Vec<String> {
    let lost = state.pods.iter().filter(|pod| {
        let node = pod.spec.node_name.clone();
        node.is_some_and(|node| state.nodes.get(&(String::new(), node)).is_none())
    });
    lost.map(|pod| named(&pod.metadata)).collect()
}

fn of_graph(node: &Node) -> String {
    format!(
        "{} {}/{}",
        node.resource.kind, node.meta.namespace, node.meta.name
    )
}
