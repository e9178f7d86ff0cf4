//! Chooses the nodes on which a Job may fill a claim's new volume.

use crate::objects::{DEPLOYMENT, Objects, STATEFUL_SET};
use crate::search::one_of;
use coracle_client::ClientError;
use coracle_object::json_fields::{Fields, FieldsMut, list, map, present, text};
use coracle_object::storage::claims_of_pod;
use serde_json::{Value, json};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// The `spec` of the pods of a workload that has the claim. It is null if there is none.
pub async fn users(objects: Objects<'_>, claim: &str) -> Result<Value, ClientError> {
    for kind in [DEPLOYMENT, STATEFUL_SET] {
        for workload in objects.list(kind, "").await? {
            if claims_of_pod(&workload, claim).is_some() {
                return Ok(workload.field(["spec", "template", "spec"]).clone());
            }
        }
    }
    Ok(Value::Null)
}

/// Whether their `nodeSelector`, their `nodeName` and a cordon let the users run on the node.
pub fn fits(users: &Value, node: &Value) -> bool {
    let mut selector = map(users, "/nodeSelector").iter();
    let is_selected =
        selector.all(|(key, value)| node.field(["metadata", "labels", key.as_str()]) == value);
    let is_open = match users.field("nodeName").as_str() {
        Some(pinned) => pinned == text(node, "/metadata/name"),
        None => node.field(["spec", "unschedulable"]) != true,
    };
    is_selected && is_open
}

/// The new volume begins on the node of the Job's pod, so that has to be one where the claim's users can run. The old volume's
/// nodes come first.
pub fn place(pod: &mut Value, users: &Value, old_nodes: &[String]) {
    let term = |name: &str| json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]});

    for field in ["nodeSelector", "tolerations"] {
        pod.set(field, users.field(field).clone());
    }

    let required = match users.field("nodeName").as_str() {
        Some(name) => json!({"nodeSelectorTerms": [term(name)]}),
        None => users.field(["affinity", "nodeAffinity", REQUIRED]).clone(),
    };
    if present(users, "/nodeName") {
        // Such a pod passes the scheduler, and so its taints.
        let mut tolerations = list(users, "/tolerations").to_vec();
        tolerations.push(json!({"operator": "Exists", "effect": "NoSchedule"}));
        pod.set("tolerations", tolerations);
    }

    let preferred: Vec<Value> = old_nodes
        .iter()
        .map(|name| json!({"weight": 50, "preference": term(name)}))
        .collect();
    pod.set(
        ["affinity", "nodeAffinity"],
        json!({REQUIRED: required, "preferredDuringSchedulingIgnoredDuringExecution": preferred}),
    );
}

/// Keeps the Job on the nodes that reach the repository. A replicated volume follows its pods, so it may begin where they cannot run.
pub fn confine(pod: &mut Value, nodes: &[String], is_replicated: bool) {
    const TERMS: [&str; 4] = ["affinity", "nodeAffinity", REQUIRED, "nodeSelectorTerms"];
    let mut terms = list(pod.field(TERMS), "").to_vec();
    if is_replicated {
        terms.clear();
        pod.set("nodeSelector", Value::Null);
        let mut tolerations = list(pod, "/tolerations").to_vec();
        tolerations.push(json!({"operator": "Exists", "effect": "NoSchedule"}));
        pod.set("tolerations", tolerations);
    }
    if terms.is_empty() {
        terms.push(json!({}));
    }

    for term in &mut terms {
        let mut rules = list(term, "/matchExpressions").to_vec();
        rules.push(one_of(nodes));
        term.set("matchExpressions", rules);
    }
    pod.set(TERMS, terms);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_job_runs_where_the_claims_users_can() {
        const TERMS: &str = "/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";
        let mut pod = Value::Null;
        let users = json!({"nodeSelector": {"disk": "ssd"}, "tolerations": [{"key": "db"}]});
        place(&mut pod, &users, &["old".to_owned()]);
        assert_eq!(pod["nodeSelector"], users["nodeSelector"]);
        assert_eq!(pod["tolerations"], users["tolerations"]);
        assert!(!present(&pod, TERMS) && pod.to_string().contains(r#"["old"]"#));

        place(&mut pod, &json!({"nodeName": "shed"}), &[]);
        assert_eq!(
            text(&pod, &format!("{TERMS}/0/matchFields/0/values/0")),
            "shed"
        );

        for is_replicated in [false, true] {
            confine(&mut pod, &["stick".to_owned()], is_replicated);
            assert_eq!(
                text(&pod, &format!("{TERMS}/0/matchExpressions/0/values/0")),
                "stick"
            );
            assert_eq!(pod.to_string().contains("shed"), !is_replicated);
        }
    }
}
