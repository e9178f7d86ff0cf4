//! The scheduler's cache: nodes, pods, used resources and the scheduling queue.
//!
//! Each decision is applied here at once (the pod is "assumed" on its node), so that the next pod sees the remaining
//! resources before the watch reports the binding. Pods that neither wait nor use resources are not kept.

use super::cluster::{Cluster, TrackedPod, seeded_hash};
use super::devices::{DeviceCache, Watched};
use super::disruption_budgets::Budgets;
use super::filter_set::FilterSet;
use super::pod_and_node_info::{NodeInfo, PodInfo, PodKey};
use super::queueing_hints::{ClusterEvent, may_help};
use super::schedule_pod::{Decision, SchedulingContext, schedule_pod};
use super::scheduling_queue::SchedulingQueue;
use super::volumes::VolumeCache;
use coracle_client::informer::Event;
use coracle_containment::{Panicked, Work, object_version};
use k8s_openapi::api::core::v1::{Namespace, Node};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Bounded by the number of pods and nodes in the store.
#[derive(Debug, Default)]
pub struct Cache {
    cluster: Cluster,
    pods: BTreeMap<PodKey, Arc<TrackedPod>>,
    queue: SchedulingQueue,
    /// Bound by a decision, but not yet in the watch.
    assumed: BTreeSet<PodKey>,
    /// Waiting pods with a nominated node, where preemption makes room for them.
    nominated: BTreeSet<PodKey>,
    /// Those whose nomination is not yet in the watch.
    unconfirmed_nominations: BTreeSet<PodKey>,
    /// Preemption victims (key, uid), and the pod they are evicted for. Their deletion may not be in the watch yet.
    victims: BTreeMap<(PodKey, String), PodKey>,
    storage: VolumeCache,
    pub devices: DeviceCache,
    budgets: Budgets,
    namespaces: BTreeSet<String>,
    next_start_node: usize,
    /// The time of the last call of `tick`.
    now: Duration,
}

/// Whether nothing changed that affects scheduling. The scheduler's own writes must not trigger another attempt.
fn is_unchanged(before: &PodInfo, now: &PodInfo) -> bool {
    let bare = |pod: &PodInfo| PodInfo {
        reported_message: None,
        nominated: None,
        started: 0,
        generation: pod.generation.filter(|_| pod.is_pending()),
        ..pod.clone()
    };
    bare(before) == bare(now)
}

/// Whether only its claims prevent the pod from being scheduled.
fn waits_only_for_claims(decision: &Decision) -> bool {
    matches!(decision, Decision::Unschedulable { failed, .. } if *failed == FilterSet::VOLUMES)
}

impl Cache {
    /// Sets the time, as the duration since a start that the caller selects, and queues pods whose back-off has ended.
    pub fn tick(&mut self, now: Duration) {
        self.now = now;
        self.queue.activate_due(now);
    }

    /// When to call `tick` again.
    pub fn wake_at(&self) -> Option<Duration> {
        self.queue.next_due()
    }

    pub fn on_node(&mut self, event: Event<Node>) {
        let known = self.cluster.nodes().map(|(_, _, info)| &info.name);
        let nodes = event.map(NodeInfo::read);
        let (removed, updated) = nodes.split(known, |info| info.name.clone());
        for name in removed {
            self.remove_node(&name);
        }
        for info in updated {
            self.set_node(info);
        }
    }

    fn set_node(&mut self, info: NodeInfo) {
        let number = self.cluster.node_index(&info.name);
        let existing = number.and_then(|n| self.cluster.node(n)?.info.as_deref());
        // Heartbeats change nothing here, so they wake no pods.
        if existing == Some(&info) {
            return;
        }
        let now = Arc::new(info);
        let before = self.cluster.set_node(Arc::clone(&now));
        self.requeue_pods(&ClusterEvent::Node {
            before: before.as_deref(),
            now: &now,
        });
    }

    fn remove_node(&mut self, name: &str) {
        if self.cluster.remove_node(name).is_some() {
            self.requeue_pods(&ClusterEvent::NodeGone);
        }
    }

    pub fn on_pod(&mut self, event: Event<impl Into<PodInfo>>) {
        let pods = event.map(Into::into);
        let (removed, updated) = pods.split(self.pods.keys(), PodInfo::key);
        for key in removed {
            self.remove_pod(&key);
        }
        for pod in updated {
            self.set_pod(pod);
        }
    }

