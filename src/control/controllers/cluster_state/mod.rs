//! The cluster state: a cache of all objects that controllers need, with each kind watched once.
//!
//! It is updated by watches (`change_feed`) and by the results of the controllers' own writes, so that each decision
//! sees the effects of the previous one. Invariants: an object is never replaced by an older version; nothing here
//! writes, waits or sends requests. To save memory, only the necessary fields of pods are kept, and Deployments
//! and pod templates are stored as text (`packed_*`).

mod backup_secret;
mod change_feed;
mod condition;
pub mod custom_metrics;
pub mod custom_scale;
pub mod heartbeats;
mod index;
pub mod ownership_graph;
mod packed_cron_job;
mod packed_deployment;
mod packed_replica_set;
mod pod;
pub mod pod_usage;
mod small_map;
mod stand_in;
mod table;

pub use backup_secret::BackupSecret;
pub use change_feed::{ChangeFeed, Stream};
pub use condition::Condition;
pub use packed_cron_job::PackedCronJob;
pub use packed_deployment::PackedDeployment;
pub use packed_replica_set::PackedReplicaSet;
pub use pod::{ContainerStatusView, ContainerView, PodView, TerminatedView};
pub use table::{Diff, Key, ObjectId, Table, Watched, controller, key, labels};

use coracle_client::informer::{Event, Scope};
use coracle_object::json_fields::Fields;
use coracle_object::selector::FieldSelector;
use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1 as apps;
use k8s_openapi::api::autoscaling::v2 as autoscaling;
use k8s_openapi::api::batch::v1 as batch;
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::discovery::v1 as discovery;
use k8s_openapi::api::policy::v1 as policy;
use k8s_openapi::api::rbac::v1 as rbac;
use k8s_openapi::api::storage::v1 as storage;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One line per kind: field name, variant name, type, the scope of its watch, and its selector if that is searched.
macro_rules! cluster_state {
    ($($table:ident $variant:ident $kind:ty, $scope:expr $(, $selector:expr)?;)*) => {
        #[derive(Debug)]
        pub struct ClusterState {
            $(pub $table: Table<$kind>,)*
            /// Owners and dependents of all kinds.
            pub graph: ownership_graph::Graph,
            /// Resource usage of pods, and the scaling history of autoscalers.
            pub usage: pod_usage::Usage,
            /// Heartbeats of the nodes.
            pub heartbeats: heartbeats::Heartbeats,
            /// Recent failures of workloads' pods.
            pub replacements: crate::replacement_back_off::ReplacementBackOff,
            /// Other load balancers that have just written to Services.
            pub rivals: crate::load_balancer::Rivals,
        }

        impl Default for ClusterState {
            fn default() -> ClusterState {
                ClusterState {
                    $($table: Table::default()$(.with_selector($selector))?,)*
                    graph: ownership_graph::Graph::default(),
                    usage: pod_usage::Usage::default(),
                    heartbeats: heartbeats::Heartbeats::default(),
                    replacements: Default::default(),
                    rivals: Default::default(),
                }
            }
        }

        /// A change of the cluster state, as controllers receive it.
        #[derive(Debug)]
        pub enum Change {
            $($variant(Diff<$kind>),)*
            /// The owners or dependents of the object with this uid have changed.
            Ownership(u128),
            /// Objects were created or deleted in this namespace.
            ObjectCount(Arc<str>),
            /// New resource usage of pods is available.
            Usage,
            /// The time since the last heartbeat of this node has changed, or the node is missing while pods are bound
            /// to it.
            Heartbeat(String),
        }

        /// A watch event or measurement, before it is applied to the cluster state.
        #[derive(Debug)]
        pub enum ObjectChange {
            // Boxed, because each stream on the way to the runner moves the change, and a pod has kilobytes.
            $($variant(Box<Event<$kind>>),)*
            /// The kinds in the ownership graph.
            Kinds(Vec<Arc<coracle_client::discovery::Resource>>),
            /// Metadata of an object of such a kind.
            Meta(Arc<coracle_client::discovery::Resource>, Event<ownership_graph::Meta>),
            /// Resource usage of pods in namespaces with autoscalers.
            Usage(pod_usage::Measured),
            /// The nodes' leases.
            Heartbeats(heartbeats::LeaseRound),
        }

        impl ClusterState {
            /// Whether every kind has been listed. Nothing is reconciled before that.
            pub fn is_synced(&self) -> bool {
                self.graph.is_synced() $(&& self.$table.is_synced())*
            }

            /// The resourceVersion of every object, by kind.
            #[cfg(test)]
            pub fn versions(&self) -> BTreeMap<(&'static str, Key), Option<String>> {
                let mut versions = BTreeMap::new();
                $(for object in self.$table.iter() {
                    let meta = k8s_openapi::Metadata::metadata(object.as_ref());
                    versions.insert((stringify!($table), key(meta)), meta.resource_version.clone());
                })*
                versions
            }

            /// Applies a watch event or measurement.
            pub fn apply(&mut self, news: ObjectChange) -> Vec<Change> {
                match news {
                    $(ObjectChange::$variant(event) => {
                        self.$table.apply(*event).into_iter().map(Change::$variant).collect()
                    })*
                    ObjectChange::Kinds(kinds) => {
                        self.graph.set_resources(&kinds);
                        Vec::new()
                    }
                    ObjectChange::Meta(kind, event) => {
                        let touched = self.graph.apply(&kind, event);
                        let moved = self.graph.take_changed_namespaces().into_iter();
                        let touched = touched.into_iter().map(Change::Ownership);
                        touched.chain(moved.map(Change::ObjectCount)).collect()
                    }
                    ObjectChange::Usage(measured) => {
                        self.usage.measured = measured;
                        vec![Change::Usage]
                    }
                    ObjectChange::Heartbeats(round) => {
                        let touched = self.heartbeats.apply(round, &self.nodes, &self.pods);
                        touched.into_iter().map(Change::Heartbeat).collect()
                    }
                }
            }

            /// Applies the object that a write returned. Kinds that are not watched are ignored.
            pub fn apply_written(&mut self, object: &Value) -> Option<Change> {
                let (version, kind) = (object["apiVersion"].as_str()?, object["kind"].as_str()?);
                $(if is::<$kind>(version, kind) && is_watched(&$scope, object) {
                    return self.$table.apply_written(decode(object)?).map(Change::$variant);
                })*
                None
            }

            /// Applies a deletion that the API has confirmed.
            pub fn apply_deleted(&mut self, version: &str, kind: &str, key: &Key, uid: &str) -> Option<Change> {
                $(if is::<$kind>(version, kind) {
                    return self.$table.apply_deleted(key, uid).map(Change::$variant);
                })*
                None
            }
        }

        /// An informer for each kind, with the one for the ownership graph last.
        pub fn streams(client: &coracle_client::Client) -> Vec<change_feed::Stream> {
            vec![
                $(change_feed::watch_kind(client, $scope, ObjectChange::$variant),)*
                change_feed::watch_metadata(client),
            ]
        }
    };
}

