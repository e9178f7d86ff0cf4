//! Assigns each node a pod network out of the cluster's range, recorded in one ConfigMap.
//!
//! A node keeps its network while it is a member. Networks of deleted nodes are reused only when no other is free, so
//! that stale addresses do not reach new pods.

use super::ranges::ClusterRanges;
use coracle_client::{Client, ListParams};
use coracle_network::{ClusterCidr, PodCidr};
use coracle_records::generation;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "coracle-pod-ranges";
/// The key of the cluster's own network, as set by its first node.
const CLUSTER: &str = "cluster";
/// The key of the cluster's IPv6 network, if it has one.
const CLUSTER6: &str = "cluster6";
/// Prefix length of a node's network: 254 addresses, of which a board's pods need at most 110.
const NODE_PREFIX: u8 = 24;
/// Shortest prefix of a network that an agent chooses: 4,096 addresses.
const AGENT_PREFIX_MIN: u8 = 20;
/// After this many generations, a restored cluster assigns from the same part of its range again.
const GENERATION_BLOCKS: usize = 8;
/// Attempts to record a network despite concurrent changes.
const ATTEMPTS_MAX: usize = 8;
/// Attempts of a starting node, and the delay between them. One request alone takes up to five seconds without a
/// leader.
const START_ATTEMPTS_MAX: usize = 40;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Pod networks: this node's own and the cluster's, which contains all nodes' networks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PodNetworks {
    pub node: PodCidr,
    pub cluster: ClusterCidr,
}

#[derive(Debug, thiserror::Error)]
pub enum RangeError {
    #[error(
        "all {0} pod networks of {1} are in use; remove nodes that are gone (`coracle node remove`), or create the cluster with a larger --cluster-cidr"
    )]
    Full(usize, PodCidr),
    #[error("cannot record this node's pod network: {0}")]
    Client(#[from] coracle_client::ClientError),
    #[error(
        "cannot record this node's pod network: other nodes are changing the records; try again"
    )]
    Contended,
}

/// Says why an agent may not have this pod network. Every node routes it to the agent, so it must be a small part of
/// the cluster's network.
pub fn check_agent_network(ranges: ClusterRanges, own: PodCidr) -> Result<(), String> {
    let (cluster, services) = (ranges.pods.v4, ranges.services);
    let prefix_min = (cluster.prefix + 1).clamp(AGENT_PREFIX_MIN, NODE_PREFIX);
    if !cluster.range().contains(&own.range()) {
        Err(format!(
            "{own} is not inside the cluster's pod network {cluster}"
        ))
    } else if own.prefix < prefix_min {
        Err(format!(
            "{own} is larger than an agent's pod network may be (/{prefix_min})"
        ))
    } else if services.contains(own.network) {
        Err(format!("{own} is inside the Services' network {services}"))
    } else {
        Ok(())
    }
}

/// Like [`check_agent_network`] for all networks of a Node: one of IPv4, and at most the IPv6 network that belongs to
/// it.
pub fn check_agent_networks(
    ranges: ClusterRanges,
    networks: &BTreeSet<&str>,
) -> Result<(), String> {
    let cluster = ranges.pods;
    let Some(own) = networks
        .iter()
        .find_map(|text| text.parse::<PodCidr>().ok())
    else {
        return Err(format!("an agent needs a pod network inside {cluster}"));
    };
    check_agent_network(ranges, own)?;
    let second = cluster.v6.map(|v6| v6.range_for(own).to_string());
    let is_allowed = |text: &str| text == own.to_string() || Some(text) == second.as_deref();
    match networks.iter().find(|text| !is_allowed(text)) {
        Some(other) => Err(format!(
            "{other:?} does not belong to the agent's pod network {own}"
        )),
        None => Ok(()),
    }
}

/// Calls [`assign`] until it succeeds: a starting cluster may need some time, for example while a witness transfers
/// missing entries to a server.
pub async fn assign_with_retries(
    client: &Client,
    cluster: ClusterCidr,
    node: &str,
    own: Option<PodCidr>,
) -> Result<PodNetworks, RangeError> {
    for _ in 1..START_ATTEMPTS_MAX {
        match assign(client, cluster, node, own).await {
            Err(error @ (RangeError::Client(_) | RangeError::Contended)) => {
                tracing::warn!("waiting for a pod network: {error}");
                tokio::time::sleep(RETRY_DELAY).await;
            }
            answer => return answer,
        }
    }
    assign(client, cluster, node, own).await
}

