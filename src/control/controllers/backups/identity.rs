//! How a cluster signs its backups, so that it can tell them from those of a copy of itself.

use super::jobs::variable;
use super::schedule::{CLUSTER, UNCONFIRMED};
use crate::cluster_state::ClusterState;
use coracle_records::generation::{self, ServingMode};
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::Value;

/// As long as restic's short IDs.
const ID_CHARS: usize = 8;
pub const ON_BRANCH: &str = "branch";

pub struct Identity {
    /// The cluster's ID. After a restore, a dot and the generation's ID follow.
    pub tag: String,
    pub mode: ServingMode,
    /// See [`lineage`].
    pub lineage: String,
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
            mode: record
                .map(|record| ServingMode::of(record))
                .unwrap_or_default(),
            lineage: record.map(|record| lineage(record)).unwrap_or_default(),
        })
    }

    /// Whether the tag is that of any generation of this cluster.
    pub fn is_same_cluster(&self, tag: &str) -> bool {
        self.tag.split('.').next() == tag.split('.').next()
    }
}

/// The generations whose branches this one continues, by their IDs as in tags.
pub fn lineage(record: &ConfigMap) -> String {
    let ids = generation::lineage(record).into_iter();
    let ids: Vec<String> = ids.map(|id| format!("{:08x}", id >> 32)).collect();
    ids.join(" ")
}

/// The value of [`UNCONFIRMED`]: what a backup does in another cluster's repository.
pub fn unconfirmed(mode: ServingMode) -> &'static str {
    match mode {
        ServingMode::Full => "no",
        ServingMode::Provisional | ServingMode::Pending => ON_BRANCH,
        ServingMode::Rehearsal | ServingMode::Removed => "yes",
    }
}

/// Whether the leader has yet to tell a backup's template of this generation, or of its confirmation.
pub fn lags_behind(job_spec: &Value, record: &ConfigMap) -> bool {
    let id = generation::id(record).unwrap_or_default();
    let suffix = format!(".{id:.ID_CHARS$}");
    let has_id = variable(job_spec, CLUSTER).is_some_and(|tag| tag.ends_with(&suffix));
    let told = variable(job_spec, UNCONFIRMED).unwrap_or("no");
    !has_id || told != unconfirmed(ServingMode::of(record))
}
