//! The cluster's generation, as API clients see it. Each restore and each recovery begins a new one.
//!
//! The ConfigMap is a copy of what the nodes know. A restored server writes it before any controller starts, and the
//! leader undoes changes. Only the mode of an unconfirmed restore has no other record. A cluster that was never restored has none.

use k8s_openapi::api::core::v1::ConfigMap;
use std::collections::BTreeMap;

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
/// The key that lets such a cluster serve: `pending` or `provisional`. Without it, the cluster is a rehearsal.
pub const MODE: &str = "mode";
/// The command that makes such a cluster the real one.
pub const CONFIRM_COMMAND: &str = "coracle snapshot confirm";

/// Returns the generation's ID.
pub fn id(record: &ConfigMap) -> Option<&str> {
    record.data.as_ref()?.get(ID).map(String::as_str)
}

/// Returns the IDs of the generation and of those that it descends from or replaces.
pub fn lineage(record: &ConfigMap) -> Vec<u64> {
    #[derive(Default, serde::Deserialize)]
    struct Ancestry {
        id: u64,
        replaces: Vec<u64>,
        pending: Vec<u64>,
    }

    let text = record.data.as_ref().and_then(|data| data.get(ANCESTRY));
    let Some(Ok(ancestry)) = text.map(|text| serde_json::from_str::<Ancestry>(text)) else {
        return Vec::new();
    };
    [ancestry.replaces, ancestry.pending, vec![ancestry.id]].concat()
}

/// What a node may do for its cluster towards the outside, where it could compete with the real cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ServingMode {
    #[default]
    Full,
    /// Restored on an empty board, and without a sign of the original. It serves, but displaces nothing.
    Provisional,
    /// Restored on an empty board, and still looking for the original.
    Pending,
    /// It was declared a rehearsal, or has met the original.
    Rehearsal,
    /// The node was removed from its cluster.
    Removed,
}

impl ServingMode {
    pub fn of(record: &ConfigMap) -> ServingMode {
        let value = |key| Some(record.data.as_ref()?.get(key)?.as_str());
        match (value(UNCONFIRMED), value(MODE)) {
            (Some("true"), Some("provisional")) => ServingMode::Provisional,
            (Some("true"), Some("pending")) => ServingMode::Pending,
            (Some("true"), _) => ServingMode::Rehearsal,
            _ => ServingMode::Full,
        }
    }

    /// Writes the mode of an unconfirmed cluster into its record's data.
    pub fn store(self, data: &mut BTreeMap<String, String>) {
        match self {
            ServingMode::Provisional => data.insert(MODE.to_owned(), "provisional".to_owned()),
            ServingMode::Pending => data.insert(MODE.to_owned(), "pending".to_owned()),
            _ => data.remove(MODE),
        };
    }

    /// Whether it may announce addresses, send alerts and run backup schedules.
    pub fn serves(self) -> bool {
        matches!(self, ServingMode::Full | ServingMode::Provisional)
    }

    /// Whether it may also claim to be the one real cluster: by heartbeats, and at a hub.
    pub fn is_authoritative(self) -> bool {
        self == ServingMode::Full
    }
}
