//! Finds the workload that an autoscaler scales.

use crate::action::Target;
use crate::cluster_state::ClusterState;
use crate::cluster_state::custom_scale::{CustomScale, Reference};
use crate::owner_references;
use coracle_object::selector::LabelSelector;
use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v2::CrossVersionObjectReference;
use k8s_openapi::api::core::v1::ReplicationController;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector as Labels, ObjectMeta};

pub struct Scale {
    pub target: Target,
    /// The desired number from the spec.
    pub replicas: i32,
    /// The number of its pods.
    pub status_replicas: i32,
    pub selector: LabelSelector,
}

/// The scale of the target, or why there is none. `None`: it is not known yet.
pub fn find(
    state: &ClusterState,
    namespace: &str,
    reference: &CrossVersionObjectReference,
) -> Option<Result<Scale, String>> {
    let version = reference.api_version.clone().unwrap_or_default();
    if version.contains('/') && !version.starts_with("apps/") {
        let custom = Reference {
            namespace: namespace.to_owned(),
            api_version: version,
            kind: reference.kind.clone(),
            name: reference.name.clone(),
        };
        let scale = state.usage.measured.custom_scales.get(&custom)?.as_ref();
        return Some(scale.map_err(Clone::clone).and_then(from_custom));
    }
    Some(find_built_in(state, namespace, reference))
}

fn from_custom(scale: &CustomScale) -> Result<Scale, String> {
    if scale.selector.is_empty() {
        return Err("the HPA target's scale is missing a selector".to_owned());
    }
    Ok(Scale {
        target: scale.target.clone(),
        replicas: scale.replicas,
        status_replicas: scale.status_replicas,
        selector: LabelSelector::parse(&scale.selector)?,
    })
}

fn find_built_in(
    state: &ClusterState,
    namespace: &str,
    reference: &CrossVersionObjectReference,
) -> Result<Scale, String> {
    let key = (namespace.to_owned(), reference.name.clone());
    let version = reference.api_version.as_deref().unwrap_or_default();
    let group = version.rsplit_once('/').map_or("", |(group, _)| group);
    let missing = |plural: &str| format!("{plural} {:?} not found", reference.name);
    match (group, reference.kind.as_str()) {
        ("apps", "Deployment") => {
            let one = state.deployments.get(&key);
            let one = one.ok_or_else(|| missing("deployments.apps"))?.unpack();
            let one = one.map_err(|error| format!("cannot decode the Deployment: {error}"))?;
            let pods = one.status.as_ref().and_then(|status| status.replicas);
            let replicas = (one.spec.replicas, pods);
            scale::<Deployment>(&one.metadata, replicas, &one.spec.selector)
        }
        ("apps", "ReplicaSet") => {
            let one = state.replica_sets.get(&key);
            let one = one.ok_or_else(|| missing("replicasets.apps"))?;
            let pods = one.status.as_ref().map(|status| status.replicas);
            let replicas = (one.spec.replicas, pods);
            scale::<ReplicaSet>(&one.metadata, replicas, &one.spec.selector)
        }
        ("apps", "StatefulSet") => {
            let one = state.stateful_sets.get(&key);
            let one = one.ok_or_else(|| missing("statefulsets.apps"))?;
            let pods = one.status.as_ref().map(|status| status.replicas);
            let replicas = (one.spec.replicas, pods);
            scale::<StatefulSet>(&one.metadata, replicas, &one.spec.selector)
        }
        ("", "ReplicationController") => {
            let one = state.replication_controllers.get(&key);
            let one = one.ok_or_else(|| missing("replicationcontrollers"))?;
            let spec = one.spec.clone().unwrap_or_default();
            let selector = Labels {
                match_labels: spec.selector,
                ..Labels::default()
            };
            let pods = one.status.as_ref().map(|status| status.replicas);
            scale::<ReplicationController>(&one.metadata, (spec.replicas, pods), &selector)
        }
        (_, kind) => Err(format!("no matches for kind {kind:?} in group {group:?}")),
    }
}

/// `replicas`: the desired and the present number.
fn scale<T: Resource>(
    meta: &ObjectMeta,
    (replicas, pods): (Option<i32>, Option<i32>),
    selector: &Labels,
) -> Result<Scale, String> {
    Ok(Scale {
        target: Target::of::<T>(meta),
        replicas: replicas.unwrap_or(1),
        status_replicas: pods.unwrap_or_default(),
        selector: owner_references::selector(selector)
            .ok_or("couldn't convert selector into a selector")?,
    })
}
