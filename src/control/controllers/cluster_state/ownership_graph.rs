//! The ownership graph over all kinds, for the garbage collector.
//! <https://kubernetes.io/docs/concepts/architecture/garbage-collection/>
//!
//! It stores the uid, kind and namespace of every object. The metadata is only stored for objects that have owners or
//! whose deletion waits for others.

use super::table::Key;
use coracle_client::discovery::Resource;
use coracle_client::informer::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Finalizer: blocks the deletion of an owner until its blocking dependents are deleted.
pub const FOREGROUND: &str = "foregroundDeletion";
/// Finalizer: blocks the deletion of an owner until its dependents have dropped their owner references.
pub const ORPHAN: &str = "orphan";

/// The fields decoded from each object.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Meta {
    pub metadata: MetaFields,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MetaFields {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub owner_references: Option<Vec<OwnerReferenceFields>>,
    pub finalizers: Option<Vec<String>>,
    pub deletion_timestamp: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OwnerReferenceFields {
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub uid: String,
    pub controller: Option<bool>,
    pub block_owner_deletion: Option<bool>,
}

impl From<&OwnerReferenceFields> for OwnerReference {
    fn from(fields: &OwnerReferenceFields) -> OwnerReference {
        OwnerReference {
            api_version: fields.api_version.clone(),
            kind: fields.kind.clone(),
            name: fields.name.clone(),
            uid: fields.uid.clone(),
            controller: fields.controller,
            block_owner_deletion: fields.block_owner_deletion,
        }
    }
}

impl MetaFields {
    pub fn is_ending(&self) -> bool {
        self.deletion_timestamp.is_some()
    }

    pub fn has_finalizer(&self, name: &str) -> bool {
        self.finalizers.iter().flatten().any(|f| f == name)
    }

    pub fn owners(&self) -> &[OwnerReferenceFields] {
        self.owner_references.as_deref().unwrap_or_default()
    }

    /// Whether its deletion waits for its dependents' deletion.
    pub fn waits_for_dependents(&self) -> bool {
        self.is_ending() && self.has_finalizer(FOREGROUND)
    }

    /// Whether its deletion waits until its dependents have dropped their owner references.
    pub fn orphans_dependents(&self) -> bool {
        self.is_ending() && self.has_finalizer(ORPHAN)
    }
}

/// An object that has owners, or whose deletion waits for others.
#[derive(Debug)]
pub struct Node {
    pub resource: Arc<Resource>,
    pub meta: MetaFields,
}

/// The kind and namespace of an object.
#[derive(Debug, Clone)]
struct Location {
    resource: Arc<Resource>,
    namespace: Arc<str>,
}

/// Grows with the number of objects: about 100 bytes for each, plus the metadata of those with owners.
#[derive(Debug, Default)]
pub struct Graph {
    places: BTreeMap<u128, Location>,
    nodes: BTreeMap<u128, Node>,
    dependents: BTreeMap<u128, BTreeSet<u128>>,
    namespaces: BTreeSet<Arc<str>>,
    /// Kinds not listed yet. `None`: discovery has not finished.
    unlisted: Option<BTreeSet<String>>,
    /// All kinds of the first discovery have been listed. Those that come later delay nothing.
    is_synced: bool,
    resources: Vec<Arc<Resource>>,
    /// Namespaces in which objects were created or deleted since the last call of `take_changed_namespaces`.
    changed_namespaces: BTreeSet<Arc<str>>,
}

/// Identifies a kind by the collection that is watched.
fn collection(resource: &Resource) -> String {
    format!("{}/{}", resource.group, resource.plural)
}

/// Packs a uid into 16 bytes. A uid not in RFC 4122 format is hashed (FNV-1a). A collision affects only the user who
/// chose such uids, because every deletion also names the full uid.
pub fn uid_bits(uid: &str) -> u128 {
    let digits = || uid.bytes().filter(|b| *b != b'-');
    if uid.len() == 36 && digits().count() == 32 && digits().all(|b| b.is_ascii_hexdigit()) {
        let text: String = digits().map(char::from).collect();
        return u128::from_str_radix(&text, 16).unwrap_or_default();
    }
    uid.bytes()
        .fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d, |hash, byte| {
            (hash ^ u128::from(byte)).wrapping_mul(0x0100_0000_0000_0000_0000_013b)
        })
}

