//! Restricts what a node's agent may write, as upstream's NodeRestriction does, in addition to RBAC and `node_limits`.
//! <https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/#noderestriction>

use crate::User;
use crate::node_limits::{SERVERS, node_of, volume_is_on};
use coracle_object::json_fields::{Fields, FieldsMut, list, map, text};
use coracle_object::storage::SELECTED_NODE;
use serde_json::Value;

/// Labels that only administrators may set, to keep pods away from some nodes.
const RESTRICTED: &str = "node-restriction.kubernetes.io";

/// Upstream's `kubeletLabels`.
const AGENT_LABELS: &[&str] = &[
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "beta.kubernetes.io/os",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "kubernetes.io/arch",
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "node.kubernetes.io/instance-type",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
];

/// Upstream's `kubeletLabelNamespaces`.
const AGENT_LABEL_DOMAINS: &[&str] = &["kubelet.kubernetes.io", "node.kubernetes.io"];

/// Checks a Node that `user` creates (`before` is null) or changes. Users that are not agents may write any.
///
/// Kubernetes' own labels that an agent may not set keep their old value, and the returned warnings name them. Upstream
/// rejects the whole request, and its kubelet does not start with such labels. Older versions of our agent do start
/// with them, and their node would never become Ready.
pub fn node(user: &User, before: &Value, object: &mut Value) -> Result<Vec<String>, String> {
    let Some(node) = node_of(user) else {
        return Ok(Vec::new());
    };
    let name = text(object, "/metadata/name");
    if name != node {
        return Err(format!(
            "node {node:?} is not allowed to modify node {name:?}"
        ));
    }
    let differs = |pointer: &str| list(before, pointer) != list(object, pointer);
    if !before.is_null() && differs("/spec/taints") {
        return Err(format!("node {node:?} is not allowed to modify taints"));
    }
    if differs("/metadata/ownerReferences") {
        return Err(format!(
            "node {node:?} is not allowed to modify ownerReferences"
        ));
    }
    if user.groups.iter().any(|group| group == SERVERS) {
        return Ok(Vec::new());
    }
    let foreign = forbidden_labels(before, object);
    let restricted = |label: &&String| is_below(domain(label), RESTRICTED);
    if let Some(label) = foreign.iter().find(restricted) {
        return Err(format!("is not allowed to modify labels: {label}"));
    }
    for label in &foreign {
        let had = before.field(["metadata", "labels"]).get(label).cloned();
        if let Some(labels) = object.field_mut(["metadata", "labels"]).as_object_mut() {
            match had {
                Some(value) => labels.insert(label.clone(), value),
                None => labels.shift_remove(label),
            };
        }
    }
    Ok(foreign
        .iter()
        .map(|label| {
            format!("label {label} was not changed: only an administrator may set it, not the node's agent")
        })
        .collect())
}

/// Changed labels that an agent may not set.
fn forbidden_labels(before: &Value, object: &Value) -> Vec<String> {
    let (old, new) = (
        map(before, "/metadata/labels"),
        map(object, "/metadata/labels"),
    );
    let changed = new
        .keys()
        .filter(|label| old.get(*label) != new.get(*label));
    let removed = old.keys().filter(|label| !new.contains_key(*label));
    changed
        .chain(removed)
        .filter(|label| !is_agent_label(label))
        .cloned()
        .collect()
}

fn is_agent_label(label: &str) -> bool {
    let domain = domain(label);
    let is_kubernetes = is_below(domain, "kubernetes.io") || is_below(domain, "k8s.io");
    !is_kubernetes
        || AGENT_LABELS.contains(&label)
        || AGENT_LABEL_DOMAINS.iter().any(|own| is_below(domain, own))
}

fn domain(label: &str) -> &str {
    label.split_once('/').map_or("", |(domain, _)| domain)
}

