//! Carries out a project's [`STOP_REQUEST`]. Dependants stop before their dependencies, so that they can still save their work.

use super::{dependencies, patch, stops};
use crate::action::{Action, Target};
use crate::backups::annotation;
use crate::cluster_state::{ClusterState, PackedDeployment, PodView};
use coracle_records::compose::{PodOptions, SERVICE};
use coracle_records::compose_control::{STOP_REQUEST, Stop};
use k8s_openapi::api::core::v1::Namespace;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

struct Service<'a> {
    deployment: &'a PackedDeployment,
    /// Those that may still write. Nobody waits for a pod on a lost node.
    pods: Vec<&'a PodView>,
}

/// The next step. The last one removes the request.
pub fn advance(state: &ClusterState, namespace: &Namespace) -> Vec<Action> {
    let Some(request) = annotation(&namespace.metadata, STOP_REQUEST) else {
        return Vec::new();
    };
    let name = namespace.metadata.name.as_deref().unwrap_or_default();
    let services = remaining(state, name, request).unwrap_or_default();
    if services.is_empty() {
        return vec![Action::Patch {
            target: Target::of::<Namespace>(&namespace.metadata),
            subresource: None,
            resource_version: namespace.metadata.resource_version.clone(),
            patch: json!({"metadata": {"annotations": {STOP_REQUEST: null}}}),
        }];
    }

    let needed: BTreeSet<String> = (services.values().flat_map(|service| &service.pods))
        .filter_map(|pod| PodOptions::of(&pod.metadata).ok()?)
        .flat_map(|options| options.depends_on)
        .map(|dependency| dependency.deployment)
        .collect();
    // Services from different versions of a file can form a cycle.
    let is_cycle = services.keys().all(|name| needed.contains(*name));
    services
        .iter()
        .filter(|(name, _)| is_cycle || !needed.contains(**name))
        .flat_map(|(_, service)| stop(state, service))
        .collect()
}

/// The services that have not stopped, by name. `None`: the request is unreadable, or a later change has overruled it.
fn remaining<'a>(
    state: &'a ClusterState,
    namespace: &'a str,
    request: &str,
) -> Option<BTreeMap<&'a str, Service<'a>>> {
    let generations: BTreeMap<String, i64> = serde_json::from_str(request).ok()?;
    let mut services = BTreeMap::new();
    for deployment in state.deployments.in_namespace(namespace) {
        let identity = &deployment.identity;
        let Some(generation) = generations.get(identity.uid.as_ref()?) else {
            continue;
        };
        if deployment.replicas == Some(0) {
            continue;
        }
        if identity.generation > Some(*generation) {
            return None;
        }

        let name = identity.name.as_deref()?;
        let pods = (state.pods.with_labels(namespace, [(SERVICE, name)]))
            .filter(|pod| !pod.is_finished() && dependencies::has_ready_node(state, pod))
            .map(AsRef::as_ref)
            .collect();
        services.insert(name, Service { deployment, pods });
    }
    Some(services)
}

/// Ends the pods first, so that they stay with their logs.
fn stop(state: &ClusterState, service: &Service<'_>) -> Vec<Action> {
    if service.pods.is_empty() {
        return Vec::from_iter(stops::scale_to_zero(service.deployment));
    }

    let running =
        (service.pods.iter()).filter(|pod| pod.is_active() && Stop::of(&pod.metadata).is_none());
    running
        .map(|pod| {
            let stop = Stop {
                generation: service.deployment.identity.generation,
                ..stops::next(state, pod)
            };
            patch(pod, stop.patch())
        })
        .collect()
}