/// The state of an owner, as seen by a dependent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnerState {
    Present,
    /// Its deletion waits for its dependents.
    Waiting,
    /// No object has this uid, kind and namespace.
    Absent,
    /// It cannot be determined whether the owner exists: the API does not serve its kind in this version, or the
    /// dependent is cluster-scoped and the owner's kind is namespaced, so that the reference names no namespace.
    Unresolvable,
}

impl Graph {
    pub fn is_synced(&self) -> bool {
        self.is_synced || self.has_listed_own_kinds()
    }

    /// Whether only kinds of extension servers may be missing: a broken server must not stop all controllers.
    fn has_listed_own_kinds(&self) -> bool {
        let is_aggregated = |name: &String| {
            let mut resources = self.resources.iter();
            resources.any(|kind| kind.is_aggregated && collection(kind) == *name)
        };
        let unlisted = self.unlisted.as_ref();
        unlisted.is_some_and(|unlisted| unlisted.iter().all(is_aggregated))
    }

    /// Sets the kinds that exist.
    pub fn set_resources(&mut self, resources: &[Arc<Resource>]) {
        let known: BTreeSet<String> = self.resources.iter().map(|kind| collection(kind)).collect();
        let served: BTreeSet<String> = resources.iter().map(|kind| collection(kind)).collect();
        let unlisted = self.unlisted.get_or_insert_default();
        unlisted.retain(|name| served.contains(name));
        unlisted.extend(served.difference(&known).cloned());
        self.resources = resources.to_vec();
    }

    /// The kind that an owner reference names. `None`: the API does not serve it in this version.
    pub fn resource(&self, reference: &OwnerReferenceFields) -> Option<&Arc<Resource>> {
        self.resources.iter().find(|resource| {
            resource.kind == reference.kind
                && resource.served_versions.contains(&reference.api_version)
        })
    }

    /// Namespaces in which objects were created or deleted since the last call. Cluster-scoped objects are not
    /// included.
    pub fn take_changed_namespaces(&mut self) -> BTreeSet<Arc<str>> {
        let mut moved = std::mem::take(&mut self.changed_namespaces);
        moved.retain(|namespace| !namespace.is_empty());
        moved
    }

    /// The number of objects in a namespace, by group and plural.
    pub fn counts(&self, namespace: &str) -> BTreeMap<(&str, &str), usize> {
        let mut counts = BTreeMap::new();
        let places = self.places.values();
        for place in places.filter(|place| *place.namespace == *namespace) {
            let resource = &place.resource;
            let kind = (resource.group.as_str(), resource.plural.as_str());
            *counts.entry(kind).or_default() += 1;
        }
        counts
    }

    pub fn get(&self, uid: u128) -> Option<&Node> {
        self.nodes.get(&uid)
    }

