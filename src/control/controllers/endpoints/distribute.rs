//! Distributes endpoints over EndpointSlices. Existing endpoints stay in their slice and new ones fill free space, so
//! that few slices are written.

use super::{Labels, MANAGED_BY, SERVICE_NAME, labels_patch};
use crate::action::{Action, Target};
use crate::cluster_state::{ClusterState, controller};
use crate::owner_references;
use coracle_object::json_fields::FieldsMut;
use k8s_openapi::Resource;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Endpoints with the same ports.
#[derive(Debug)]
pub struct Group {
    /// `IPv4` or `IPv6`.
    pub family: &'static str,
    pub ports: Vec<EndpointPort>,
    pub endpoints: Vec<Endpoint>,
}

/// The owner of a group of slices, and the metadata that they share.
pub struct SliceOwner {
    namespace: String,
    name: String,
    owner: OwnerReference,
    labels: Labels,
    pub annotations: Labels,
    /// Maximum number of endpoints in a slice.
    endpoints_max: usize,
}

impl SliceOwner {
    pub fn new<T: Resource>(
        meta: &ObjectMeta,
        mut labels: Labels,
        manager: &str,
        endpoints_max: usize,
    ) -> SliceOwner {
        let name = meta.name.clone().unwrap_or_default();
        labels.insert(SERVICE_NAME.to_owned(), name.clone());
        labels.insert(MANAGED_BY.to_owned(), manager.to_owned());
        SliceOwner {
            namespace: meta.namespace.clone().unwrap_or_default(),
            name,
            owner: owner_references::reference::<T>(meta),
            labels,
            annotations: Labels::new(),
            endpoints_max,
        }
    }
}

/// The existing slices of this manager and name. Slices of an earlier owner with the same name are left to the garbage
/// collector.
pub fn existing_slices(
    state: &ClusterState,
    namespace: &str,
    name: &str,
    manager: &str,
    uid: &str,
) -> Vec<Arc<EndpointSlice>> {
    let slices = state
        .slices
        .with_labels(namespace, [(SERVICE_NAME, name), (MANAGED_BY, manager)]);
    let ours = |slice: &&Arc<EndpointSlice>| {
        slice.metadata.deletion_timestamp.is_none()
            && controller(&slice.metadata).is_none_or(|owner| owner.uid == uid)
    };
    slices.filter(ours).cloned().collect()
}

/// An existing slice, and the endpoints it should have.
struct PlannedSlice {
    slice: Arc<EndpointSlice>,
    endpoints: Vec<Endpoint>,
}

impl PlannedSlice {
    fn is_changed(&self) -> bool {
        self.slice.endpoints.as_deref().unwrap_or_default() != self.endpoints
    }
}

/// Identifies pods by uid and other endpoints by address.
fn identity(endpoint: &Endpoint) -> (String, String) {
    let uid = endpoint.target_ref.as_ref().and_then(|r| r.uid.clone());
    let address = endpoint.addresses.first().cloned();
    (uid.unwrap_or_default(), address.unwrap_or_default())
}

