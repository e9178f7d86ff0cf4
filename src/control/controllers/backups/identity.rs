//! How a cluster signs its backups, so that it can tell them from those of a copy of itself.

use super::jobs::variable;
use super::schedule::{CLUSTER, UNCONFIRMED};
use crate::cluster_state::ClusterState;
use coracle_records::generation;
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::Value;

/// As long as restic's short IDs.
const ID_CHARS: usize = 8;

pub struct Identity {
    /// The cluster's ID. After a restore, a dot and the generation's ID follow.
    pub tag: String,
    /// The cluster may be a rehearsal.
    pub is_unconfirmed: bool,
}

impl Identity {
    /// `None` until a new cluster has its system namespace.
    pub fn of(state: &ClusterState) -> Option<Identity> {
        let namespace = generation::NAMESPACE.to_owned();
        let system = state.namespaces.get(&(String::new(), namespace.clone()))?;
        let record = state
            .generations
            .get(&(namespace, generation::NAME.to_owned()));

        let cluster = system.metadata.uid.as_deref()?;
        let tag = match record.and_then(|record| generation::id(record)) {
            Some(generation) => format!("{cluster:.ID_CHARS$}.{generation:.ID_CHARS$}"),
            None => format!("{cluster:.ID_CHARS$}"),
        };
        Some(Identity {
            tag,
            is_unconfirmed: record.is_some_and(|record| generation::is_unconfirmed(record)),
        })
    }

    /// Whether the tag is that of any generation of this cluster.
    pub fn is_same_cluster(&self, tag: &str) -> bool {
        self.tag.split('.').next() == tag.split('.').next()
    }
}

/// Whether the leader has yet to tell a backup's template of this generation, or of its confirmation.
pub fn lags_behind(job_spec: &Value, record: &ConfigMap) -> bool {
    let id = generation::id(record).unwrap_or_default();
    let suffix = format!(".{id:.ID_CHARS$}");
    let has_id = variable(job_spec, CLUSTER).is_some_and(|tag| tag.ends_with(&suffix));
    let is_unconfirmed = variable(job_spec, UNCONFIRMED) == Some("yes");
    !has_id || is_unconfirmed != generation::is_unconfirmed(record)
}
