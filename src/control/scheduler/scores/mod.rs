//! Scores the feasible nodes for a pod.
//! <https://kubernetes.io/docs/reference/scheduling/config/#scheduling-plugins>
//!
//! Each function returns 0 to 100 per node, and upstream's default weights combine them. A function that does not apply
//! to the pod returns `None`, which saves work.

use super::cluster::{Cluster, NodeState, TrackedPod};
use super::pod_and_node_info::NodeInfo;
use super::spread;
use super::taints;
use super::topology_counts::TermKind;
use coracle_object::node_selector;

/// The highest score of one function.
pub const SCORE_MAX: i64 = 100;

/// Upstream's default plugin weights. All others are 1.
const WEIGHT_TAINTS: i64 = 3;
const WEIGHT_NODE_AFFINITY: i64 = 2;
const WEIGHT_SPREAD: i64 = 2;
const WEIGHT_INTER_POD: i64 = 2;

/// Upstream's `HardPodAffinityWeight`: the weight of an existing pod's required affinity that matches this pod.
const REQUIRED_AFFINITY_WEIGHT: i64 = 1;

/// Upstream's limits for image sizes in scores: small images are pulled quickly, and large ones should not decide
/// alone.
const IMAGE_BYTES_MIN: i64 = 23 << 20;
const IMAGE_BYTES_MAX: i64 = 1000 << 20;

/// The scores of `nodes`, in the same order. Higher is better.
pub fn score(cluster: &Cluster, tracked: &TrackedPod, nodes: &[usize]) -> Vec<i64> {
    let mut total: Vec<i64> = nodes
        .iter()
        .map(|number| match cluster.node(*number) {
            Some(state) => resource_usage(tracked, state),
            None => 0,
        })
        .collect();
    let mut add = |weight: i64, scores: Option<Vec<i64>>| {
        for (sum, score) in total.iter_mut().zip(scores.into_iter().flatten()) {
            *sum += weight * score;
        }
    };
    add(
        WEIGHT_TAINTS,
        untolerated_soft_taints(cluster, tracked, nodes),
    );
    add(
        WEIGHT_NODE_AFFINITY,
        preferred_node_affinity(cluster, tracked, nodes),
    );
    add(WEIGHT_SPREAD, spread::scores(cluster, tracked, nodes));
    add(
        WEIGHT_INTER_POD,
        inter_pod_affinity(cluster, tracked, nodes),
    );
    add(1, image_locality(cluster, tracked, nodes));
    total
}

fn each(
    cluster: &Cluster,
    nodes: &[usize],
    score: impl Fn(usize, &NodeState, &NodeInfo) -> i64,
) -> Vec<i64> {
    let one = |number: &usize| {
        let state = cluster.node(*number)?;
        Some(score(*number, state, state.info.as_deref()?))
    };
    nodes.iter().map(|n| one(n).unwrap_or(0)).collect()
}

/// Prefers nodes with more free resources and balanced usage.
fn resource_usage(tracked: &TrackedPod, state: &NodeState) -> i64 {
    let Some(info) = &state.info else { return 0 };
    let (pod, has) = (&tracked.pod, &info.allocatable);
    let scored = least_allocated(
        (
            whole(state.used_for_scoring.cpu + pod.requests_for_scoring.cpu),
            whole(state.used_for_scoring.memory + pod.requests_for_scoring.memory),
        ),
        (whole(has.cpu), whole(has.memory)),
    );
    if pod.requests.is_best_effort() {
        // Without requests there is no balance to compare.
        return scored;
    }
    let share = |used: i128, has: i128| match whole(has) {
        0 => None,
        has => Some((whole(used) as f64 / has as f64).min(1.0)),
    };
    scored
        + balanced(
            share(state.used.cpu + pod.requests.cpu, has.cpu),
            share(state.used.memory + pod.requests.memory, has.memory),
        )
}

fn whole(amount: i128) -> i64 {
    i64::try_from(amount.max(0)).unwrap_or(i64::MAX)
}

/// The free share after placement in percent, as the mean of CPU and memory.
fn least_allocated(after: (i64, i64), has: (i64, i64)) -> i64 {
    let free = |after: i64, has: i64| {
        if after > has || has == 0 {
            return 0;
        }
        ((has - after) as f64 * SCORE_MAX as f64 / has as f64) as i64
    };
    let resources = i64::from(has.0 > 0) + i64::from(has.1 > 0);
    (free(after.0, has.0) + free(after.1, has.1)) / resources.max(1)
}

