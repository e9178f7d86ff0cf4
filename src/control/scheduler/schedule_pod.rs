//! Selects a node for a pod. A pure function: no clock, no randomness, no I/O.

use super::cluster::{Cluster, TrackedPod};
use super::devices::{ClaimWrite, DeviceCache, PodDevices};
use super::disruption_budgets::Budgets;
use super::filter_set::FilterSet;
use super::filters::{NodeFilter, Rejection};
use super::pod_and_node_info::{PodInfo, PodKey};
use super::preemption;
use super::scores::score;
use super::volumes::{BindingStep, ClaimRequirement, VolumeCache, is_selected_node, keep_nearest};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Upstream's `minFeasibleNodesToFind` and the limits of its adaptive `percentageOfNodesToScore`. In a small cluster
/// every node is checked, in a large one enough of them for a good choice.
const FEASIBLE_MIN: usize = 100;
const PERCENT_MOST: usize = 50;
const PERCENT_LEAST: usize = 5;
const NODES_PER_PERCENT: usize = 125;

/// The result of scheduling a pod.
#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    Bind(String),
    /// Allocate, reserve or release devices first. The pod is tried again when the watch shows that.
    WriteClaims(Vec<ClaimWrite>),
    /// Its claims must be bound for this node first.
    BindVolumes {
        node: String,
        steps: Vec<BindingStep>,
    },
    /// Something it needs is in progress: its claims are being bound, or victims are terminating.
    Wait(FilterSet),
    Unschedulable {
        /// Upstream's message for the condition and the event.
        message: String,
        failed: FilterSet,
        /// The nominated node no longer helps the pod, so the nomination is cleared.
        clears_nomination: bool,
    },
    /// These pods must be evicted from the node.
    Preempt {
        node: String,
        victims: Vec<Arc<PodInfo>>,
        message: String,
        failed: FilterSet,
        /// Nominated pods of lower priority that lose this node.
        displaced_nominees: Vec<PodKey>,
    },
}

/// Everything that a decision depends on.
pub struct SchedulingContext<'a> {
    pub cluster: &'a mut Cluster,
    pub storage: &'a VolumeCache,
    pub devices: &'a DeviceCache,
    pub budgets: &'a Budgets,
    /// Other nominated pods and their nodes.
    pub nominated: &'a [(Arc<TrackedPod>, usize)],
    /// Where the last search for nodes ended.
    pub start: &'a mut usize,
    pub seed: u64,
}

/// The number of nodes for each reason why they cannot run the pod.
#[derive(Debug, Default)]
pub struct RejectionCounts {
    pub messages: BTreeMap<String, usize>,
    pub failed: FilterSet,
    /// Nodes where preemption could help.
    pub preemptible: Vec<usize>,
}

impl RejectionCounts {
    /// Counts a rejection. The messages depend on the node's current resources, so call this before they change.
    fn add(&mut self, cluster: &Cluster, pod: &PodInfo, number: usize, against: &Rejection) {
        self.failed.add(against.plugin());
        let Some(state) = cluster.node(number) else {
            return;
        };
        for message in against.messages(pod, state) {
            *self.messages.entry(message).or_default() += 1;
        }
        let info = state.info.as_deref();
        if info.is_some_and(|info| against.is_preemptible(pod, info)) {
            self.preemptible.push(number);
        }
    }
}

/// Selects the node with the highest score among those that pass all filters. The seed breaks ties, so that pods spread
/// and simulations are reproducible.
pub fn schedule_pod(scene: &mut SchedulingContext, tracked: &TrackedPod) -> Decision {
    scene.cluster.order();
    let pod = &tracked.pod;
    let count = scene.cluster.ordered().len();
    if count == 0 {
        return Decision::Unschedulable {
            message: "no nodes available to schedule pods".to_owned(),
            failed: FilterSet::ALL,
            clears_nomination: pod.nominated.is_some(),
        };
    }
    let storage = scene.storage;
    let devices = PodDevices::of(scene.devices, pod);
    let (needs, devices) = match storage
        .requirements(pod)
        .and_then(|needs| Ok((needs, devices?)))
    {
        Ok((_, devices)) if devices.must_wait => return Decision::Wait(FilterSet::VOLUMES),
        Ok(both) => both,
        // This does not depend on the node, so no nodes are counted.
        Err(why) => {
            let reasons = RejectionCounts {
                failed: FilterSet::VOLUMES,
                ..RejectionCounts::default()
            };
            let message = format!("0/{count} nodes are available: {why}.");
            return preemption::plan_preemption(scene, tracked, message, &reasons);
        }
    };
    let (nodes, mut reasons) = find_feasible_nodes(scene, tracked, &needs, &devices);
    if nodes.is_empty() {
        let released = devices.release(pod);
        if !released.is_empty() {
            return Decision::WriteClaims(released);
        }
        // Preemption frees no devices.
        reasons
            .preemptible
            .retain(|number| check_devices(scene.cluster, &devices, *number).is_ok());
        let message = fit_error(count, &reasons.messages);
        return preemption::plan_preemption(scene, tracked, message, &reasons);
    }
    let decision = select_node(scene, tracked, &needs, nodes);
    let Decision::Bind(node) = &decision else {
        return decision;
    };
    let node = scene
        .cluster
        .node_index(node)
        .and_then(|number| scene.cluster.node(number)?.info.as_deref());
    match node.map(|node| devices.reserve(pod, node)) {
        Some(Ok(writes)) if writes.is_empty() => decision,
        Some(Ok(writes)) => Decision::WriteClaims(writes),
        _ => Decision::Wait(FilterSet::VOLUMES),
    }
}

