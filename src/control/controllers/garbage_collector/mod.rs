//! The garbage collector: deletes objects whose last owner is gone, and removes the `foregroundDeletion` and `orphan`
//! finalizers of owners once their dependents are deleted or released.
//!
//! Invariant: an object is deleted only if all its owners are known to be gone. An owner of a kind that is not served,
//! or any API error except "not found", leads to no deletion.
//! <https://kubernetes.io/docs/concepts/architecture/garbage-collection/>

use super::action::{Action, Plan, Target};
use super::cluster_state::ownership_graph::{
    FOREGROUND, Graph, Node, ORPHAN, OwnerReferenceFields, OwnerState, graph_key, key_uid, uid_bits,
};
use super::cluster_state::{Change, ClusterState, Key};
use super::runner::Controller;
use coracle_client::recorder::Kind;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub struct GarbageCollector;

impl Controller for GarbageCollector {
    fn name(&self) -> &'static str {
        "garbage-collector-controller"
    }

    fn affected_keys(&self, _: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Ownership(uid) => vec![graph_key(*uid)],
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, _: Timestamp) -> Plan {
        let node = key_uid(key).and_then(|uid| state.graph.get(uid));
        Plan::of(node.map_or_else(Vec::new, |node| actions(&state.graph, node)))
    }
}

fn actions(graph: &Graph, node: &Node) -> Vec<Action> {
    let uid = uid_bits(&node.meta.uid);
    if node.meta.orphans_dependents() {
        let mut actions: Vec<Action> = graph
            .dependents(uid)
            .map(|dependent| remove_owners(dependent, |owner| uid_bits(&owner.uid) == uid))
            .collect();
        actions.push(without_finalizer(node, ORPHAN));
        return actions;
    }
    if node.meta.waits_for_dependents() {
        // Dependents have their own reconcile, which sees that this owner waits for them.
        if blocking_dependents(graph, uid).any(|dependent| !waits_for(graph, dependent, uid)) {
            return Vec::new();
        }
        return vec![without_finalizer(node, FOREGROUND)];
    }
    if node.meta.is_ending() {
        return Vec::new();
    }
    collect(graph, node)
}

/// The dependents that block the foreground deletion of an owner.
fn blocking_dependents(graph: &Graph, owner: u128) -> impl Iterator<Item = &Node> {
    graph.dependents(owner).filter(move |dependent| {
        let mut owners = dependent.meta.owners().iter();
        owners.any(|o| uid_bits(&o.uid) == owner && o.block_owner_deletion == Some(true))
    })
}

/// Whether `node` waits for `owner`, directly or through other objects. Without this check, owners in a cycle would
/// wait forever.
fn waits_for(graph: &Graph, node: &Node, owner: u128) -> bool {
    let mut seen = BTreeSet::new();
    let mut left = vec![node];
    while let Some(node) = left.pop() {
        let uid = uid_bits(&node.meta.uid);
        if uid == owner {
            return true;
        }
        if node.meta.waits_for_dependents() && seen.insert(uid) {
            left.extend(blocking_dependents(graph, uid));
        }
    }
    false
}