cluster_state! {
    pods Pod PodView, Scope::default();
    nodes Node core::Node, Scope::default();
    namespaces Namespace core::Namespace, Scope::default();
    service_accounts ServiceAccount core::ServiceAccount, Scope::default();
    authorities Authority core::ConfigMap, Scope::named(super::root_ca::NAME);
    pools Pool core::ConfigMap, Scope::named(super::load_balancer::POOL.1);
    generations Generation core::ConfigMap, Scope::named(coracle_records::generation::NAME);
    volume_replacements Replacement core::ConfigMap, replacement_scope();
    cluster_roles ClusterRole rbac::ClusterRole, Scope::default();
    volumes Volume core::PersistentVolume, Scope::default();
    claims Claim core::PersistentVolumeClaim, Scope::default();
    classes Class storage::StorageClass, Scope::default();
    attachments Attachment storage::VolumeAttachment, Scope::default();
    drivers Driver storage::CSIDriver, Scope::default();
    deployments Deployment PackedDeployment, Scope::default();
    replica_sets ReplicaSet PackedReplicaSet, Scope::default();
    replication_controllers ReplicationController core::ReplicationController, Scope::default();
    daemon_sets DaemonSet apps::DaemonSet, Scope::default();
    stateful_sets StatefulSet apps::StatefulSet, Scope::default();
    revisions Revision apps::ControllerRevision, Scope::default();
    jobs Job batch::Job, Scope::default();
    cron_jobs CronJob PackedCronJob, Scope::default();
    services Service core::Service, Scope::default(), service_selector;
    endpoints Endpoints core::Endpoints, Scope::default();
    slices Slice discovery::EndpointSlice, Scope::default();
    disruption_budgets DisruptionBudget policy::PodDisruptionBudget, Scope::default();
    autoscalers Autoscaler autoscaling::HorizontalPodAutoscaler, Scope::default();
    quotas Quota core::ResourceQuota, Scope::default();
    token_secrets TokenSecret core::Secret, field_scope(super::token_secret::SELECTOR);
    backup_orders BackupOrder core::ConfigMap, backup_order_scope();
    backup_access BackupAccess core::Secret, backup_order_scope();
    backup_secrets BackupSecret BackupSecret, backup_secret_scope();
}