/// The writes after which the slices contain the groups.
pub fn distribute(state: &ClusterState, slot: &SliceOwner, groups: Vec<Group>) -> Vec<Action> {
    let manager = slot.labels.get(MANAGED_BY).map_or("", String::as_str);
    let mut there = existing_slices(state, &slot.namespace, &slot.name, manager, &slot.owner.uid);
    let mut kept: Vec<PlannedSlice> = Vec::new();
    let mut new: Vec<(&'static str, Vec<EndpointPort>, Vec<Endpoint>)> = Vec::new();
    for group in groups {
        let same = |slice: &Arc<EndpointSlice>| {
            slice.address_type == group.family
                && slice.ports.as_deref().unwrap_or_default() == group.ports
        };
        let (own, others) = there.into_iter().partition(same);
        there = others;
        let (bins, left) = assign_to_slices(own, group.endpoints, slot.endpoints_max);
        kept.extend(bins);
        for part in left.chunks(slot.endpoints_max) {
            new.push((group.family, group.ports.clone(), part.to_vec()));
        }
    }
    // Delete empty slices, and slices for ports that are no longer used.
    let (mut kept, emptied): (Vec<_>, Vec<_>) =
        kept.into_iter().partition(|bin| !bin.endpoints.is_empty());
    there.extend(emptied.into_iter().map(|bin| bin.slice));
    if kept.is_empty() && new.is_empty() {
        // One slice without endpoints shows that there are none.
        let bare = |slice: &Arc<EndpointSlice>| {
            slice.address_type == "IPv4" && slice.ports.as_deref().unwrap_or_default().is_empty()
        };
        match there.iter().position(bare) {
            Some(index) => kept.push(PlannedSlice {
                slice: there.remove(index),
                endpoints: Vec::new(),
            }),
            None => new.push(("IPv4", Vec::new(), Vec::new())),
        }
    }
    let creations = new.into_iter().map(|planned| create(slot, planned));
    let changes = kept.iter().filter_map(|bin| change(slot, bin));
    let deletions = there.iter().map(|slice| delete(slice));
    // Upstream's order: an endpoint may be listed twice for a moment, but is never missing.
    creations.chain(changes).chain(deletions).collect()
}

fn assign_to_slices(
    slices: Vec<Arc<EndpointSlice>>,
    endpoints: Vec<Endpoint>,
    most: usize,
) -> (Vec<PlannedSlice>, Vec<Endpoint>) {
    let mut desired: BTreeMap<_, _> = endpoints.into_iter().map(|e| (identity(&e), e)).collect();
    let mut bins: Vec<PlannedSlice> = Vec::new();
    for slice in slices {
        let was = slice.endpoints.iter().flatten();
        let endpoints = was.filter_map(|e| desired.remove(&identity(e))).collect();
        bins.push(PlannedSlice { slice, endpoints });
    }
    // First fill slices that are written anyway, then the fullest.
    let mut order: Vec<usize> = (0..bins.len()).collect();
    order.sort_by_key(|&index| {
        bins.get(index)
            .map(|bin| (!bin.is_changed(), usize::MAX - bin.endpoints.len()))
    });
    for index in order {
        if let Some(bin) = bins.get_mut(index) {
            while bin.endpoints.len() < most
                && let Some((_, endpoint)) = desired.pop_first()
            {
                bin.endpoints.push(endpoint);
            }
        }
    }
    (bins, desired.into_values().collect())
}

fn create(
    slot: &SliceOwner,
    (family, ports, endpoints): (&'static str, Vec<EndpointPort>, Vec<Endpoint>),
) -> Action {
    let slice = EndpointSlice {
        address_type: family.to_owned(),
        endpoints: Some(endpoints),
        ports: Some(ports),
        metadata: ObjectMeta {
            generate_name: Some(format!("{}-", slot.name)),
            namespace: Some(slot.namespace.clone()),
            labels: Some(slot.labels.clone()),
            annotations: Some(slot.annotations.clone()).filter(|a| !a.is_empty()),
            owner_references: Some(vec![slot.owner.clone()]),
            ..ObjectMeta::default()
        },
    };
    Action::Create {
        target: Target::named::<EndpointSlice>(&slot.namespace, ""),
        object: json!(slice),
    }
}

fn change(slot: &SliceOwner, bin: &PlannedSlice) -> Option<Action> {
    let meta = &bin.slice.metadata;
    let mut patch = json!({});
    if bin.is_changed() {
        patch.set("endpoints", json!(bin.endpoints));
    }
    if let Some(labels) = labels_patch(meta.labels.as_ref(), &slot.labels) {
        patch.set(["metadata", "labels"], labels);
    }
    if let Some(annotations) = labels_patch(meta.annotations.as_ref(), &slot.annotations) {
        patch.set(["metadata", "annotations"], annotations);
    }
    if controller(meta).is_none() {
        let mut owners = meta.owner_references.clone().unwrap_or_default();
        owners.retain(|owner| owner.uid != slot.owner.uid);
        owners.push(slot.owner.clone());
        patch.set(["metadata", "ownerReferences"], json!(owners));
    }
    (patch != Value::Object(serde_json::Map::new())).then(|| Action::Patch {
        target: Target::of::<EndpointSlice>(meta),
        subresource: None,
        resource_version: meta.resource_version.clone(),
        patch,
    })
}

pub fn delete(slice: &EndpointSlice) -> Action {
    Action::Delete {
        target: Target::of::<EndpointSlice>(&slice.metadata),
        resource_version: None,
        grace_period_seconds: None,
        propagation: None,
    }
}