/// Actions for an object that is not being deleted itself.
fn collect(graph: &Graph, node: &Node) -> Vec<Action> {
    let owners = node.meta.owners();
    let states: Vec<OwnerState> = owners
        .iter()
        .map(|owner| graph.owner(node, owner))
        .collect();
    let any = |state| states.contains(&state);
    if owners.is_empty() || states.iter().all(|state| *state == OwnerState::Present) {
        return Vec::new();
    }
    let invalid = owners.iter();
    let invalid = invalid.filter(|owner| graph.is_in_other_namespace(node, owner));
    let mut actions: Vec<Action> = invalid
        .map(|owner| invalid_namespace_event(node, owner))
        .collect();
    if any(OwnerState::Unresolvable) {
        return actions;
    }
    // Our cache may be older than the owner: ask the API before deleting.
    let absent = owners.iter().zip(&states);
    let absent = absent.filter(|(_, state)| **state == OwnerState::Absent);
    for (owner, _) in absent {
        let Some(target) = owner_target(graph, node, owner) else {
            return actions;
        };
        actions.push(Action::ConfirmGone(target));
    }
    if any(OwnerState::Present) {
        let solid = |owner: &OwnerReferenceFields| graph.owner(node, owner) == OwnerState::Present;
        actions.push(remove_owners(node, |owner| !solid(owner)));
        return actions;
    }
    let has_dependents = graph.dependents(uid_bits(&node.meta.uid)).next().is_some();
    let propagation =
        if any(OwnerState::Waiting) && has_dependents || node.meta.has_finalizer(FOREGROUND) {
            "Foreground"
        } else if node.meta.has_finalizer(ORPHAN) {
            "Orphan"
        } else {
            "Background"
        };
    actions.push(Action::Delete {
        target: target(node),
        // Its owners may have changed meanwhile.
        resource_version: Some(node.meta.resource_version.clone()),
        grace_period_seconds: None,
        propagation: Some(propagation),
    });
    actions
}

fn target(node: &Node) -> Target {
    let resource = &node.resource;
    Target {
        api_version: resource.api_version.clone().into(),
        kind: resource.kind.clone().into(),
        group: resource.group.clone().into(),
        version: resource.version.clone().into(),
        plural: resource.plural.clone().into(),
        namespace: node.meta.namespace.clone(),
        name: node.meta.name.clone(),
        uid: node.meta.uid.clone(),
    }
}

/// The event for an owner in another namespace. Owners must be in their dependent's namespace or cluster-scoped.
fn invalid_namespace_event(node: &Node, owner: &OwnerReferenceFields) -> Action {
    let namespace = &node.meta.namespace;
    let message = format!(
        "ownerRef [{}/{}, namespace: {namespace}, name: {}, uid: {}] does not exist in namespace {namespace:?}",
        owner.api_version, owner.kind, owner.name, owner.uid
    );
    let reason = "OwnerRefInvalidNamespace";
    Action::event(&target(node), Kind::Warning, reason, message)
}

/// The owner's API address. `None`: its kind is not served.
fn owner_target(graph: &Graph, node: &Node, owner: &OwnerReferenceFields) -> Option<Target> {
    let resource = graph.resource(owner)?;
    Some(Target {
        api_version: resource.api_version.clone().into(),
        kind: resource.kind.clone().into(),
        group: resource.group.clone().into(),
        version: resource.version.clone().into(),
        plural: resource.plural.clone().into(),
        namespace: if resource.namespaced {
            node.meta.namespace.clone()
        } else {
            String::new()
        },
        name: owner.name.clone(),
        uid: owner.uid.clone(),
    })
}

/// Removes the selected owner references from the object.
fn remove_owners(node: &Node, which: impl Fn(&OwnerReferenceFields) -> bool) -> Action {
    let kept: Vec<OwnerReference> = node
        .meta
        .owners()
        .iter()
        .filter(|owner| !which(owner))
        .map(OwnerReference::from)
        .collect();
    // Write null instead of an empty list.
    let kept = Some(kept).filter(|kept| !kept.is_empty());
    patch(node, json!({"ownerReferences": kept}))
}

fn without_finalizer(node: &Node, name: &str) -> Action {
    let finalizers = node.meta.finalizers.iter().flatten();
    let kept: Vec<&String> = finalizers.filter(|f| *f != name).collect();
    let kept = Some(kept).filter(|kept| !kept.is_empty());
    patch(node, json!({"finalizers": kept}))
}

fn patch(node: &Node, metadata: Value) -> Action {
    Action::Patch {
        target: target(node),
        subresource: None,
        resource_version: Some(node.meta.resource_version.clone()),
        patch: json!({"metadata": metadata}),
    }
}

#[cfg(test)]
mod tests;
