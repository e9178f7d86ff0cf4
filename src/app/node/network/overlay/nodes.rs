//! The cluster's nodes with their addresses and pod networks, for the overlay.

use crate::network::path_checks::METERED_LABEL;
use crate::network::pod_networks::check_agent_networks;
use crate::network::ranges::ClusterRanges;
use coracle_client::Client;
use coracle_client::cache::ObjectCache;
use coracle_client::informer::{Event, Scope, informer};
use coracle_mesh::PeerId;
use coracle_mesh::identity::write_private;
use coracle_network::overlay::{Range, RemoteNode};
use coracle_records::node::{KEY_ANNOTATION, SERVER_LABEL};
use futures::StreamExt;
use k8s_openapi::api::core::v1;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tokio_util::sync::CancellationToken;

/// The addresses at which other nodes reach the node, separated by commas.
/// - On: Node
/// - Set by: That node
/// - Section: Names that Coracle sets
pub const MESH_ANNOTATION: &str = "coracle.dev/mesh";

/// Other nodes by name.
pub type Places = BTreeMap<String, RemoteNode>;

/// Calls `set_nodes` when the cluster's nodes change.
pub async fn follow(
    set_nodes: impl Fn(Vec<RemoteNode>),
    client: Client,
    (own, cluster): (PeerId, ClusterRanges),
    (file, mut saved): (PathBuf, Places),
    stop: CancellationToken,
) {
    let mut events = informer::<v1::Node>(&client, Scope::default());
    let mut nodes = ObjectCache::default();
    loop {
        let event = tokio::select! {
            event = events.next() => event,
            () = stop.cancelled() => return,
        };
        match event {
            Some(event) => apply_event(&mut nodes, event, own),
            None => return,
        }
        let places = nodes.objects();
        if *places == saved {
            continue;
        }
        saved.clone_from(places);
        set_nodes(routable(places, cluster));
        // Plain data always serializes.
        let (file, text) = (file.clone(), serde_json::to_vec(&saved).unwrap_or_default());
        let written = tokio::task::spawn_blocking(move || write_private(&file, &text)).await;
        if let Ok(Err(error)) = written {
            tracing::warn!(
                "cannot save the list of nodes; after a restart, pods of other nodes stay unreachable until a server answers: {error}"
            );
        }
    }
}

/// Leaves out agents with networks that they may not have. Admission does not check stored Nodes again.
pub fn routable(places: &Places, cluster: ClusterRanges) -> Vec<RemoteNode> {
    let is_allowed = |node: &&RemoteNode| {
        let texts: Vec<String> = node.ranges.iter().map(Range::to_string).collect();
        let networks = texts.iter().map(String::as_str).collect();
        match check_agent_networks(cluster, &networks) {
            Err(why) if !node.is_server => {
                tracing::warn!(
                    "pods of node {0} are unreachable: {why}; run `coracle node remove {0}`, reset it, and let it join without --pod-cidr",
                    node.name
                );
                false
            }
            _ => true,
        }
    };
    places.values().filter(is_allowed).cloned().collect()
}

fn apply_event(nodes: &mut ObjectCache<String, RemoteNode>, event: Event<v1::Node>, own: PeerId) {
    let name = |node: &v1::Node| node.metadata.name.clone().unwrap_or_default();
    let other = |node| place(node).filter(|place| place.peer != own);
    nodes.apply(event, name, other);
}

/// `None`: the node is not on the mesh or has no pod network.
pub fn place(node: v1::Node) -> Option<RemoteNode> {
    let annotations = node.metadata.annotations.unwrap_or_default();
    let peer = u64::from_str_radix(annotations.get(KEY_ANNOTATION)?, 16).ok()?;
    let spec = node.spec?;
    let ranges = spec
        .pod_cidrs
        .or(spec.pod_cidr.map(|network| vec![network]))?;
    let announced = annotations.get(MESH_ANNOTATION);
    let noted = announced.into_iter().flat_map(|all| all.split(','));
    let addresses: Vec<SocketAddr> = noted.filter_map(|address| address.parse().ok()).collect();

    let labels = node.metadata.labels.unwrap_or_default();
    let is_server = labels.contains_key(SERVER_LABEL);
    Some(RemoteNode {
        is_server,
        is_metered: !is_server && labels.contains_key(METERED_LABEL),
        name: node.metadata.name?,
        peer: PeerId(peer),
        ranges: ranges
            .iter()
            .filter_map(|text| Range::parse(text))
            .collect(),
        addresses,
    })
}

/// The saved nodes. If the file is damaged, the nodes are only known later.
pub fn read(file: &Path) -> Places {
    let text = std::fs::read(file).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn node(name: &str, key: &str, cidr: &str) -> v1::Node {
        let annotations = json!({
            "coracle.dev/key": key,
            "coracle.dev/mesh": "192.0.2.1:7443,[2001:db8::1]:7443,nonsense",
        });
        let object = json!({
            "metadata": {"name": name, "annotations": annotations},
            "spec": {"podCIDR": cidr, "podCIDRs": [cidr]},
        });
        serde_json::from_value(object).unwrap()
    }

    #[test]
    fn nodes_become_places_and_go() {
        let mut nodes = ObjectCache::default();
        let all = vec![
            node("own", "0000000000000001", "10.42.0.0/24"),
            node("b", "00000000000000ff", "10.42.1.0/24"),
            node("foreign", "no key", "10.42.2.0/24"),
        ];
        apply_event(&mut nodes, Event::Restarted(all), PeerId(1));
        let places = nodes.objects();
        assert_eq!(places.keys().collect::<Vec<_>>(), ["b"]);
        assert_eq!(places["b"].peer, PeerId(255));
        assert_eq!(places["b"].addresses.len(), 2);
        let text = serde_json::to_string(places).unwrap();
        assert_eq!(serde_json::from_str::<Places>(&text).unwrap(), *places);
        let deleted = node("b", "00000000000000ff", "10.42.1.0/24");
        apply_event(&mut nodes, Event::Deleted(deleted), PeerId(1));
        assert!(nodes.objects().is_empty());
    }

    #[test]
    fn only_servers_are_routed_outside_the_clusters_network() {
        let node = |name: &str, network: &str, label: &str| {
            let metadata = serde_json::json!({"name": name, "labels": {label: "true"}, "annotations": {KEY_ANNOTATION: "0a"}});
            let node = serde_json::json!({"metadata": metadata, "spec": {"podCIDR": network}});
            let node = place(serde_json::from_value(node).unwrap());
            (name.to_owned(), node.unwrap())
        };
        let places = Places::from([
            node("agent", "10.42.1.0/24", "other"),
            node("greedy", "192.168.1.128/25", "other"),
            node("server", "10.50.0.0/24", SERVER_LABEL),
        ]);
        let ranges = ClusterRanges {
            pods: "10.42.0.0/16".parse().unwrap(),
            services: "10.43.0.0/16".parse().unwrap(),
        };
        let routed = routable(&places, ranges);
        let names: Vec<&str> = routed.iter().map(|node| node.name.as_str()).collect();
        assert_eq!(names, ["agent", "server"]);
    }
}
