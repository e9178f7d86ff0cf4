//! Revisions of workloads, and the patches that restart one or roll it back: `ReplicaSet`s of a Deployment, otherwise
//! `ControllerRevision`s.

use crate::{Client, ClientError, PatchType, object_path};
use coracle_object::json_fields::{FieldsMut, at, integer, list, map, text};
use http::Method;
use serde_json::{Map, Value, json};

const REVISION: &str = "deployment.kubernetes.io/revision";
const CHANGE_CAUSE: &str = "kubernetes.io/change-cause";
const HASH_LABEL: &str = "pod-template-hash";

/// Annotations that a Deployment keeps when it is rolled back.
const OWN_ANNOTATIONS: &[&str] = &[
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    "deployment.kubernetes.io/revision-history",
    "deployment.kubernetes.io/desired-replicas",
    "deployment.kubernetes.io/max-replicas",
    "deprecated.deployment.rollback.to",
];

/// An earlier pod template of a workload.
#[derive(Debug)]
pub struct Revision {
    pub number: i64,
    pub cause: String,
    pub template: Value,
    pub object: Value,
}

/// The revision number in the annotation of a Deployment or `ReplicaSet`.
pub fn revision_of(object: &Value) -> Option<i64> {
    map(object, "/metadata/annotations")
        .get(REVISION)?
        .as_str()?
        .parse()
        .ok()
}

/// All revisions, the oldest first.
pub async fn fetch(
    client: &Client,
    kind: &str,
    workload: &Value,
) -> Result<Vec<Revision>, ClientError> {
    let deployment = kind == "Deployment";
    let plural = if deployment {
        "replicasets"
    } else {
        "controllerrevisions"
    };
    let namespace = Some(text(workload, "/metadata/namespace"));
    let path = object_path("apps", "v1", plural, namespace, None, None);
    let answer = client.send_value(Method::GET, &path, None).await?;
    let uid = text(workload, "/metadata/uid");
    let kind = if deployment {
        "ReplicaSet"
    } else {
        "ControllerRevision"
    };
    let mut revisions: Vec<Revision> = list(&answer, "/items")
        .iter()
        .filter(|object| {
            list(object, "/metadata/ownerReferences")
                .iter()
                .any(|owner| text(owner, "/uid") == uid && owner["controller"] == true)
        })
        .cloned()
        .filter_map(|mut object| {
            object.set("apiVersion", "apps/v1");
            object.set("kind", json!(kind));
            revision(object, deployment)
        })
        .collect();
    revisions.sort_by_key(|revision| revision.number);
    Ok(revisions)
}

/// The one before the newest.
pub fn previous(revisions: &[Revision]) -> Option<&Revision> {
    revisions.iter().rev().nth(1)
}

fn revision(object: Value, deployment: bool) -> Option<Revision> {
    let (number, mut template) = if deployment {
        (
            revision_of(&object)?,
            at(&object, "/spec/template").unwrap_or_default().clone(),
        )
    } else {
        let template = at(&object, "/data/spec/template")
            .unwrap_or_default()
            .clone();
        (integer(&object, "/revision"), template)
    };
    if let Some(fields) = template.as_object_mut() {
        fields.remove("$patch");
    }
    let cause = map(&object, "/metadata/annotations")
        .get(CHANGE_CAUSE)
        .and_then(Value::as_str)
        .unwrap_or_default()
        .to_owned();
    Some(Revision {
        number,
        cause,
        template,
        object,
    })
}

pub fn without_hash(template: &Value) -> Value {
    let mut template = template.clone();
    if let Some(labels) = template
        .pointer_mut("/metadata/labels")
        .and_then(Value::as_object_mut)
    {
        labels.remove(HASH_LABEL);
    }
    // Some clients write null, others omit the field.
    if let Some(metadata) = template.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|_, value| !value.is_null());
    }
    template
}

pub fn same_template(one: &Value, other: &Value) -> bool {
    without_hash(one) == without_hash(other)
}

/// The patch for a rollback. A Deployment also gets the revision's annotations, but keeps `OWN_ANNOTATIONS`.
pub fn rollback(kind: &str, workload: &Value, target: &Revision) -> (PatchType, Value) {
    if kind != "Deployment" {
        return (
            PatchType::StrategicMerge,
            target.object.get("data").cloned().unwrap_or_default(),
        );
    }
    let own = |name: &str| OWN_ANNOTATIONS.contains(&name);
    let part = |object: &Value, keep: &dyn Fn(&str) -> bool| -> Map<String, Value> {
        map(object, "/metadata/annotations")
            .iter()
            .filter(|(name, _)| keep(name))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    };
    let mut annotations = part(workload, &own);
    annotations.extend(part(&target.object, &|name| !own(name)));
    let patch = json!([
        {"op": "replace", "path": "/spec/template", "value": without_hash(&target.template)},
        {"op": "add", "path": "/metadata/annotations", "value": annotations},
    ]);
    (PatchType::Json, patch)
}

/// It restarts the pods by a timestamp in the template.
pub fn restart_patch(now: jiff::Timestamp) -> Value {
    let now = now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    json!({"spec": {"template": {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": now}}}}})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_do_not_count() {
        let template = json!({"metadata": {"labels": {"a": "b", HASH_LABEL: "x"}}, "spec": {}});
        let other =
            json!({"metadata": {"creationTimestamp": null, "labels": {"a": "b"}}, "spec": {}});
        assert!(same_template(&template, &other));
    }
}
