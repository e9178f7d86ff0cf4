//! Topology spread constraints, as filters and scores.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/>

use super::cluster::{Cluster, TrackedPod};
use super::filters::{Rejection, matches_node_affinity};
use super::pod_and_node_info::{NodeInfo, PodInfo};
use super::pod_constraints::SpreadConstraint;
use super::pod_counts::PodCounts;
use super::scores::SCORE_MAX;
use super::taints;
use super::topology::{Topology, UNLABELLED};
use coracle_object::topology::HOSTNAME;
use std::collections::BTreeSet;

/// The minimum if there are no domains: upstream's `MaxInt32`, so that nothing is forbidden.
const NO_DOMAIN: i64 = i32::MAX as i64;

/// Whether the constraint's policies may exclude nodes that have its label.
fn may_exclude_nodes(spread: &SpreadConstraint, pod: &PodInfo) -> bool {
    let selects_nodes = pod.node_affinity.is_some() || !pod.node_selector.is_empty();
    spread.honors_affinity && selects_nodes || spread.honors_taints
}

fn includes(spread: &SpreadConstraint, pod: &PodInfo, node: &NodeInfo) -> bool {
    (!spread.honors_affinity || matches_node_affinity(pod, node))
        && (!spread.honors_taints || taints::untolerated(pod, node).is_none())
}

/// A constraint with its counter.
type Counted<'a> = (&'a SpreadConstraint, usize, &'a PodCounts, &'a Topology);

fn counted<'a>(cluster: &'a Cluster, tracked: &'a TrackedPod, is_hard: bool) -> Vec<Counted<'a>> {
    let constraints = tracked.pod.rules.spread.iter();
    constraints
        .zip(&tracked.counters.spread)
        .filter(|(spread, _)| spread.is_hard == is_hard)
        .filter_map(|(spread, counter)| {
            let (tally, topology) = cluster.counts.counted(*counter)?;
            Some((spread, *counter, tally, topology))
        })
        .collect()
}

/// The number of pods in each domain, for one constraint of one pod.
#[derive(Debug)]
enum DomainCounts<'a> {
    /// All pods count.
    All(&'a PodCounts),
    /// Only pods on eligible nodes count. `None`: the domain has no eligible node.
    Some(Vec<Option<i64>>),
}

impl DomainCounts<'_> {
    fn within(&self, domain: usize) -> i64 {
        match self {
            DomainCounts::All(tally) => i64::from(tally.in_domain(domain)),
            DomainCounts::Some(list) => list.get(domain).copied().flatten().unwrap_or(0),
        }
    }
}

/// Counts pods per domain for each constraint, on eligible nodes: those that the constraint's policies include, and
/// with `all_keys` only those with the labels of all constraints.
fn domains<'a>(
    cluster: &'a Cluster,
    pod: &PodInfo,
    constraints: &[Counted<'a>],
    all_keys: bool,
) -> Vec<DomainCounts<'a>> {
    let nodes = cluster.ordered().len();
    let partial =
        all_keys && constraints.len() > 1 && constraints.iter().any(|(_, _, _, t)| t.nodes < nodes);
    let choosy = constraints
        .iter()
        .any(|(spread, ..)| may_exclude_nodes(spread, pod));
    if !partial && !choosy {
        let all = constraints.iter();
        return all
            .map(|(_, _, tally, _)| DomainCounts::All(tally))
            .collect();
    }
    let mut lists: Vec<Vec<Option<i64>>> = constraints
        .iter()
        .map(|(_, _, _, topology)| vec![None; topology.domains_len()])
        .collect();
    for (number, _, info) in cluster.nodes() {
        let mut keys = constraints.iter();
        if all_keys && keys.any(|(_, _, _, topology)| topology.domain_of(number) == UNLABELLED) {
            continue;
        }
        for ((spread, _, tally, topology), list) in constraints.iter().zip(&mut lists) {
            if let Some(count) = list.get_mut(topology.domain_of(number))
                && includes(spread, pod, info)
            {
                *count = Some(count.unwrap_or(0) + i64::from(tally.on_node(number)));
            }
        }
    }
    lists.into_iter().map(DomainCounts::Some).collect()
}

/// A `DoNotSchedule` constraint.
#[derive(Debug)]
pub struct SpreadLimit<'a> {
    topology: &'a Topology,
    domains: DomainCounts<'a>,
    /// The lowest number of pods in any domain.
    min_count: i64,
    /// 1 if the constraint selects the pod itself.
    own_count: i64,
    max_skew: i64,
}