/// 100 minus the standard deviation of both shares, which for two values is half their difference.
fn balanced(cpu: Option<f64>, memory: Option<f64>) -> i64 {
    let (Some(cpu), Some(memory)) = (cpu, memory) else {
        return SCORE_MAX;
    };
    ((1.0 - (cpu - memory).abs() / 2.0) * SCORE_MAX as f64) as i64
}

/// Normalizes scores to 0 to 100 relative to the highest.
fn normalize(scores: Vec<i64>, reverse: bool) -> Vec<i64> {
    let most = scores.iter().copied().max().unwrap_or(0);
    let normal = |score: i64| {
        let share = if most == 0 {
            0
        } else {
            SCORE_MAX * score / most
        };
        if reverse { SCORE_MAX - share } else { share }
    };
    scores.into_iter().map(normal).collect()
}

fn untolerated_soft_taints(
    cluster: &Cluster,
    tracked: &TrackedPod,
    nodes: &[usize],
) -> Option<Vec<i64>> {
    let disliked = each(cluster, nodes, |_, _, info| {
        taints::untolerated_soft(&tracked.pod, info) as i64
    });
    disliked
        .iter()
        .any(|taints| *taints > 0)
        .then(|| normalize(disliked, true))
}

fn preferred_node_affinity(
    cluster: &Cluster,
    tracked: &TrackedPod,
    nodes: &[usize],
) -> Option<Vec<i64>> {
    let terms = &tracked.pod.preferred_node_affinity;
    if terms.is_empty() {
        return None;
    }
    let scores = each(cluster, nodes, |_, _, info| {
        let mut sum = 0;
        for (weight, term) in terms {
            if node_selector::term_matches(term, &info.name, &info.labels) {
                sum += weight;
            }
        }
        sum
    });
    Some(normalize(scores, false))
}

/// Preferred affinity terms of the pod, and of existing pods that match it.
fn inter_pod_affinity(
    cluster: &Cluster,
    tracked: &TrackedPod,
    nodes: &[usize],
) -> Option<Vec<i64>> {
    let (counts, footing) = (&cluster.counts, &tracked.counters);
    let mut all = Vec::new();
    for ((weight, _), counter) in tracked.pod.rules.preferred.iter().zip(&footing.preferred) {
        if let Some((tally, topology)) = counts.counted(*counter).filter(|(t, _)| t.total > 0) {
            all.push((*weight, tally, topology));
        }
    }
    for (kind, tally, topology) in counts.terms_matching(footing) {
        match kind {
            TermKind::AntiAffinity => {}
            TermKind::Affinity => all.push((REQUIRED_AFFINITY_WEIGHT, tally, topology)),
            TermKind::Preferred(weight) => all.push((weight, tally, topology)),
        }
    }
    if all.is_empty() {
        return None;
    }
    let scores = each(cluster, nodes, |number, _, _| {
        let of = all.iter();
        of.map(|(weight, tally, topology)| {
            weight * i64::from(tally.in_domain(topology.domain_of(number)))
        })
        .sum()
    });
    let most = scores.iter().copied().max().unwrap_or(0);
    let least = scores.iter().copied().min().unwrap_or(0);
    let spread = most - least;
    let normal = |score: i64| match spread {
        0 => 0,
        spread => SCORE_MAX * (score - least) / spread,
    };
    Some(scores.into_iter().map(normal).collect())
}

/// Prefers nodes that have the pod's images. An image counts more if many nodes have it, so that a single node does not
/// attract all pods.
fn image_locality(cluster: &Cluster, tracked: &TrackedPod, nodes: &[usize]) -> Option<Vec<i64>> {
    let pod = &tracked.pod;
    let images: Vec<(&String, i64)> = pod
        .images
        .iter()
        .filter_map(|name| {
            let image = cluster.image(name)?;
            let share = image.nodes as f64 / cluster.ordered().len().max(1) as f64;
            Some((name, (image.bytes as f64 * share) as i64))
        })
        .collect();
    if images.is_empty() {
        return None;
    }
    let containers = i64::try_from(pod.containers).unwrap_or(1).max(1);
    let most = IMAGE_BYTES_MAX.saturating_mul(containers);
    Some(each(cluster, nodes, |_, _, info| {
        let there = images.iter().filter(|(n, _)| info.images.contains_key(*n));
        let bytes = there.map(|(_, bytes)| *bytes).fold(0, i64::saturating_add);
        let bytes = bytes.clamp(IMAGE_BYTES_MIN, most);
        SCORE_MAX * (bytes - IMAGE_BYTES_MIN) / (most - IMAGE_BYTES_MIN)
    }))
}

#[cfg(test)]
mod tests;
