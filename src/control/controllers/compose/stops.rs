//! Completes the stop of a service, and removes the stopped pods that are no longer of use.
//!
//! The operation ends the pods, which stay with their logs. Scaling down first would delete them.

use super::replica_set;
use crate::action::{Action, Target};
use crate::cluster_state::{ClusterState, PackedDeployment, PodView, key};
use crate::deployment::has_template;
use coracle_records::compose::{SERVICE, STOPPED_REPLICAS};
use coracle_records::compose_control::Stop;
use k8s_openapi::api::apps::v1::Deployment;
use serde_json::json;
use std::collections::BTreeSet;

/// For how many stops of a service the pods stay.
const STOPS_KEPT: usize = 3;

pub fn deployment<'a>(state: &'a ClusterState, pod: &PodView) -> Option<&'a PackedDeployment> {
    let name = pod.labels().get(SERVICE)?.clone();
    state
        .deployments
        .get(&(key(&pod.metadata).0, name))
        .map(AsRef::as_ref)
}

/// The pods of `pod`'s service that a person has stopped.
fn stopped<'a>(
    state: &'a ClusterState,
    pod: &'a PodView,
) -> impl Iterator<Item = (&'a PodView, Stop)> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let service = pod.labels().get(SERVICE).into_iter();
    let siblings = service.flat_map(move |service| {
        state
            .pods
            .with_labels(namespace, [(SERVICE, service.as_str())])
    });
    siblings.filter_map(|other| Some((other.as_ref(), Stop::of(&other.metadata)?)))
}

/// A stop after which a new pod follows.
pub fn next(state: &ClusterState, pod: &PodView) -> Stop {
    let last = stopped(state, pod).map(|(_, stop)| stop.number).max();
    Stop {
        number: last.unwrap_or(0) + 1,
        ..Stop::default()
    }
}

/// A pod of the same service that is being stopped, or whose Deployment is still to be scaled down.
pub fn in_progress<'a>(state: &'a ClusterState, pod: &'a PodView) -> Option<&'a PodView> {
    let generation = deployment(state, pod)?.identity.generation;
    let mut stopped = stopped(state, pod);
    stopped
        .find(|(other, stop)| {
            stop.generation.is_some() && stop.generation == generation || !other.is_finished()
        })
        .map(|(other, _)| other)
}

/// A stopped pod's successor is deleted only a moment after its Deployment has been scaled down, and must not start meanwhile.
pub fn is_surplus(state: &ClusterState, pod: &PodView) -> bool {
    replica_set(state, pod).is_some()
        && deployment(state, pod).is_some_and(|deployment| deployment.replicas == Some(0))
}

/// Scales the Deployment down when the last of its stopped pods has ended.
pub fn scale_down(state: &ClusterState, pod: &PodView) -> Option<Action> {
    let packed = deployment(state, pod)?;
    let generation = packed.identity.generation?;
    let current: Vec<&PodView> = stopped(state, pod)
        .filter(|(_, stop)| stop.generation == Some(generation))
        .map(|(other, _)| other)
        .collect();
    let is_first = current.first()?.metadata.uid == pod.metadata.uid;

    (is_first && current.iter().all(|other| other.is_finished())).then(|| scale_to_zero(packed))?
}

/// `None`: it has no replicas.
fn scale_to_zero(packed: &PackedDeployment) -> Option<Action> {
    let replicas = packed.replicas.filter(|replicas| *replicas > 0)?;
    Some(Action::PatchKeepingManagers {
        target: Target::of::<Deployment>(&packed.identity),
        resource_version: packed.identity.resource_version.clone(),
        patch: json!({
            "metadata": {"annotations": {STOPPED_REPLICAS: replicas.to_string()}},
            "spec": {"replicas": 0},
        }),
    })
}

/// As under Docker, a container's log and files end when it is replaced.
pub fn remove_outdated(state: &ClusterState, pod: &PodView) -> Option<Action> {
    let own = Stop::of(&pod.metadata).filter(|_| pod.is_finished() && !pod.is_terminating())?;
    let template = deployment(state, pod)?.unpack().ok()?.spec.template;
    let is_replaced = replica_set(state, pod).is_some_and(|set| !has_template(set, &template));
    let later: BTreeSet<i64> = stopped(state, pod)
        .map(|(_, stop)| stop.number)
        .filter(|number| *number > own.number)
        .collect();

    (is_replaced || later.len() >= STOPS_KEPT).then(|| Action::Delete {
        target: Target::of::<PodView>(&pod.metadata),
        resource_version: None,
        grace_period_seconds: None,
        propagation: None,
    })
}