    pub fn set_pod(&mut self, mut pod: PodInfo) {
        let key = pod.key();
        let before = self.pods.get(&key).cloned();
        let same = before.as_ref().filter(|before| before.pod.uid == pod.uid);
        if let (Some(before), None) = (&before, same) {
            // A new pod with the same name: the old one is gone.
            let old = Arc::clone(before);
            self.forget_pod(&key, &old);
        }
        let same = same.cloned();
        self.restore_assumed_state(&key, &mut pod, same.as_deref());
        if !pod.is_pending() && !pod.is_placed() {
            if let Some(before) = same {
                self.forget_pod(&key, &before);
            }
            return;
        }
        let unchanged = same.as_ref().is_some_and(|b| is_unchanged(&b.pod, &pod));
        if pod.is_pending() && pod.nominated.is_some() {
            self.nominated.insert(key.clone());
        } else {
            self.nominated.remove(&key);
        }
        let pending = pod.is_pending().then_some(pod.priority);
        let tracked = self.replace(&key, pod, same.as_ref());
        match pending {
            Some(_) if unchanged => {}
            Some(priority) => self.queue.add(&key, priority),
            None => self.queue.remove(&key),
        }
        if unchanged {
            return;
        }
        match same.filter(|before| before.pod.is_placed()) {
            Some(before) => self.requeue_pods(&ClusterEvent::PodChanged {
                before: &before.pod,
                now: &tracked.pod,
            }),
            None if tracked.pod.is_placed() => {
                self.requeue_pods(&ClusterEvent::PodAdded(&tracked.pod));
            }
            None => {}
        }
    }

    /// Keeps decisions that the watch does not show yet.
    fn restore_assumed_state(
        &mut self,
        key: &PodKey,
        pod: &mut PodInfo,
        before: Option<&TrackedPod>,
    ) {
        if self.assumed.contains(key) {
            if pod.node.is_some() || before.is_none() || pod.finished {
                self.assumed.remove(key);
            } else {
                pod.node = before.and_then(|b| b.pod.node.clone());
            }
        }
        if self.unconfirmed_nominations.contains(key) {
            if pod.nominated.is_some() || before.is_none() || pod.node.is_some() {
                self.unconfirmed_nominations.remove(key);
            } else {
                pod.nominated = before.and_then(|b| b.pod.nominated.clone());
            }
        }
        pod.terminating |= self.victims.contains_key(&(key.clone(), pod.uid.clone()));
    }

    /// Replaces the cached pod, and updates the resources and counters that it uses.
    fn replace(
        &mut self,
        key: &PodKey,
        pod: PodInfo,
        before: Option<&Arc<TrackedPod>>,
    ) -> Arc<TrackedPod> {
        let equivalent = before.filter(|b| {
            let old = &b.pod;
            old.rules == pod.rules && old.labels == pod.labels && old.owner == pod.owner
        });
        let footing = match equivalent {
            Some(before) => before.counters.clone(),
            None => self.cluster.counts.acquire(&pod),
        };
        if let Some(before) = before {
            self.release_resources(before);
            if equivalent.is_none() {
                self.cluster.counts.release(&before.counters);
            }
        }
        let tracked = Arc::new(TrackedPod {
            pod: Arc::new(pod),
            counters: footing,
        });
        if let (Some(node), false) = (&tracked.pod.node, tracked.pod.finished) {
            self.cluster.add_pod(&tracked, node);
        }
        self.pods.insert(key.clone(), Arc::clone(&tracked));
        tracked
    }

    fn release_resources(&mut self, tracked: &Arc<TrackedPod>) {
        if let Some(node) = &tracked.pod.node {
            self.cluster.remove_pod(tracked, node);
        }
    }

    pub fn remove_pod(&mut self, key: &PodKey) {
        if let Some(tracked) = self.pods.get(key).cloned() {
            self.forget_pod(key, &tracked);
        }
    }

    /// Removes the pod and frees its resources, which may let other pods be scheduled.
    fn forget_pod(&mut self, key: &PodKey, tracked: &Arc<TrackedPod>) {
        self.queue.remove(key);
        self.pods.remove(key);
        self.assumed.remove(key);
        self.unconfirmed_nominations.remove(key);
        let was_nominated = self.nominated.remove(key);
        self.victims.remove(&(key.clone(), tracked.pod.uid.clone()));
        self.release_resources(tracked);
        self.cluster.counts.release(&tracked.counters);
        if tracked.pod.is_placed() {
            self.requeue_pods(&ClusterEvent::PodRemoved(&tracked.pod));
        } else if was_nominated {
            // The resources reserved by its nomination are free again.
            let mut left = PodInfo::clone(&tracked.pod);
            left.node = left.nominated.take();
            self.requeue_pods(&ClusterEvent::PodRemoved(&left));
        }
    }

