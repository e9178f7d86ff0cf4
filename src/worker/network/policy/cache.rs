//! The cluster's objects that policies need, cached from watch events.

use super::built_in_ingress::{Listener, listeners};
use super::compile::{compile, needs_others, relevant, vni_of};
use super::local_pods::LocalPods;
use super::rules::Rules;
use crate::catalog::View;
use coracle_client::cache::ObjectCache;
use coracle_client::informer::Event;
use coracle_object::network_policy::Policy;
use coracle_object::network_policy::fields::{ListedPod, Metadata, NamespaceFields, PodFields};
use coracle_object::vni;
use serde::Deserialize;
use serde_json::Value;
use std::net::IpAddr;

/// Applies a watch event. Returns whether a cached field changed, or the first list arrived.
fn apply_event<T, K: Ord + Clone, V: PartialEq>(
    cache: &mut ObjectCache<K, V>,
    event: Event<T>,
    key: impl Fn(&T) -> K,
    fields: impl Fn(T) -> Option<V>,
) -> bool {
    let mut changed = !cache.is_synced();
    cache.apply_changes(event, key, fields, |_, _, _| changed = true);
    changed
}

fn policy_key(policy: &Value) -> (String, String) {
    let name = |pointer| coracle_object::json_fields::text(policy, pointer).to_owned();
    (name("/metadata/namespace"), name("/metadata/name"))
}

/// The fields of a listed namespace.
#[derive(Debug, Clone, Deserialize)]
pub struct ListedNamespace {
    pub metadata: Metadata,
}

pub struct PolicyCache {
    pub own: LocalPods,
    policies: ObjectCache<(String, String), Policy>,
    /// Pods of other nodes. Not synced: they are not watched.
    others: ObjectCache<(String, String), PodFields>,
    namespaces: ObjectCache<String, NamespaceFields>,
    /// `None` until Services have been listed.
    ingress: Option<Vec<Listener>>,
}

impl PolicyCache {
    pub fn new(own: LocalPods) -> PolicyCache {
        PolicyCache {
            own,
            ingress: None,
            policies: ObjectCache::default(),
            others: ObjectCache::default(),
            namespaces: ObjectCache::default(),
        }
    }

    pub fn on_policy(&mut self, event: Event<Value>) -> bool {
        apply_event(&mut self.policies, event, policy_key, |policy| {
            Some(Policy::parse(&policy))
        })
    }

    pub fn on_pod(&mut self, event: Event<ListedPod>) -> bool {
        let key = |pod: &ListedPod| (pod.metadata.namespace.clone(), pod.metadata.name.clone());
        apply_event(&mut self.others, event, key, ListedPod::fields)
    }

    pub fn on_namespace(&mut self, event: Event<ListedNamespace>) -> bool {
        let key = |one: &ListedNamespace| one.metadata.name.clone();
        let fields = |one: ListedNamespace| Some(one.metadata.into());
        apply_event(&mut self.namespaces, event, key, fields)
    }

    pub fn on_view(&mut self, view: &View) -> bool {
        let ingress = view.is_complete().then(|| listeners(view));
        std::mem::replace(&mut self.ingress, ingress) != self.ingress
    }

    /// Clears the pods of other nodes, when they are not watched any more.
    pub fn clear_others(&mut self) {
        self.others = ObjectCache::default();
    }

    pub fn has_others(&self) -> bool {
        self.others.is_synced() && self.ingress.is_some()
    }

    /// Whether the rules need the pods of other nodes; `None`: policies or namespaces have not been listed yet.
    pub fn needs_others(&self) -> Option<bool> {
        let own: Vec<&PodFields> = self.own.pods().collect();
        let is_synced = self.policies.is_synced() && self.namespaces.is_synced();
        is_synced.then(|| needs_others(&self.relevant(), &own, self.namespaces.objects()))
    }

    /// Addresses of this node's pods with a virtual network of their own.
    pub fn networks(&self) -> Vec<(IpAddr, u32)> {
        let namespaces = self.namespaces.objects();
        let pods = self.own.pods().map(|pod| (pod, vni_of(pod, namespaces)));
        pods.filter(|(_, vni)| *vni != vni::DEFAULT)
            .flat_map(|(pod, vni)| pod.addresses.iter().map(move |at| (*at, vni)))
            .collect()
    }

    /// This node's rules from the cached objects. Unknown pods match no peer.
    pub fn rules(&self) -> Rules {
        let own: Vec<&PodFields> = self.own.pods().collect();
        let others: Vec<&PodFields> = self.others.objects().values().collect();
        let ingress = self.ingress.as_deref().unwrap_or_default();
        compile(
            &self.relevant(),
            &own,
            &others,
            ingress,
            self.namespaces.objects(),
        )
    }

    fn relevant(&self) -> Vec<&Policy> {
        let own: Vec<&PodFields> = self.own.pods().collect();
        relevant(self.policies.objects().values(), &own)
    }
}
