//! The cluster's generation, as API clients see it. Each restore and each recovery begins a new one.
//!
//! The ConfigMap is a copy of what the nodes know. A restored server writes it before any controller starts, and the
//! leader undoes changes. A cluster that was never restored has none.

use k8s_openapi::api::core::v1::ConfigMap;

/// The ConfigMap's namespace.
pub const NAMESPACE: &str = "kube-system";
/// The ConfigMap's name.
pub const NAME: &str = "coracle-generation";
/// The key of the generation's random ID.
pub const ID: &str = "id";
/// The key of a number that grows with each restore, recovery and confirmation.
pub const NUMBER: &str = "number";
/// The key of the whole generation as JSON, from which a restore learns a snapshot's ancestry.
pub const ANCESTRY: &str = "ancestry";
/// The key that is `true` while a cluster that was restored on an empty board may be a rehearsal.
pub const UNCONFIRMED: &str = "unconfirmed";
/// The command that makes such a cluster the real one.
pub const CONFIRM_COMMAND: &str = "coracle snapshot confirm";

/// Returns the generation's ID.
pub fn id(record: &ConfigMap) -> Option<&str> {
    record.data.as_ref()?.get(ID).map(String::as_str)
}

/// Whether the cluster may be a rehearsal, which must take nothing from the cluster that it was copied from.
pub fn is_unconfirmed(record: &ConfigMap) -> bool {
    let value = record.data.as_ref().and_then(|data| data.get(UNCONFIRMED));
    value.is_some_and(|value| value == "true")
}