/// The Service's pod selector. `None`: it has none, or is an ExternalName Service, so that somebody else manages its
/// endpoints.
pub fn service_selector(service: &core::Service) -> Option<&BTreeMap<String, String>> {
    let spec = service.spec.as_ref()?;
    let selector = spec.selector.as_ref().filter(|labels| !labels.is_empty())?;
    (spec.type_.as_deref() != Some("ExternalName")).then_some(selector)
}

/// Whether the watch with this scope includes the object. Other objects must not be added, because no event would ever
/// remove them.
fn is_watched(scope: &Scope, object: &Value) -> bool {
    let fields = scope.field_selector.as_deref().unwrap_or_default();
    // The only label selector is the name of one label.
    let label = scope.label_selector.as_deref();
    label.is_none_or(|label| object.field(["metadata", "labels", label]).is_string())
        && FieldSelector::parse(fields, &[("type", "/type", "")])
            .is_ok_and(|selector| selector.matches_object(object))
}

fn replacement_scope() -> Scope {
    Scope {
        label_selector: Some(coracle_records::replacement::LABEL.to_owned()),
        ..field_scope(&format!(
            "metadata.namespace={}",
            coracle_records::replacement::NAMESPACE
        ))
    }
}

fn backup_order_scope() -> Scope {
    use coracle_records::cluster_backup::{NAME, NAMESPACE};
    field_scope(&format!(
        "metadata.namespace={NAMESPACE},metadata.name={NAME}"
    ))
}

fn backup_secret_scope() -> Scope {
    let namespace = coracle_records::cluster_backup::NAMESPACE;
    Scope {
        label_selector: Some(super::backups::SECRET_LABEL.to_owned()),
        ..field_scope(&format!("metadata.namespace={namespace}"))
    }
}

/// Only objects that match the field selector.
fn field_scope(selector: &str) -> Scope {
    Scope {
        field_selector: Some(selector.to_owned()),
        ..Scope::default()
    }
}

fn is<T: Resource>(version: &str, kind: &str) -> bool {
    T::API_VERSION == version && T::KIND == kind
}

/// Objects that cannot be decoded are ignored. The watch will report the error.
fn decode<T: DeserializeOwned>(object: &Value) -> Option<T> {
    coracle_client::codecs::from_value(object).ok()
}

impl ClusterState {
    /// Records a recommendation or scaling, and drops the history of deleted autoscalers.
    pub fn record_scaling(&mut self, note: &pod_usage::HistoryUpdate) {
        let autoscalers = &self.autoscalers;
        self.usage
            .history
            .retain(|key, _| autoscalers.get(key).is_some());
        if autoscalers.get(&note.autoscaler).is_some() {
            self.usage.add_record(note);
        }
    }

    /// A cluster state with these objects, for table tests.
    #[cfg(test)]
    pub fn of(objects: &[Value]) -> ClusterState {
        let mut state = ClusterState::default();
        for (index, object) in objects.iter().enumerate() {
            let mut object = object.clone();
            if object["metadata"]["resourceVersion"].is_null() {
                object["metadata"]["resourceVersion"] = (index + 1).to_string().into();
            }
            assert!(
                state.apply_written(&object).is_some(),
                "not a watched object: {object}"
            );
        }
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn objects_outside_the_watch_are_ignored() {
        let map = |name: &str| {
            json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"namespace": "a", "name": name, "resourceVersion": "1"}})
        };
        let mut state = ClusterState::default();
        assert!(state.apply_written(&map("other")).is_none());
        assert!(state.apply_written(&map(crate::root_ca::NAME)).is_some());
    }
}
