//! The eviction rate of a zone, which depends on how many of its nodes are unhealthy.
//! <https://kubernetes.io/docs/concepts/architecture/nodes/#rate-limits-on-eviction>

use super::readiness;
use crate::cluster_state::ClusterState;
use coracle_object::topology::{REGION, ZONE};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;

/// A zone is unhealthy from this percentage of unhealthy nodes (upstream's `--unhealthy-zone-threshold`).
const UNHEALTHY_PERCENT: usize = 55;
/// A zone with fewer unhealthy nodes than this counts as healthy.
const UNHEALTHY_MIN: usize = 3;
/// A zone with more nodes is large (upstream's `--large-cluster-size-threshold`).
const LARGE_ZONE: usize = 50;
/// Time between two nodes (upstream's `--node-eviction-rate`, 0.1 per second).
const EVICTION_INTERVAL: SignedDuration = SignedDuration::from_secs(10);
/// The same in a large unhealthy zone (upstream's `--secondary-node-eviction-rate`, 0.01 per second).
const SLOW_EVICTION_INTERVAL: SignedDuration = SignedDuration::from_secs(100);

/// Whether pods of another node in the zone may be evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvictionRate {
    /// No node is ready: remove all taints that evict.
    Disabled,
    /// No new evictions.
    Paused,
    /// One node per interval.
    Every(SignedDuration),
}

/// Region and zone labels of the node.
pub fn zone(node: &Node) -> (&str, &str) {
    let label = |name: &str| {
        let labels = node.metadata.labels.as_ref();
        labels
            .and_then(|labels| labels.get(name))
            .map_or("", String::as_str)
    };
    (label(REGION), label(ZONE))
}

pub fn eviction_rate(state: &ClusterState, node: &Node) -> EvictionRate {
    let count = |in_zone: bool, well: bool| {
        let fits = |one: &&std::sync::Arc<Node>| {
            (!in_zone || zone(one) == zone(node)) && (readiness(one) == "True") == well
        };
        state.nodes.iter().filter(fits).count()
    };
    if count(false, true) == 0 {
        return EvictionRate::Disabled;
    }
    let (ready, lost) = (count(true, true), count(true, false));
    // If a whole zone is lost but others are healthy, its pods are evicted at the normal rate.
    if ready > 0 && lost >= UNHEALTHY_MIN && lost * 100 >= (ready + lost) * UNHEALTHY_PERCENT {
        return if ready + lost > LARGE_ZONE {
            EvictionRate::Every(SLOW_EVICTION_INTERVAL)
        } else {
            EvictionRate::Paused
        };
    }
    EvictionRate::Every(EVICTION_INTERVAL)
}

/// When the last node of the zone got an eviction taint. The rate limit is based on this, not on memory.
pub fn last_eviction(state: &ClusterState, node: &Node) -> Option<Timestamp> {
    let nodes = state.nodes.iter().filter(|other| zone(other) == zone(node));
    let taints = nodes.flat_map(|other| {
        other
            .spec
            .iter()
            .flat_map(|spec| spec.taints.iter().flatten())
    });
    taints
        .filter(|taint| super::taints::is_eviction_taint(taint))
        .filter_map(|taint| taint.time_added.as_ref().map(|time| time.0))
        .max()
}