    /// Requeues pods that this event may have made schedulable.
    fn requeue_pods(&mut self, event: &ClusterEvent) {
        let (pods, cluster) = (&self.pods, &self.cluster);
        let helped = self.queue.parked().filter(|(key, failed)| {
            pods.get(*key)
                .is_some_and(|tracked| may_help(&tracked.pod, *failed, event, cluster))
        });
        let helped: Vec<PodKey> = helped.map(|(key, _)| key.clone()).collect();
        for key in helped {
            self.queue.requeue(&key, self.now);
        }
    }

    pub fn on_namespace(&mut self, event: Event<Namespace>) {
        let name = |namespace: &Namespace| namespace.metadata.name.clone().unwrap_or_default();
        let (removed, updated) = event.split(self.namespaces.iter(), name);
        let counts = &mut self.cluster.counts;
        let mut changed = false;
        for name in removed {
            changed |= counts.set_namespace(&name, None);
            self.namespaces.remove(&name);
        }
        for namespace in updated {
            let name = name(&namespace);
            let labels = namespace.metadata.labels.unwrap_or_default();
            changed |= counts.set_namespace(&name, Some(labels));
            self.namespaces.insert(name);
        }
        if changed {
            self.requeue_pods(&ClusterEvent::Namespace);
        }
    }

    pub fn on_budget(&mut self, event: Event<PodDisruptionBudget>) {
        self.budgets.apply(event);
    }

    pub fn on_device_object(&mut self, kind: Watched, event: Event<serde_json::Value>) {
        self.devices.on_object(kind, event);
        self.requeue_pods(&ClusterEvent::Storage);
    }

    /// Applies an event about claims, volumes or storage classes, which may let waiting pods be scheduled.
    pub fn on_storage(&mut self, take_in: impl FnOnce(&mut VolumeCache)) {
        take_in(&mut self.storage);
        self.requeue_pods(&ClusterEvent::Storage);
    }

    /// Schedules the next pod in the queue, and assumes the decision. `None`: the queue is empty.
    pub fn schedule_next(&mut self) -> Option<(Arc<PodInfo>, Decision)> {
        loop {
            let key = self.queue.take()?;
            let pending = self.pods.get(&key).filter(|t| t.pod.is_pending());
            let Some(tracked) = pending.cloned() else {
                self.queue.remove(&key);
                continue;
            };
            let nominated = self.competing_nominations(&tracked);
            let mut scene = SchedulingContext {
                cluster: &mut self.cluster,
                storage: &self.storage,
                devices: &self.devices,
                budgets: &self.budgets,
                nominated: &nominated,
                start: &mut self.next_start_node,
                seed: seeded_hash(0, &tracked.pod.uid),
            };
            let path = format_args!("/api/v1/namespaces/{}/pods/{}", key.0, key.1);
            let version = object_version(&tracked.pod.uid, tracked.pod.generation, "");
            let work = Work::object("scheduler", path, &version);
            let decision = if work.is_set_aside() {
                Decision::Unschedulable {
                    message: "the pod is set aside, because the scheduler has failed over it: see `coracle status`".to_owned(),
                    failed: FilterSet::default(),
                    clears_nomination: true,
                }
            } else {
                // A panic may leave the counts half changed, so the whole scheduler starts again.
                work.run(|| schedule_pod(&mut scene, &tracked))
                    .unwrap_or_else(Panicked::resume)
            };
            if waits_only_for_claims(&decision) && self.queue.await_claims(&key, self.now) {
                continue;
            }
            self.assume(&key, &tracked, &decision);
            return Some((Arc::clone(&tracked.pod), decision));
        }
    }

    /// Other nominated pods with the same or a higher priority.
    fn competing_nominations(&self, tracked: &TrackedPod) -> Vec<(Arc<TrackedPod>, usize)> {
        let all = self.nominated.iter().filter_map(|key| self.pods.get(key));
        all.filter(|other| other.pod.priority >= tracked.pod.priority)
            .filter(|other| other.pod.uid != tracked.pod.uid)
            .filter_map(|other| {
                let node = self.cluster.node_index(other.pod.nominated.as_deref()?)?;
                Some((Arc::clone(other), node))
            })
            .collect()
    }