/// The network of this node's pods: its `own` setting, the recorded one, or a free one. `cluster` is used if no cluster
/// network is recorded yet.
pub async fn assign(
    client: &Client,
    cluster: ClusterCidr,
    node: &str,
    own: Option<PodCidr>,
) -> Result<PodNetworks, RangeError> {
    for _ in 0..ATTEMPTS_MAX {
        let stored = match client.get::<ConfigMap>(Some(NAMESPACE), NAME).await {
            Ok(stored) => Some(stored),
            Err(error) if error.is_not_found() => None,
            Err(error) => return Err(error.into()),
        };
        let mut assigned = stored
            .as_ref()
            .and_then(|map| map.data.clone())
            .unwrap_or_default();
        // The recorded cluster network wins: a server later started with another setting must not assign from that one.
        let founded = assigned.remove(CLUSTER).and_then(|text| read(&text));
        let founded6 = assigned.remove(CLUSTER6).and_then(|text| text.parse().ok());
        let cluster = founded.map_or(cluster, |v4| ClusterCidr { v4, v6: founded6 });
        let (range, given) = if let Some(own) = own {
            (own, founded.is_none().then_some(assigned))
        } else {
            let (nodes, _) = client.list::<Node>(None, &ListParams::default()).await?;
            let alive: Nodes = nodes.into_iter().filter_map(in_use).collect();
            let generation = generation_number(client).await?;
            choose(&assigned, &alive, cluster.v4, node, generation)?
        };
        let ranges = PodNetworks {
            node: range,
            cluster,
        };
        let Some(mut given) = given else {
            return Ok(ranges);
        };
        given.insert(CLUSTER.to_owned(), write(cluster.v4));
        if let Some(v6) = cluster.v6 {
            given.insert(CLUSTER6.to_owned(), v6.to_string());
        }
        let version = stored
            .as_ref()
            .and_then(|map| map.metadata.resource_version.clone());
        let map = ConfigMap {
            metadata: ObjectMeta {
                name: Some(NAME.to_owned()),
                namespace: Some(NAMESPACE.to_owned()),
                resource_version: version,
                ..ObjectMeta::default()
            },
            data: Some(given),
            ..ConfigMap::default()
        };
        let result = match stored {
            Some(_) => client.replace(Some(NAMESPACE), NAME, &map).await,
            None => client.create(Some(NAMESPACE), &map).await,
        };
        match result {
            Ok(_) => return Ok(ranges),
            Err(error) if error.is_conflict() || error.is_not_found() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(RangeError::Contended)
}

/// Zero in a cluster that was never restored.
async fn generation_number(client: &Client) -> Result<usize, RangeError> {
    let record: ConfigMap = match client
        .get(Some(generation::NAMESPACE), generation::NAME)
        .await
    {
        Err(error) if error.is_not_found() => return Ok(0),
        record => record?,
    };
    let number = record.data.unwrap_or_default().remove(generation::NUMBER);
    Ok(number.and_then(|number| number.parse().ok()).unwrap_or(1))
}

/// Networks by node name. `10.42.0.0/24` is stored as `10.42.0.0-24`, because ConfigMap keys cannot contain a slash.
type AssignedNetworks = BTreeMap<String, String>;

/// The existing nodes and their networks.
type Nodes = BTreeMap<String, Option<PodCidr>>;

fn in_use(node: Node) -> Option<(String, Option<PodCidr>)> {
    let cidr = node.spec.and_then(|spec| spec.pod_cidr);
    Some((node.metadata.name?, cidr.and_then(|cidr| cidr.parse().ok())))
}

/// Chooses a node's network, and returns the record to store if it is new.
fn choose(
    assigned: &AssignedNetworks,
    alive: &Nodes,
    cluster: PodCidr,
    node: &str,
    generation: usize,
) -> Result<(PodCidr, Option<AssignedNetworks>), RangeError> {
    let own = assigned.iter().find(|(_, holder)| *holder == node);
    if let Some(range) = own.and_then(|(key, _)| read(key)) {
        return Ok((range, None));
    }

    // Nodes that joined after a restored snapshot may return with the networks that it lists as the next free ones.
    let mut all: Vec<PodCidr> = parts(cluster).collect();
    let first = all.len() * (generation % GENERATION_BLOCKS) / GENERATION_BLOCKS;
    all.rotate_left(first);

    // Nodes with their own `--pod-cidr` are not recorded.
    let others: Vec<PodCidr> = alive
        .iter()
        .filter(|(name, _)| *name != node)
        .filter_map(|(_, cidr)| *cidr)
        .collect();
    let meets = |range: &PodCidr| {
        let both = |a: &PodCidr, b: &PodCidr| a.contains(b.network) || b.contains(a.network);
        others.iter().any(|other| both(range, other))
    };
    let free = all
        .iter()
        .find(|range| !assigned.contains_key(&write(**range)) && !meets(range));
    let left = || {
        let holder = |range: &PodCidr| assigned.get(&write(*range));
        all.iter().find(|range| {
            holder(range).is_some_and(|holder| !alive.contains_key(holder)) && !meets(range)
        })
    };
    let range = *free
        .or_else(left)
        .ok_or(RangeError::Full(all.len(), cluster))?;
    let mut given = assigned.clone();
    given.insert(write(range), node.to_owned());
    Ok((range, Some(given)))
}

/// The node networks in a cluster network. One not larger than a node's belongs to a single node.
fn parts(cluster: PodCidr) -> impl Iterator<Item = PodCidr> {
    let prefix = cluster.prefix.max(NODE_PREFIX);
    let first = u32::from(cluster.network);
    (0..1_u32 << (prefix - cluster.prefix)).map(move |number| PodCidr {
        network: Ipv4Addr::from(first + (number << (32 - prefix))),
        prefix,
    })
}

fn write(range: PodCidr) -> String {
    format!("{}-{}", range.network, range.prefix)
}

fn read(key: &str) -> Option<PodCidr> {
    key.replace('-', "/").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use coracle_client::{ClientError, Transport};
    use futures::future::BoxFuture;
    use http::{Method, Request, Response};
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// An empty cluster in which other nodes are first for 49 writes.
    #[derive(Default)]
    struct Crowded {
        writes: AtomicUsize,
    }

    impl Transport for Crowded {
        fn call(
            &self,
            request: Request<Body>,
        ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
            let (code, body) = match (request.method(), request.uri().path()) {
                (&Method::GET, "/api/v1/nodes") => (200, r#"{"metadata": {}, "items": []}"#),
                (&Method::GET, _) => (404, "{}"),
                _ if self.writes.fetch_add(1, Ordering::Relaxed) < 49 => (409, "{}"),
                _ => (201, "{}"),
            };
            let response = Response::builder().status(code).body(Body::from(body));
            Box::pin(std::future::ready(Ok(response.unwrap())))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_of_fifty_nodes_gets_its_network() {
        let client = Client::new(Crowded::default());
        let cluster = ClusterCidr {
            v4: cidr("10.42.0.0/16"),
            v6: None,
        };
        let assigned = assign_with_retries(&client, cluster, "last", None).await;
        assert_eq!(assigned.unwrap().node, cidr("10.42.0.0/24"));
    }

    fn cidr(text: &str) -> PodCidr {
        text.parse().unwrap()
    }

    /// Assigns a network to each of these nodes in turn, while the `alive` ones exist.
    fn given(cluster: &str, nodes: &[&str], alive: &[&str]) -> Vec<Result<String, ()>> {
        let alive = alive
            .iter()
            .map(|name| ((*name).to_owned(), None))
            .collect();
        let mut assigned = AssignedNetworks::new();
        let mut give = |node: &&str| match choose(&assigned, &alive, cidr(cluster), node, 0) {
            Ok((range, updated)) => {
                assigned = updated.unwrap_or_else(|| assigned.clone());
                Ok(range.to_string())
            }
            Err(_) => Err(()),
        };
        nodes.iter().map(&mut give).collect()
    }

    #[test]
    fn each_node_has_a_network_of_its_own_and_keeps_it() {
        let ok = |text: &str| Ok(text.to_owned());
        let all = given("10.42.0.0/16", &["a", "b", "a", "c"], &["a", "b", "c"]);
        let want = [
            "10.42.0.0/24",
            "10.42.1.0/24",
            "10.42.0.0/24",
            "10.42.2.0/24",
        ]
        .map(ok);
        assert_eq!(all, want);
    }

    #[test]
    fn networks_of_nodes_that_are_gone_are_given_away_last() {
        let ok = |text: &str| Ok(text.to_owned());
        let all = given("10.0.0.0/23", &["a", "b", "c", "d"], &["a"]);
        assert_eq!(
            all,
            [
                ok("10.0.0.0/24"),
                ok("10.0.1.0/24"),
                ok("10.0.1.0/24"),
                ok("10.0.1.0/24")
            ]
        );
        let all = given("10.0.0.0/23", &["a", "b", "c"], &["a", "b"]);
        assert_eq!(all[2], Err(()));
    }

    #[test]
    fn networks_that_nodes_chose_themselves_are_not_given_away() {
        let alive = Nodes::from([
            ("a".to_owned(), Some(cidr("10.42.0.0/24"))),
            ("b".to_owned(), Some(cidr("10.42.1.128/25"))),
        ]);
        let chosen = choose(
            &AssignedNetworks::new(),
            &alive,
            cidr("10.42.0.0/16"),
            "c",
            0,
        )
        .unwrap();
        assert_eq!(chosen.0, cidr("10.42.2.0/24"));
        let chosen = choose(
            &AssignedNetworks::new(),
            &alive,
            cidr("10.42.0.0/16"),
            "a",
            0,
        )
        .unwrap();
        assert_eq!(chosen.0, cidr("10.42.0.0/24"));
    }

    #[test]
    fn a_restored_cluster_leaves_room_for_nodes_that_its_snapshot_lacks() {
        let chosen = choose(
            &AssignedNetworks::new(),
            &Nodes::new(),
            cidr("10.42.0.0/16"),
            "a",
            1,
        );
        assert_eq!(chosen.unwrap().0, cidr("10.42.32.0/24"));
    }

    #[test]
    fn a_narrow_range_is_one_nodes() {
        assert_eq!(
            given("10.0.0.0/28", &["a", "b"], &["a"]),
            [Ok("10.0.0.0/28".to_owned()), Err(())]
        );
    }

    #[test]
    fn agents_get_a_small_part_of_the_clusters_network() {
        for (cluster, networks, is_allowed) in [
            ("10.42.0.0/16", "10.42.7.0/24", true),
            ("10.42.0.0/16", "10.42.16.0/20", true),
            ("10.42.0.0/24", "10.42.0.0/24", true),
            (
                "10.42.0.0/16,fd42::/48",
                "10.42.7.0/24 fd42::a2a:700/120",
                true,
            ),
            ("10.42.0.0/16", "192.168.1.128/25", false),
            ("10.42.0.0/16", "10.42.0.0/16", false),
            ("10.42.0.0/16", "10.42.128.0/17", false),
            ("10.42.0.0/22", "10.42.0.0/22", false),
            ("10.0.0.0/8", "10.43.0.0/24", false),
            ("10.42.0.0/16", "10.42.7.0/24 10.42.8.0/24", false),
            ("10.42.0.0/16", "10.42.7.0/+24", false),
            ("10.42.0.0/16", "10.42.7.0/24 ::ffff:192.168.1.0/120", false),
            ("10.42.0.0/16", "10.42.7.0/24 fd42::a2a:700/120", false),
            ("10.42.0.0/16,fd42::/48", "10.42.7.0/24 fd42::/48", false),
            ("10.42.0.0/16,fd42::/48", "fd42::a2a:700/120", false),
        ] {
            let ranges = ClusterRanges {
                pods: cluster.parse().unwrap(),
                services: cidr("10.43.0.0/16"),
            };
            let checked = check_agent_networks(ranges, &networks.split(' ').collect());
            assert_eq!(checked.is_ok(), is_allowed, "{networks} in {cluster}");
        }
    }
}