/// Claims for devices count as volumes here: the same events may help them.
fn check_devices(cluster: &Cluster, devices: &PodDevices, number: usize) -> Result<(), Rejection> {
    let node = cluster.node(number).and_then(|state| state.info.as_deref());
    node.map_or(Ok(()), |node| {
        devices.fit(node).map(drop).map_err(Rejection::Volumes)
    })
}

/// Finds enough feasible nodes for a good choice.
fn find_feasible_nodes(
    scene: &mut SchedulingContext,
    tracked: &TrackedPod,
    needs: &[ClaimRequirement],
    devices: &PodDevices,
) -> (Vec<usize>, RejectionCounts) {
    let order = scene.cluster.ordered();
    let (count, limit) = (order.len(), nodes_to_find(order.len()));
    let begin = *scene.start % count;
    let mut rotated = order.to_vec();
    rotated.rotate_left(begin);
    let ours = tracked.pod.nominated.as_deref();
    let ours = ours.and_then(|name| scene.cluster.node_index(name));

    for (other, node) in scene.nominated {
        scene.cluster.add_pod_to(other, *node);
    }
    let (mut nodes, mut reasons, mut checked) = (Vec::new(), RejectionCounts::default(), 0);
    {
        let cluster = &*scene.cluster;
        let filter = NodeFilter::new(cluster, tracked, scene.storage, needs);
        // If the nominated node is feasible, use it without checking others.
        let check = |number| {
            filter
                .check(number)
                .and_then(|()| check_devices(cluster, devices, number))
        };
        if let Some(node) = ours
            && check(node).is_ok()
        {
            nodes.push(node);
        } else {
            let mut against = Vec::new();
            for number in rotated {
                checked += 1;
                match check(number) {
                    Ok(()) => nodes.push(number),
                    Err(why) => against.push((number, why)),
                }
                if nodes.len() == limit {
                    break;
                }
            }
            if nodes.is_empty() {
                for (number, why) in &against {
                    reasons.add(cluster, &tracked.pod, *number, why);
                }
            }
        }
    }
    for (other, node) in scene.nominated {
        scene.cluster.remove_pod_from(other, *node);
    }
    *scene.start = (begin + checked) % count;
    // Nominated pods are not running yet. Nodes that are only feasible because of their affinity do not count.
    if !scene.nominated.is_empty() && !nodes.is_empty() {
        let cluster = &*scene.cluster;
        let filter = NodeFilter::new(cluster, tracked, scene.storage, needs);
        let mut against = Vec::new();
        nodes.retain(|number| match filter.check(*number) {
            Ok(()) => true,
            Err(why) => {
                against.push((*number, why));
                false
            }
        });
        if nodes.is_empty() {
            for (number, why) in &against {
                reasons.add(cluster, &tracked.pod, *number, why);
            }
        }
    }
    (nodes, reasons)
}

/// The number of feasible nodes to find.
fn nodes_to_find(nodes: usize) -> usize {
    let percent = PERCENT_MOST.saturating_sub(nodes / NODES_PER_PERCENT);
    let count = nodes * percent.max(PERCENT_LEAST) / 100;
    count.max(FEASIBLE_MIN)
}

fn select_node(
    scene: &SchedulingContext,
    tracked: &TrackedPod,
    needs: &[ClaimRequirement],
    mut nodes: Vec<usize>,
) -> Decision {
    let (cluster, storage) = (&*scene.cluster, scene.storage);
    let info = |number: usize| cluster.node(number).and_then(|state| state.info.as_deref());
    // Prefer a node that was already selected for one of the claims.
    let chosen = |number: &usize| info(*number).is_some_and(|info| is_selected_node(needs, info));
    if !needs.is_empty() && nodes.iter().any(chosen) {
        nodes.retain(chosen);
    }
    keep_nearest(needs, &mut nodes, |number| {
        info(number).map_or("", |info| &info.name)
    });
    let best = if nodes.len() == 1 {
        nodes.first().copied()
    } else {
        let scores = score(cluster, tracked, &nodes);
        let chance = |number: usize| {
            let hash = cluster.node(number).map_or(0, |state| state.hash);
            (scene.seed ^ hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        };
        let ranked = nodes.iter().zip(scores);
        ranked
            .max_by_key(|(number, score)| (*score, chance(**number)))
            .map(|(number, _)| *number)
    };
    let Some(node) = best.and_then(info) else {
        return Decision::Wait(FilterSet::ALL);
    };
    match storage.binding_steps(needs, node) {
        Ok(steps) if steps.is_empty() => Decision::Bind(node.name.clone()),
        Ok(steps) if storage.is_in_progress(needs, &steps, node) => {
            Decision::Wait(FilterSet::VOLUMES)
        }
        Ok(steps) => Decision::BindVolumes {
            node: node.name.clone(),
            steps,
        },
        Err(_) => Decision::Wait(FilterSet::VOLUMES),
    }
}

/// Upstream's `FitError`: `0/3 nodes are available: 1 Insufficient cpu, 2 Too many pods.`
pub fn fit_error(nodes: usize, messages: &BTreeMap<String, usize>) -> String {
    let mut reasons: Vec<_> = messages
        .iter()
        .map(|(reason, count)| format!("{count} {reason}"))
        .collect();
    reasons.sort();
    format!("0/{nodes} nodes are available: {}.", reasons.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_clusters_are_searched_partially() {
        for (nodes, want) in [
            (1, 100),
            (100, 100),
            (200, 100),
            (1000, 420),
            (5000, 500),
            (10_000, 500),
        ] {
            assert_eq!(nodes_to_find(nodes), want, "{nodes}");
        }
    }
}