    /// Changes the cached pod in the way that the decision will change it.
    fn update_assumed(
        &mut self,
        key: &PodKey,
        change: impl FnOnce(&mut PodInfo),
    ) -> Option<Arc<TrackedPod>> {
        let before = self.pods.get(key).cloned()?;
        let mut pod = PodInfo::clone(&before.pod);
        change(&mut pod);
        Some(self.replace(key, pod, Some(&before)))
    }

    fn assume(&mut self, key: &PodKey, tracked: &Arc<TrackedPod>, decision: &Decision) {
        match decision {
            Decision::Bind(node) => {
                self.queue.remove(key);
                self.nominated.remove(key);
                self.unconfirmed_nominations.remove(key);
                self.assumed.insert(key.clone());
                let placed = self.update_assumed(key, |pod| {
                    pod.node = Some(node.clone());
                    pod.nominated = None;
                });
                if let Some(placed) = placed {
                    self.requeue_pods(&ClusterEvent::PodAdded(&placed.pod));
                }
            }
            Decision::WriteClaims(writes) => {
                for write in writes {
                    self.devices.begin(write);
                }
                self.queue.await_claim_writes(key, self.now);
            }
            Decision::BindVolumes { .. } => {
                self.queue.await_claim_writes(key, self.now);
            }
            Decision::Wait(failed) => self.queue.add_unschedulable(key, *failed, true, self.now),
            Decision::Unschedulable {
                message,
                failed,
                clears_nomination: clears,
            } => {
                self.update_assumed(key, |pod| {
                    pod.reported_message = Some(message.clone());
                    if *clears {
                        pod.nominated = None;
                    }
                });
                self.queue.add_unschedulable(key, *failed, false, self.now);
                if *clears && self.nominated.remove(key) {
                    self.unconfirmed_nominations.remove(key);
                    let mut left = PodInfo::clone(&tracked.pod);
                    left.node = left.nominated.take();
                    self.requeue_pods(&ClusterEvent::PodRemoved(&left));
                }
            }
            Decision::Preempt {
                node,
                victims,
                message,
                displaced_nominees: displaced,
                ..
            } => {
                self.update_assumed(key, |pod| {
                    pod.nominated = Some(node.clone());
                    pod.reported_message = Some(message.clone());
                });
                self.nominated.insert(key.clone());
                self.unconfirmed_nominations.insert(key.clone());
                for victim in victims {
                    let at = victim.key();
                    self.victims
                        .insert((at.clone(), victim.uid.clone()), key.clone());
                    self.update_assumed(&at, |pod| pod.terminating = true);
                }
                for other in displaced {
                    self.update_assumed(other, |pod| pod.nominated = None);
                    self.nominated.remove(other);
                    self.unconfirmed_nominations.remove(other);
                    self.queue.requeue(other, self.now);
                }
            }
        }
    }

    /// The victims were evicted: the pod waits until they are gone.
    pub fn preemption_succeeded(&mut self, key: &PodKey) {
        self.queue.resume(key);
    }

    /// Preemption failed: cancels the nomination and retries the pod later.
    pub fn preemption_failed(&mut self, key: &PodKey) {
        let victims = self.victims.extract_if(.., |_, by| by == key);
        let victims: Vec<PodKey> = victims.map(|((victim, _), _)| victim).collect();
        for victim in victims {
            self.update_assumed(&victim, |pod| pod.terminating = false);
        }
        self.nominated.remove(key);
        self.unconfirmed_nominations.remove(key);
        self.update_assumed(key, |pod| {
            pod.nominated = None;
            pod.reported_message = None;
        });
        self.queue.retry_later(key, self.now);
    }

    /// Binding failed: frees the resources and retries the pod later.
    pub fn binding_failed(&mut self, key: &PodKey, uid: &str) {
        let Some(tracked) = self.pods.get(key).filter(|t| t.pod.uid == uid).cloned() else {
            return;
        };
        if self.assumed.remove(key) {
            self.update_assumed(key, |pod| pod.node = None);
            self.queue.add(key, tracked.pod.priority);
            self.requeue_pods(&ClusterEvent::PodRemoved(&tracked.pod));
        }
        if self.pods.get(key).is_some_and(|t| t.pod.is_pending()) {
            self.queue.retry_later(key, self.now);
        }
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod properties;
