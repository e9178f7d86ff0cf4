//! Decides what a gated pod still waits for.

use super::{replica_set, stops};
use crate::cluster_state::{ClusterState, PackedDeployment, PodView, controller, key};
use crate::deployment::has_template;
use crate::endpoints::SERVICE_NAME;
use crate::node::readiness;
use coracle_records::compose::{Condition, Dependency, SERVICE};
use coracle_records::compose_control::Stop;
use coracle_records::compose_state::{HEALTH_CONDITION, Wait};

pub fn first_wait(
    state: &ClusterState,
    pod: &PodView,
    dependencies: &[Dependency],
    leaving: &[&PodView],
) -> Option<Wait> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    previous_pod(state, pod, leaving).or_else(|| {
        dependencies
            .iter()
            .find_map(|dependency| unmet(state, namespace, dependency))
    })
}

/// The pods that may still write, although they or their Deployments were deleted.
pub fn leaving<'a>(state: &ClusterState, pods: &[&'a PodView]) -> Vec<&'a PodView> {
    let is_leaving = |pod: &&PodView| {
        pod.is_compose() && !pod.is_finished() && (pod.is_terminating() || is_removed(state, pod))
    };
    pods.iter().copied().filter(is_leaving).collect()
}

/// The garbage collector deletes it a moment after its Deployment.
pub fn is_removed(state: &ClusterState, pod: &PodView) -> bool {
    controller(&pod.metadata).is_some_and(|owner| owner.kind == "ReplicaSet")
        && pod.labels().contains_key(SERVICE)
        && stops::deployment(state, pod).is_none()
        && replica_set(state, pod).is_none_or(|set| controller(&set.metadata).is_some())
}

/// A ReplicaSet replaces a deleted pod at once, but its database may still be writing. So may a service that was renamed.
fn previous_pod(state: &ClusterState, pod: &PodView, leaving: &[&PodView]) -> Option<Wait> {
    let service = pod.labels().get(SERVICE)?;
    let has_same_service = |other: &PodView| {
        let mut own = pod.spec.init_containers.iter().chain(&pod.spec.containers);
        controller(&pod.metadata).is_some()
            && controller(&other.metadata).is_some()
            && own.any(|container| other.container_status(&container.name).is_some())
    };
    leaving
        .iter()
        .copied()
        .filter(|other| {
            other.labels().get(SERVICE) == Some(service)
                || has_same_service(other)
                || is_removed(state, other)
        })
        .chain(stops::in_progress(state, pod))
        .find_map(|other| {
            Some(Wait::PreviousPod {
                pod: key(&other.metadata).1,
                node: other.spec.node_name.clone()?,
            })
        })
}

fn unmet(state: &ClusterState, namespace: &str, dependency: &Dependency) -> Option<Wait> {
    let name = dependency.deployment.clone();
    let Some(deployment) = state.deployments.get(&(namespace.to_owned(), name.clone())) else {
        return Some(Wait::MissingDependency { deployment: name });
    };

    // A service that the user has stopped has no replicas, and must not hold up a failover of the others.
    let replicas = usize::try_from(deployment.replicas.unwrap_or(1)).unwrap_or(0);
    let pods = current_pods(state, namespace, deployment);
    let satisfied = pods
        .iter()
        .filter(|pod| satisfies(state, pod, dependency))
        .count();
    (satisfied < replicas || deployment.stopped_for.is_some()).then(|| Wait::Dependency {
        deployment: name,
        container: dependency.container.clone(),
        condition: dependency.condition,
    })
}

/// The pods that have the Deployment's template, and whose status a ready node keeps up to date.
fn current_pods<'a>(
    state: &'a ClusterState,
    namespace: &'a str,
    packed: &'a PackedDeployment,
) -> Vec<&'a PodView> {
    // The Deployment's own controller reports this error.
    let Ok(deployment) = packed.unpack() else {
        return Vec::new();
    };
    let is_up_to_date = |pod: &PodView| {
        replica_set(state, pod).is_some_and(|set| {
            controller(&set.metadata).map(|owner| &owner.uid) == packed.identity.uid.as_ref()
                && has_template(set, &deployment.spec.template)
        })
    };

    let service = packed.identity.name.as_deref().unwrap_or_default();
    let pods = state.pods.with_labels(namespace, [(SERVICE, service)]);
    pods.filter(|pod| pod.is_active() && has_ready_node(state, pod) && is_up_to_date(pod))
        .filter(|pod| Stop::of(&pod.metadata).is_none())
        .map(AsRef::as_ref)
        .collect()
}

fn has_ready_node(state: &ClusterState, pod: &PodView) -> bool {
    let name = pod.spec.node_name.clone().unwrap_or_default();
    state
        .nodes
        .get(&(String::new(), name))
        .is_some_and(|node| readiness(node) == "True")
}

fn satisfies(state: &ClusterState, pod: &PodView, dependency: &Dependency) -> bool {
    let Some(status) = pod.container_status(&dependency.container) else {
        return false;
    };
    let has_started = status.state.running.is_some() || status.restart_count > 0;

    // As under Docker, an optional dependency is awaited only until it ends or becomes unhealthy.
    let has_ended = status.state.terminated.is_some() || status.restart_count > 0;
    let is_lost = match dependency.condition {
        Condition::Healthy => has_ended || is_unhealthy(pod, &dependency.container),
        Condition::Started | Condition::Completed => has_ended,
    };
    if dependency.is_optional && is_lost {
        return true;
    }

    match (dependency.condition, &status.state.terminated) {
        (Condition::Started, None) => has_started && is_published(state, pod),
        (Condition::Started, Some(_)) => true,
        (Condition::Healthy, _) => status.ready && is_published(state, pod),
        (Condition::Completed, end) => end.as_ref().is_some_and(|end| end.exit_code == 0),
    }
}

fn is_unhealthy(pod: &PodView, container: &str) -> bool {
    let health = pod.condition(HEALTH_CONDITION);
    let entries = health.and_then(|condition| condition.to_pod_condition().message);
    entries.is_some_and(|entries| {
        let mut entries = entries.split(' ');
        entries.any(|entry| entry.split_once('=') == Some((container, "unhealthy")))
    })
}

/// Whether DNS has the pod's address. Many programs resolve a name once, and exit if that fails.
fn is_published(state: &ClusterState, pod: &PodView) -> bool {
    let mut naming = state.services.selecting(&pod.metadata).filter(|service| {
        let spec = service.spec.as_ref();
        spec.is_some_and(|spec| {
            spec.cluster_ip.as_deref() == Some("None")
                && spec.publish_not_ready_addresses == Some(true)
        })
    });

    naming.all(|service| {
        let (namespace, name) = key(&service.metadata);
        let slices = state
            .slices
            .with_labels(&namespace, [(SERVICE_NAME, name.as_str())]);
        slices
            .flat_map(|slice| slice.endpoints.iter().flatten())
            .filter_map(|endpoint| endpoint.target_ref.as_ref())
            .any(|target| target.uid == pod.metadata.uid)
    })
}
