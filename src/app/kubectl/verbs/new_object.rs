//! Builds new objects from flags, without asking the server.

use crate::discovery::Resource;
use anyhow::Context;
use coracle_object::decode;
use serde_json::{Value, json};

/// Kinds that this program creates itself: apiVersion, kind, plural, whether they are namespaced.
const KINDS: &[(&str, &str, &str, bool)] = &[
    ("v1", "ConfigMap", "configmaps", true),
    ("v1", "Namespace", "namespaces", false),
    ("v1", "Pod", "pods", true),
    ("v1", "ResourceQuota", "resourcequotas", true),
    ("v1", "Secret", "secrets", true),
    ("v1", "Service", "services", true),
    ("v1", "ServiceAccount", "serviceaccounts", true),
    ("apps/v1", "Deployment", "deployments", true),
    (
        "autoscaling/v2",
        "HorizontalPodAutoscaler",
        "horizontalpodautoscalers",
        true,
    ),
    ("batch/v1", "CronJob", "cronjobs", true),
    ("batch/v1", "Job", "jobs", true),
    ("networking.k8s.io/v1", "Ingress", "ingresses", true),
    (
        "policy/v1",
        "PodDisruptionBudget",
        "poddisruptionbudgets",
        true,
    ),
    (
        "rbac.authorization.k8s.io/v1",
        "ClusterRole",
        "clusterroles",
        false,
    ),
    (
        "rbac.authorization.k8s.io/v1",
        "ClusterRoleBinding",
        "clusterrolebindings",
        false,
    ),
    ("rbac.authorization.k8s.io/v1", "Role", "roles", true),
    (
        "rbac.authorization.k8s.io/v1",
        "RoleBinding",
        "rolebindings",
        true,
    ),
    (
        "scheduling.k8s.io/v1",
        "PriorityClass",
        "priorityclasses",
        false,
    ),
];

/// The resource of an object that this program created, without asking the server.
///
/// # Errors
/// `--overrides` changed the object to a kind that is not in `KINDS`.
pub fn resource_of(object: &Value) -> Result<Resource, anyhow::Error> {
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    let kind = object["kind"].as_str().unwrap_or_default();
    let (_, _, plural, namespaced) = KINDS
        .iter()
        .find(|(version, name, ..)| *version == api_version && *name == kind)
        .with_context(|| format!("no matches for kind {kind:?} in version {api_version:?}"))?;
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    Ok(Resource {
        group: group.to_owned(),
        version: version.to_owned(),
        plural: (*plural).to_owned(),
        singular: kind.to_lowercase(),
        kind: kind.to_owned(),
        namespaced: *namespaced,
        ..Resource::default()
    })
}

/// A new object with apiVersion, kind and metadata, including `creationTimestamp` as in Kubernetes' own types.
pub fn new_object(api_version: &str, kind: &str, name: &str) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"creationTimestamp": null, "name": name}})
}

/// Parses `key=value,key2=value2` as labels, with kubectl's error messages.
pub fn parse_labels(text: &str) -> Result<Value, anyhow::Error> {
    let mut labels = serde_json::Map::new();
    for pair in text.split(',') {
        let (key, value) = pair
            .split_once('=')
            .filter(|(_, value)| !value.contains('='))
            .with_context(|| format!("unexpected label spec: {pair}"))?;
        anyhow::ensure!(!key.is_empty(), "unexpected empty label key");
        labels.insert(key.to_owned(), json!(value));
    }
    Ok(Value::Object(labels))
}

/// Parses Kubernetes' `IntOrString`: a number if possible, otherwise a name.
pub fn int_or_string(text: &str) -> Value {
    text.parse::<i32>()
        .map_or(json!(text), |number| json!(number))
}

/// Applies an inline JSON or YAML patch to an object that this program created. The patch cannot change the kind.
pub fn with_overrides(mut object: Value, patch: &str) -> Result<Value, anyhow::Error> {
    let patch = decode::yaml(patch)
        .context("--overrides is not a JSON object")?
        .value;
    anyhow::ensure!(patch.is_object(), "--overrides is not a JSON object");
    json_patch::merge(&mut object, &patch);
    Ok(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_and_overrides() {
        assert_eq!(parse_labels("a=b,c=").unwrap(), json!({"a": "b", "c": ""}));
        for wrong in ["a", "=b", "a=b=c", ""] {
            assert!(parse_labels(wrong).is_err(), "{wrong}");
        }
        let object = with_overrides(
            json!({"spec": {"a": 1, "b": 2}}),
            r#"{"spec": {"a": null}}"#,
        );
        assert_eq!(object.unwrap(), json!({"spec": {"b": 2}}));
        assert!(with_overrides(json!({}), "[").is_err());
        assert!(resource_of(&json!({"kind": "Boat", "apiVersion": "v1"})).is_err());
    }
}
