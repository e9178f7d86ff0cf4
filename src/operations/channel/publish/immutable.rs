//! Finds changes between two releases that the API refuses. Jobs are exempt, because a site replaces a changed Job.
//!
//! Manifests lack the server's defaults, so only certain changes count. A site's dry run finds the others.

use coracle_compose::existing::holds_data;
use coracle_object::json_fields::{boolean, text};
use coracle_object::quantity::Quantity;
use serde_json::Value;
use std::cmp::Ordering;

const CLASS: &str = "/spec/storageClassName";
const STORAGE: &str = "/spec/resources/requests/storage";

fn immutable_fields(old: &Value) -> &'static [&'static str] {
    match text(old, "/kind") {
        // Sites fit a Compose project's claim to the one that they have.
        _ if holds_data(old) => &[],
        "Deployment" | "DaemonSet" | "ReplicaSet" => &["/spec/selector"],
        "StatefulSet" => &[
            "/spec/selector",
            "/spec/serviceName",
            "/spec/podManagementPolicy",
            "/spec/volumeClaimTemplates",
        ],
        "Service" => &["/spec/clusterIP"],
        "PersistentVolumeClaim" => &[
            "/spec/accessModes",
            "/spec/storageClassName",
            "/spec/volumeMode",
            "/spec/volumeName",
            "/spec/selector",
        ],
        "PersistentVolume" => &[
            "/spec/hostPath/path",
            "/spec/local/path",
            "/spec/nfs",
            "/spec/csi/volumeHandle",
            "/spec/volumeMode",
        ],
        "ConfigMap" | "Secret" if boolean(old, "/immutable") => {
            &["/immutable", "/type", "/data", "/binaryData", "/stringData"]
        }
        "Secret" => &["/type"],
        "RoleBinding" | "ClusterRoleBinding" => &["/roleRef/kind", "/roleRef/name"],
        "StorageClass" => &[
            "/provisioner",
            "/parameters",
            "/reclaimPolicy",
            "/volumeBindingMode",
        ],
        "PriorityClass" => &["/value"],
        "GatewayClass" => &["/spec/controllerName"],
        "IngressClass" => &["/spec/controller"],
        "RuntimeClass" => &["/handler"],
        "CustomResourceDefinition" => &["/spec/scope", "/spec/names/kind"],
        _ => &[],
    }
}

/// Removes empty fields, and those that state their default.
fn remove_defaults(value: &mut Value) {
    const DEFAULTS: [(&str, &str); 8] = [
        ("apiVersion", "v1"),
        ("kind", "PersistentVolumeClaim"),
        ("phase", "Pending"),
        ("podManagementPolicy", "OrderedReady"),
        ("reclaimPolicy", "Delete"),
        ("type", "Opaque"),
        ("volumeBindingMode", "Immediate"),
        ("volumeMode", "Filesystem"),
    ];
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_defaults),
        Value::Object(fields) => fields.retain(|name, field| {
            remove_defaults(field);
            match field {
                Value::Null => false,
                Value::String(text) => {
                    !text.is_empty() && !DEFAULTS.contains(&(name.as_str(), text.as_str()))
                }
                Value::Array(items) => !items.is_empty(),
                Value::Object(fields) => !fields.is_empty(),
                _ => true,
            }
        }),
        _ => {}
    }
}

/// Returns paths such as `spec.selector`.
pub(super) fn changed_fields(old: &Value, new: &Value) -> Vec<String> {
    let Some(schema) = coracle_schema::kind(text(new, "/apiVersion"), text(new, "/kind")) else {
        return Vec::new();
    };
    let mut changed = immutable_fields(old).to_vec();
    let [old, new] = [old, new].map(|object| {
        let mut object = object.clone();
        coracle_schema::normalize(schema, &mut object);
        remove_defaults(&mut object);
        object
    });

    changed.retain(|pointer| {
        let is_assigned_by_cluster = [
            "/spec/clusterIP",
            "/spec/storageClassName",
            "/spec/volumeName",
        ]
        .contains(pointer);
        match (old.pointer(pointer), new.pointer(pointer)) {
            (None, Some(value)) if is_assigned_by_cluster => value == "None",
            (Some(_), None) if is_assigned_by_cluster => false,
            (before, after) => before != after,
        }
    });

    changed
        .iter()
        .map(|pointer| pointer.trim_start_matches('/').replace('/', "."))
        .collect()
}

/// What sites do with a claim whose size or class has changed.
pub(super) fn claim_warning(old: &Value, new: &Value) -> Option<&'static str> {
    if holds_data(new) && text(old, CLASS) != text(new, CLASS) {
        return Some(
            "keeps its class at the sites that have it; to replicate it, run `coracle volume replicate` there",
        );
    }

    let size = |claim: &Value| {
        Quantity::parse(text(claim, STORAGE))
            .ok()
            .map(|size| size.value())
    };
    match size(new)?.cmp(&size(old)?) {
        Ordering::Equal => None,
        Ordering::Less => Some("is smaller than before; volumes that are larger keep their size"),
        Ordering::Greater => Some(
            "grows; sites refuse the release unless its class allows expansion, which coracle-local-path does not",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_resized_claim_is_a_warning() {
        let claim = |size: &str| json!({"spec": {"resources": {"requests": {"storage": size}}}});
        let warning = |size| claim_warning(&claim("1Gi"), &claim(size));
        assert_eq!(warning("1024Mi"), None);
        assert!(warning("2Gi").unwrap().contains("grows"));
        assert!(warning("1Mi").unwrap().contains("keep their size"));
    }

    #[test]
    fn only_certain_changes_count() {
        let claim = |size: &str| json!({"resources": {"requests": {"storage": size}}});
        let templates = |size: &str| json!({"volumeClaimTemplates": [{"spec": claim(size)}]});
        let selector = |app: &str| json!({"selector": {"matchLabels": {"app": app}}});
        for (kind, old, new, expected) in [
            (
                "apps/v1 Deployment",
                selector("a"),
                selector("b"),
                "spec.selector",
            ),
            (
                "example.com/v1 Deployment",
                selector("a"),
                selector("b"),
                "",
            ),
            ("batch/v1 Job", selector("a"), selector("b"), ""),
            (
                "apps/v1 StatefulSet",
                templates("1Gi"),
                templates("2Gi"),
                "spec.volumeClaimTemplates",
            ),
            (
                "apps/v1 StatefulSet",
                templates("1Gi"),
                templates("1024Mi"),
                "",
            ),
            (
                "apps/v1 StatefulSet",
                json!({}),
                json!({"podManagementPolicy": "OrderedReady"}),
                "",
            ),
            (
                "v1 Service",
                json!({}),
                json!({"clusterIP": "None"}),
                "spec.clusterIP",
            ),
            (
                "v1 PersistentVolumeClaim",
                json!({}),
                json!({"storageClassName": "a"}),
                "",
            ),
            ("v1 PersistentVolumeClaim", claim("1Gi"), claim("2Gi"), ""),
            ("v1 PersistentVolumeClaim", claim("2Gi"), claim("1Gi"), ""),
        ] {
            let (version, kind) = kind.split_once(' ').unwrap();
            let [old, new] =
                [old, new].map(|spec| json!({"apiVersion": version, "kind": kind, "spec": spec}));
            assert_eq!(changed_fields(&old, &new).join(" "), expected, "{new}");
        }
    }
}
