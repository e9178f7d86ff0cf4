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
/// The key that is `true` while the cluster is a rehearsal.
pub const UNCONFIRMED: &str = "unconfirmed";
/// The command that makes a rehearsal the real cluster.
pub const CONFIRM_COMMAND: &str = "coracle snapshot confirm";

/// Returns the generation's ID.
pub fn id(record: &ConfigMap) -> Option<&str> {
    value(record, ID)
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
    /// Restored on an empty board, and not confirmed.
    Rehearsal,
    /// The node was removed from its cluster.
    Removed,
}

impl ServingMode {
    pub fn of(record: &ConfigMap) -> ServingMode {
        match value(record, UNCONFIRMED) {
            Some("true") => ServingMode::Rehearsal,
            _ => ServingMode::Full,
        }
    }

    /// Whether it may act as the one real cluster: announce addresses, send alerts, run backup schedules and report to a hub.
    pub fn is_authoritative(self) -> bool {
        self == ServingMode::Full
    }
}

/// Whether 0.4.0 lets this restore serve without a confirmation. To this version it is a rehearsal.
pub fn serves_unconfirmed(record: &ConfigMap) -> bool {
    ServingMode::of(record) == ServingMode::Rehearsal
        && matches!(value(record, "mode"), Some("pending" | "provisional"))
}

fn value<'a>(record: &'a ConfigMap, key: &str) -> Option<&'a str> {
    record.data.as_ref()?.get(key).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_stored_modes_of_0_4_are_rehearsals() {
        for (data, mode, has_served) in [
            (json!({"unconfirmed": "false"}), ServingMode::Full, false),
            (
                json!({"unconfirmed": "true"}),
                ServingMode::Rehearsal,
                false,
            ),
            (
                json!({"unconfirmed": "true", "mode": "pending"}),
                ServingMode::Rehearsal,
                true,
            ),
            (
                json!({"unconfirmed": "true", "mode": "provisional"}),
                ServingMode::Rehearsal,
                true,
            ),
        ] {
            let record = ConfigMap {
                data: serde_json::from_value(data).unwrap(),
                ..ConfigMap::default()
            };
            assert_eq!(ServingMode::of(&record), mode, "{record:?}");
            assert_eq!(serves_unconfirmed(&record), has_served, "{record:?}");
        }
    }
}