fn is_below(domain: &str, parent: &str) -> bool {
    domain
        .strip_suffix(parent)
        .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Rejects changes of labels, because Services and NetworkPolicies select pods by them.
pub fn pod_status(node: &str, before: &Value, pod: &Value) -> Result<(), String> {
    if before.field(["metadata", "labels"]) == pod.field(["metadata", "labels"]) {
        return Ok(());
    }
    Err(format!(
        "node {node:?} cannot update labels through pod status"
    ))
}

/// A node may only create local volumes on itself, for claims that were scheduled to it, because pods follow their
/// volumes.
pub fn volume(node: &str, volume: &Value, claim: Option<&Value>) -> Result<(), String> {
    if !volume_is_on(volume, node) {
        return Err(format!("node {node:?} can only create volumes on itself"));
    }
    let is_for_it = claim.is_some_and(|claim| {
        claim.field(["metadata", "uid"]) == volume.field(["spec", "claimRef", "uid"])
            && claim.field(["metadata", "annotations", SELECTED_NODE]) == node
    });
    if is_for_it {
        Ok(())
    } else {
        Err(format!(
            "node {node:?} can only create volumes for claims that were scheduled to it"
        ))
    }
}

pub fn lease(node: &str, lease: &Value) -> Result<(), String> {
    if text(lease, "/metadata/name") == node {
        return Ok(());
    }
    Err(format!(
        "node {node:?}: can only access node lease with the same name as the requesting node"
    ))
}

/// A node reports the size of a volume that it has grown, nothing else.
pub fn claim_status(node: &str, before: &Value, claim: &Value) -> Result<(), String> {
    let is_same = |field: &str| before.field(["status", field]) == claim.field(["status", field]);
    if ["accessModes", "phase"].into_iter().all(is_same) {
        return Ok(());
    }
    Err(format!(
        "node {node:?} is not allowed to update fields other than status.capacity and status.conditions"
    ))
}

/// The list of drivers on a node, which the node writes itself.
pub fn csi_node(node: &str, object: &Value) -> Result<(), String> {
    if text(object, "/metadata/name") == node {
        return Ok(());
    }
    Err(format!(
        "node {node:?}: can only access CSINode with the same name as the requesting node"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn agent(groups: &[&str]) -> User {
        User {
            name: "system:node:n".into(),
            groups: groups.iter().map(|&group| group.into()).collect(),
            ..User::default()
        }
    }

    #[test]
    fn an_agent_writes_its_own_node_without_steering_pods_to_it() {
        let before = json!({"metadata": {"name": "n", "labels": {"room": "a", "kubernetes.io/os": "linux", "node-role.kubernetes.io/x": ""}}, "spec": {"taints": [{"key": "k"}]}});
        let labels = |labels: Value| json!({"metadata": {"labels": labels}});
        for (change, expected) in [
            (json!({}), Ok(0)),
            (labels(json!({"room": "b", "kubernetes.io/os": "x"})), Ok(0)),
            (labels(json!({"topology.kubernetes.io/zone": "z"})), Ok(0)),
            (labels(json!({"a.node.kubernetes.io/b": "z"})), Ok(0)),
            (labels(json!({"mykubernetes.io/b": "z"})), Ok(0)),
            (
                labels(json!({"node-role.kubernetes.io/control-plane": ""})),
                Ok(1),
            ),
            (labels(json!({"x.k8s.io/y": "", "k8s.io/y": ""})), Ok(2)),
            (labels(json!({"node-role.kubernetes.io/x": null})), Ok(1)),
            (
                labels(json!({"node-restriction.kubernetes.io/x": ""})),
                Err("labels"),
            ),
            (
                labels(json!({"a.node-restriction.kubernetes.io/x": ""})),
                Err("labels"),
            ),
            (json!({"spec": {"taints": null}}), Err("taints")),
            (
                json!({"metadata": {"ownerReferences": [{}]}}),
                Err("ownerReferences"),
            ),
            (json!({"metadata": {"name": "m"}}), Err("node \"m\"")),
        ] {
            let mut object = before.clone();
            json_patch::merge(&mut object, &change);
            let found = node(&agent(&["system:nodes"]), &before, &mut object);
            match expected {
                Ok(count) => {
                    assert_eq!(found.map(|warnings| warnings.len()), Ok(count), "{change}");
                    if count > 0 {
                        assert_eq!(object, before, "{change}");
                    }
                }
                Err(part) => assert!(found.is_err_and(|why| why.contains(part)), "{change}"),
            }
        }
    }

    #[test]
    fn a_server_says_that_it_is_one() {
        let role = json!({"metadata": {"name": "n", "labels": {"node-role.kubernetes.io/control-plane": "true"}}, "spec": {"taints": [{"key": "k"}]}});
        let mut by_agent = role.clone();
        let warnings = node(&agent(&["system:nodes"]), &Value::Null, &mut by_agent);
        assert_eq!(warnings.map(|told| told.len()), Ok(1));
        assert_eq!(by_agent["metadata"]["labels"], json!({}));
        let mut by_server = role.clone();
        let server = agent(&["system:nodes", SERVERS]);
        assert_eq!(node(&server, &Value::Null, &mut by_server), Ok(Vec::new()));
        assert_eq!(by_server, role);
    }

    #[test]
    fn a_volume_is_for_a_claim_that_waits_for_the_node() {
        let on = |node: &str| {
            json!({"spec": {"claimRef": {"uid": "u"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [
            {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}]}}}})
        };
        let claim = |node: &str, uid: &str| json!({"metadata": {"uid": uid, "annotations": {SELECTED_NODE: node}}});
        assert!(volume("n", &on("n"), Some(&claim("n", "u"))).is_ok());
        assert!(volume("n", &on("m"), Some(&claim("n", "u"))).is_err());
        assert!(volume("n", &on("n"), Some(&claim("m", "u"))).is_err());
        assert!(volume("n", &on("n"), Some(&claim("n", "other"))).is_err());
        assert!(volume("n", &on("n"), None).is_err());
    }
}