    /// All objects that have owners, or whose deletion waits for others.
    #[cfg(test)]
    pub fn iter(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    pub fn dependents(&self, uid: u128) -> impl Iterator<Item = &Node> {
        let uids = self.dependents.get(&uid).into_iter().flatten();
        uids.filter_map(|uid| self.nodes.get(uid))
    }

    /// The state of an owner of `node`.
    pub fn owner(&self, node: &Node, reference: &OwnerReferenceFields) -> OwnerState {
        let Some(resource) = self.resource(reference) else {
            return OwnerState::Unresolvable;
        };
        if resource.namespaced && node.meta.namespace.is_empty() {
            return OwnerState::Unresolvable;
        }
        let uid = uid_bits(&reference.uid);
        let Some(place) = self.places.get(&uid) else {
            let unlisted = self.unlisted.as_ref();
            return if unlisted.is_some_and(|unlisted| unlisted.contains(&collection(resource))) {
                OwnerState::Unresolvable
            } else {
                OwnerState::Absent
            };
        };
        if self.is_in_other_namespace(node, reference)
            || place.resource.kind != resource.kind
            || place.resource.group != resource.group
        {
            return OwnerState::Absent;
        }
        match self.nodes.get(&uid) {
            Some(owner) if owner.meta.waits_for_dependents() => OwnerState::Waiting,
            _ => OwnerState::Present,
        }
    }

    /// Whether the owner exists in another namespace than the dependent, which makes the reference invalid.
    pub fn is_in_other_namespace(&self, node: &Node, reference: &OwnerReferenceFields) -> bool {
        let place = self.places.get(&uid_bits(&reference.uid));
        place.is_some_and(|place| {
            place.resource.namespaced && *place.namespace != *node.meta.namespace
        })
    }

    /// Applies an event of one kind. Returns the uids to reconcile.
    pub fn apply(&mut self, resource: &Arc<Resource>, event: Event<Meta>) -> BTreeSet<u128> {
        let mut touched = BTreeSet::new();
        if let (Event::Restarted(_), Some(unlisted)) = (&event, &mut self.unlisted) {
            let is_first = unlisted.remove(&collection(resource));
            self.is_synced |= self.has_listed_own_kinds();
            if is_first {
                // Their owners were unknown until now.
                let nodes = self.nodes.iter();
                let waiting = nodes.filter(|(_, node)| {
                    node.meta
                        .owners()
                        .iter()
                        .any(|owner| owner.kind == resource.kind)
                });
                touched.extend(waiting.map(|(uid, _)| *uid));
            }
        }
        let places = self.places.iter();
        let held = places.filter(|(_, place)| place.resource.is_same_kind(resource));
        let uid = |object: &Meta| uid_bits(&object.metadata.uid);
        let (removed, updated) = event.split(held.map(|(uid, _)| uid), uid);
        for object in updated {
            self.set(resource, object.metadata, &mut touched);
        }
        for uid in removed {
            self.remove(uid, &mut touched);
        }
        touched
    }

    fn set(
        &mut self,
        resource: &Arc<Resource>,
        mut meta: MetaFields,
        touched: &mut BTreeSet<u128>,
    ) {
        // Decoded lists have spare capacity.
        if let Some(owners) = &mut meta.owner_references {
            owners.shrink_to_fit();
        }
        let uid = uid_bits(&meta.uid);
        let namespace = self.intern(&meta.namespace);
        let place = Location {
            resource: resource.clone(),
            namespace: namespace.clone(),
        };
        if self.places.insert(uid, place).is_none() {
            self.changed_namespaces.insert(namespace);
        }
        let waits = meta.waits_for_dependents() || meta.orphans_dependents();
        let before = self.nodes.remove(&uid);
        if let Some(before) = &before {
            self.unlink(uid, &before.meta);
        }
        if waits {
            touched.insert(uid);
            touched.extend(self.dependents.get(&uid).into_iter().flatten());
        }
        let owners_before = before
            .as_ref()
            .map_or(&[][..], |before| before.meta.owners());
        if owners_before != meta.owners() {
            touched.insert(uid);
            // Owners that were waiting for it may be deleted now.
            touched.extend(owners_before.iter().map(|owner| uid_bits(&owner.uid)));
        }
        if meta.owners().is_empty() && !waits {
            return;
        }
        for owner in meta.owners() {
            self.dependents
                .entry(uid_bits(&owner.uid))
                .or_default()
                .insert(uid);
        }
        let resource = resource.clone();
        self.nodes.insert(uid, Node { resource, meta });
    }

    /// Interns the namespace: many objects share a few.
    fn intern(&mut self, namespace: &str) -> Arc<str> {
        if let Some(existing) = self.namespaces.get(namespace) {
            return existing.clone();
        }
        let new: Arc<str> = namespace.into();
        self.namespaces.insert(new.clone());
        new
    }

    fn remove(&mut self, uid: u128, touched: &mut BTreeSet<u128>) {
        if let Some(place) = self.places.remove(&uid) {
            self.changed_namespaces.insert(place.namespace);
        }
        if let Some(node) = self.nodes.remove(&uid) {
            self.unlink(uid, &node.meta);
            // Owners that were waiting for it may be deleted now.
            touched.extend(node.meta.owners().iter().map(|owner| uid_bits(&owner.uid)));
        }
        touched.extend(self.dependents.get(&uid).into_iter().flatten());
    }

    fn unlink(&mut self, uid: u128, meta: &MetaFields) {
        for owner in meta.owners() {
            let owner = uid_bits(&owner.uid);
            if let Some(dependents) = self.dependents.get_mut(&owner) {
                dependents.remove(&uid);
                if dependents.is_empty() {
                    self.dependents.remove(&owner);
                }
            }
        }
    }
}

/// The work queue key for a uid.
pub fn graph_key(uid: u128) -> Key {
    (String::new(), format!("{uid:032x}"))
}

/// The uid of such a key.
pub fn key_uid(key: &Key) -> Option<u128> {
    u128::from_str_radix(&key.1, 16).ok()
}