impl SpreadLimit<'_> {
    pub fn check(&self, node: usize) -> Result<(), Rejection> {
        let domain = self.topology.domain_of(node);
        if domain == UNLABELLED {
            return Err(Rejection::SpreadLabel);
        }
        let skew = self.domains.within(domain) + self.own_count - self.min_count;
        if skew > self.max_skew {
            return Err(Rejection::Spread);
        }
        Ok(())
    }
}

/// The `DoNotSchedule` constraints of this pod.
pub fn limits<'a>(cluster: &'a Cluster, tracked: &'a TrackedPod) -> Vec<SpreadLimit<'a>> {
    let constraints = counted(cluster, tracked, true);
    if constraints.is_empty() {
        return Vec::new();
    }
    let all = domains(cluster, &tracked.pod, &constraints, true);
    let pairs = constraints.into_iter().zip(all);
    pairs
        .map(|((spread, counter, _, topology), domains)| {
            let there: Vec<i64> = match &domains {
                DomainCounts::All(tally) => (0..topology.domains_len())
                    .filter(|domain| topology.has_nodes(*domain))
                    .map(|domain| i64::from(tally.in_domain(domain)))
                    .collect(),
                DomainCounts::Some(list) => list.iter().flatten().copied().collect(),
            };
            let few = i64::try_from(there.len()).unwrap_or(i64::MAX) < spread.min_domains;
            let least = there.into_iter().min().unwrap_or(NO_DOMAIN);
            let own = cluster.counts.counts_itself(&tracked.counters, counter);
            SpreadLimit {
                topology,
                domains,
                min_count: if few { 0 } else { least },
                own_count: i64::from(own),
                max_skew: spread.max_skew,
            }
        })
        .collect()
}

/// Scores from 0 to 100 for how evenly pods would be spread. `None`: the pod has no `ScheduleAnyway` constraint.
pub fn scores(cluster: &Cluster, tracked: &TrackedPod, nodes: &[usize]) -> Option<Vec<i64>> {
    let constraints = counted(cluster, tracked, false);
    if constraints.is_empty() {
        return None;
    }
    let all_keys = !tracked.pod.rules.is_spread_by_default;
    let is_ignored = |node: usize| {
        let mut keys = constraints.iter();
        all_keys && keys.any(|(_, _, _, topology)| topology.domain_of(node) == UNLABELLED)
    };
    let eligible: Vec<usize> = nodes.iter().copied().filter(|n| !is_ignored(*n)).collect();
    let counts = domains(cluster, &tracked.pod, &constraints, all_keys);
    // With more domains, each pod counts more (upstream's `topologyNormalizingWeight`).
    let weights: Vec<f64> = constraints
        .iter()
        .map(|(spread, _, _, topology)| {
            let size = if spread.term.topology_key == HOSTNAME {
                eligible.len()
            } else {
                let domains = eligible.iter().map(|node| topology.domain_of(*node));
                domains
                    .filter(|domain| *domain != UNLABELLED)
                    .collect::<BTreeSet<_>>()
                    .len()
            };
            (size as f64 + 2.0).ln()
        })
        .collect();
    let raw = |node: usize| -> i64 {
        let mut sum = 0.0;
        for (((spread, _, tally, topology), domains), weight) in
            constraints.iter().zip(&counts).zip(&weights)
        {
            let domain = topology.domain_of(node);
            if domain == UNLABELLED {
                continue;
            }
            let pods = if spread.term.topology_key == HOSTNAME {
                i64::from(tally.on_node(node))
            } else {
                domains.within(domain)
            };
            sum += pods as f64 * weight + (spread.max_skew - 1) as f64;
        }
        sum.round() as i64
    };
    let found: Vec<Option<i64>> = nodes
        .iter()
        .map(|node| (!is_ignored(*node)).then(|| raw(*node)))
        .collect();
    let most = found.iter().flatten().copied().max().unwrap_or(0);
    let least = found.iter().flatten().copied().min().unwrap_or(0);
    let normal = |score: Option<i64>| match score {
        None => 0,
        Some(_) if most == 0 => SCORE_MAX,
        Some(score) => SCORE_MAX * (most + least - score) / most,
    };
    Some(found.into_iter().map(normal).collect())
}

#[cfg(test)]
mod tests;
