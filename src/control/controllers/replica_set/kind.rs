//! The differences between ReplicaSet and ReplicationController.

use crate::cluster_state::{Change, ClusterState, Key, PackedReplicaSet, Table, Watched};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::{ReplicaSet, ReplicaSetSpec, ReplicaSetStatus};
use k8s_openapi::api::core::v1::ReplicationController;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use std::borrow::Cow;

/// The controllers for the two kinds.
pub type ReplicaSets = super::ReplicaController<PackedReplicaSet>;
pub type ReplicationControllers = super::ReplicaController<ReplicationController>;

/// A kind that keeps a number of pods running.
pub trait ReplicaKind: Watched + Resource<Scope = NamespaceResourceScope> {
    const CONTROLLER: &'static str;
    /// Whether the status has a field for terminating pods.
    const COUNTS_TERMINATING: bool;

    fn table(state: &ClusterState) -> &Table<Self>;
    /// The object's key, if the change is about this kind.
    fn changed(change: &Change) -> Option<Key>;
    /// The pod selector. It is needed for every set when a pod has no owner, so this decodes nothing.
    fn selector(&self) -> Cow<'_, LabelSelector>;
    /// Converts the object to a ReplicaSet.
    fn to_replica_set(&self) -> serde_json::Result<ReplicaSet>;
}

impl ReplicaKind for PackedReplicaSet {
    const CONTROLLER: &'static str = "replicaset-controller";
    const COUNTS_TERMINATING: bool = true;

    fn table(world: &ClusterState) -> &Table<PackedReplicaSet> {
        &world.replica_sets
    }

    fn changed(change: &Change) -> Option<Key> {
        match change {
            Change::ReplicaSet(diff) => diff.key(),
            _ => None,
        }
    }

    fn selector(&self) -> Cow<'_, LabelSelector> {
        Cow::Borrowed(&self.spec.selector)
    }

    fn to_replica_set(&self) -> serde_json::Result<ReplicaSet> {
        self.unpack()
    }
}

impl ReplicaKind for ReplicationController {
    const CONTROLLER: &'static str = "replication-controller";
    const COUNTS_TERMINATING: bool = false;

    fn table(state: &ClusterState) -> &Table<ReplicationController> {
        &state.replication_controllers
    }

    fn changed(change: &Change) -> Option<Key> {
        match change {
            Change::ReplicationController(diff) => diff.key(),
            _ => None,
        }
    }

    fn selector(&self) -> Cow<'_, LabelSelector> {
        Cow::Owned(LabelSelector {
            match_labels: self.spec.as_ref().and_then(|spec| spec.selector.clone()),
            ..LabelSelector::default()
        })
    }

    fn to_replica_set(&self) -> serde_json::Result<ReplicaSet> {
        let selector = self.selector().into_owned();
        let spec = self.spec.clone().unwrap_or_default();
        let spec = ReplicaSetSpec {
            min_ready_seconds: spec.min_ready_seconds,
            replicas: spec.replicas,
            selector,
            template: spec.template,
        };
        // Both statuses have the same fields.
        let status = serde_json::json!(self.status);
        Ok(ReplicaSet {
            metadata: self.metadata.clone(),
            spec,
            status: coracle_client::codecs::from_value::<Option<ReplicaSetStatus>>(&status)?,
        })
    }
}
