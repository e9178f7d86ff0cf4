//! The objects that the manifests folder, releases and Compose projects never delete, because that may delete data.

use crate::json_fields::{list, text};
use serde_json::Value;

/// The API version and kind of the objects that have data, or take it along.
pub const KINDS: [(&str, &str); 6] = [
    ("v1", "Namespace"),
    ("v1", "PersistentVolume"),
    ("v1", "PersistentVolumeClaim"),
    ("apiextensions.k8s.io/v1", "CustomResourceDefinition"),
    ("helm.cattle.io/v1", "HelmChart"),
    // Without its values, a chart may drop its claims.
    ("helm.cattle.io/v1", "HelmChartConfig"),
];

/// They only steer the garbage collector.
const HARMLESS_FINALIZERS: [&str; 2] = ["foregroundDeletion", "orphan"];

pub fn is_data_kind(kind: &str) -> bool {
    KINDS.iter().any(|(_, known)| *known == kind)
}

/// Whether the object alone shows that its deletion may delete data. That of an owner of such a kind may too.
pub fn may_hold_data(object: &Value) -> bool {
    let policy = "/spec/persistentVolumeClaimRetentionPolicy/whenDeleted";
    is_data_kind(text(object, "/kind"))
        || text(object, policy) == "Delete"
        || has_operator_finalizer(object)
}

/// With a finalizer, an operator removes what it has made for a custom resource, such as a database.
fn has_operator_finalizer(object: &Value) -> bool {
    let (group, _) = text(object, "/apiVersion")
        .split_once('/')
        .unwrap_or_default();
    let is_custom =
        group == "snapshot.storage.k8s.io" || group.contains('.') && !group.ends_with(".k8s.io");
    let mut finalizers = list(object, "/metadata/finalizers").iter();
    is_custom && finalizers.any(|name| HARMLESS_FINALIZERS.iter().all(|known| name != known))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn data_goes_with_a_kind_a_retention_policy_or_an_operators_finalizer() {
        for (api_version, kind, finalizer, when_deleted, expected) in [
            ("v1", "PersistentVolumeClaim", None, "", true),
            ("v1", "Namespace", None, "", true),
            ("helm.cattle.io/v1", "HelmChart", None, "", true),
            ("apps/v1", "StatefulSet", None, "Retain", false),
            ("apps/v1", "StatefulSet", None, "Delete", true),
            ("example.com/v1", "Database", None, "", false),
            ("example.com/v1", "Database", Some("orphan"), "", false),
            (
                "example.com/v1",
                "Database",
                Some("example.com/drop"),
                "",
                true,
            ),
            (
                "networking.k8s.io/v1",
                "Ingress",
                Some("example.com/dns"),
                "",
                false,
            ),
            ("v1", "Service", Some("example.com/dns"), "", false),
        ] {
            let object = json!({
                "apiVersion": api_version, "kind": kind,
                "metadata": {"finalizers": finalizer.as_slice()},
                "spec": {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": when_deleted}},
            });
            assert_eq!(may_hold_data(&object), expected, "{object}");
        }
    }
}
