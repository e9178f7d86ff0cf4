//! The tags by which a cluster tells its backups from those of a copy of itself.

use super::jobs::variable;
use super::schedule::{CLUSTER, UNCONFIRMED};
use coracle_records::generation::{self, ServingMode};
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::Value;

/// As long as restic's short IDs.
const ID_CHARS: usize = 8;

/// `uid` is that of the system namespace.
pub fn cluster_tag(uid: &str, record: Option<&ConfigMap>) -> String {
    match record.and_then(generation::id) {
        Some(generation) => format!("{uid:.ID_CHARS$}.{generation:.ID_CHARS$}"),
        None => format!("{uid:.ID_CHARS$}"),
    }
}

/// The generations whose branches this one continues, by their IDs as in tags.
pub fn lineage(record: &ConfigMap) -> String {
    let ids = generation::lineage(record).into_iter();
    let ids: Vec<String> = ids.map(|id| format!("{:08x}", id >> 32)).collect();
    ids.join(" ")
}

pub fn is_rehearsal(record: &ConfigMap) -> bool {
    ServingMode::of(record) != ServingMode::Full
}

/// Whether the leader has yet to tell a backup's template of this generation, or of its confirmation.
pub fn lags_behind(job_spec: &Value, record: &ConfigMap) -> bool {
    let id = generation::id(record).unwrap_or_default();
    let suffix = format!(".{id:.ID_CHARS$}");
    let has_id = variable(job_spec, CLUSTER).is_some_and(|tag| tag.ends_with(&suffix));
    let is_told_rehearsal = variable(job_spec, UNCONFIRMED) == Some("yes");
    !has_id || is_told_rehearsal != is_rehearsal(record)
}
