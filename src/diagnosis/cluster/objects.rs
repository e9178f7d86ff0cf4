//! Problems that single objects show by themselves: claims, workloads, manifests and HelmCharts. Pure.

use super::{ObjectName, Problem, Severity};
use crate::cause::Cause;
use crate::object_facts::ObjectFacts;
use crate::{applied_manifest, conditions, namespace_and_claim, pod_failure};
use coracle_controllers::replacement::NEW_VOLUME_FOR;
use coracle_object::conditions::condition;
use coracle_object::json_fields::{Fields, present, text};
use serde_json::Value;

/// Time for a provisioner to create a volume.
const PROVISIONING_SECONDS: i64 = 60;

pub fn name_of(kind: &str, object: &Value) -> ObjectName {
    ObjectName::new(
        kind,
        text(object, "/metadata/namespace"),
        text(object, "/metadata/name"),
    )
}

/// Whether the user has said that this object's state is intended.
pub fn is_ignored(object: &Value) -> bool {
    text(object, "/metadata/annotations/coracle.dev~1ignore-health") == "true"
}

fn first_cause(
    code: &str,
    kind: &str,
    facts: &ObjectFacts,
    judge: fn(&ObjectFacts) -> Vec<Cause>,
) -> Option<Problem> {
    let cause = judge(facts)
        .into_iter()
        .next()
        .filter(|_| !is_ignored(&facts.object))?;
    Some(Problem::new(
        code,
        Severity::Act,
        name_of(kind, &facts.object),
        cause,
    ))
}

pub fn manifest_problem(object: Value, now: i64) -> Option<Problem> {
    let facts = ObjectFacts {
        kind_name: "manifest".to_owned(),
        object,
        now,
        ..ObjectFacts::default()
    };
    first_cause(
        "ManifestNotApplied",
        "Manifest",
        &facts,
        applied_manifest::manifest,
    )
}

pub fn helm_chart_problem(object: Value, now: i64) -> Option<Problem> {
    let facts = ObjectFacts {
        object,
        now,
        ..ObjectFacts::default()
    };
    first_cause(
        "HelmChartFailed",
        "HelmChart",
        &facts,
        conditions::helm_chart,
    )
}

/// Claims that will not get a volume by waiting.
pub fn claim_problem(object: Value, classes: &[Value], now: i64) -> Option<Problem> {
    if text(&object, "/status/phase") == "Bound" || present(&object, "/metadata/deletionTimestamp")
    {
        return None;
    }
    // A temporary claim loses its volume on purpose, when the real claim gets it.
    let is_temporary = object
        .field(["metadata", "annotations", NEW_VOLUME_FOR])
        .is_string();
    if is_temporary && text(&object, "/status/phase") == "Lost" {
        return None;
    }

    let class_name = text(&object, "/spec/storageClassName");
    let class = classes
        .iter()
        .find(|class| text(class, "/metadata/name") == class_name)
        .cloned()
        .unwrap_or_default();
    let is_hopeless = text(&object, "/status/phase") == "Lost"
        || (class.is_null() && !class_name.is_empty() && !present(&object, "/spec/volumeName"))
        || namespace_and_claim::cannot_be_shared(&object, &class);
    // A pod that waits for it is a problem of its own.
    let waits_for_pod = text(&class, "/volumeBindingMode") == "WaitForFirstConsumer";
    let facts = ObjectFacts {
        object,
        class: Some(class),
        now,
        ..ObjectFacts::default()
    };
    let is_late = facts
        .since("/metadata/creationTimestamp")
        .is_some_and(|age| age > PROVISIONING_SECONDS);
    if !is_hopeless && (waits_for_pod || !is_late) {
        return None;
    }
    let problem = first_cause(
        "ClaimNotBound",
        "PersistentVolumeClaim",
        &facts,
        namespace_and_claim::claim,
    )?;
    Some(Problem {
        title: format!("Claim {} has no volume.", facts.name()),
        ..problem
    })
}

/// A workload whose pods the API refuses, or nodes reject or evict, has no pod that could be unhealthy.
pub fn workload_problem(kind: &str, workload: &Value) -> Option<Problem> {
    let name = name_of(kind, workload);
    if let Some(cause) = pod_failure::repeated(workload, kind) {
        return (!is_ignored(workload))
            .then(|| Problem::new("PodsKeepFailing", Severity::Act, name, cause));
    }

    let failure = condition(workload, "ReplicaFailure");
    let cause = Cause::new(format!("{kind} {} cannot create its pods", name.name))
        .said(text(failure, "/message"));
    // A Deployment repeats the condition of its ReplicaSet.
    let is_failing = text(failure, "/status") == "True"
        && !is_ignored(workload)
        && !present(workload, "/metadata/ownerReferences");
    is_failing.then(|| {
        Problem::new(
            "PodsNotCreated",
            Severity::Act,
            name,
            cause.mend("correct what the message names"),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_object::storage::LOCAL_PATH_PROVISIONER;
    use serde_json::json;

    #[test]
    fn claims_may_wait_for_a_pod_or_for_a_minute() {
        let classes = [
            json!({"metadata": {"name": "local"}, "provisioner": LOCAL_PATH_PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer"}),
            json!({"metadata": {"name": "nfs"}, "provisioner": "nfs"}),
        ];
        for (class, mode, age, is_problem) in [
            ("local", "ReadWriteOnce", 9999, false),
            ("local", "ReadWriteMany", 0, true),
            ("nfs", "ReadWriteMany", 30, false),
            ("nfs", "ReadWriteMany", 90, true),
            ("typo", "ReadWriteOnce", 0, true),
        ] {
            let claim = json!({"metadata": {"creationTimestamp": "1970-01-01T00:00:00Z"}, "spec": {"storageClassName": class, "accessModes": [mode]}});
            assert_eq!(
                claim_problem(claim, &classes, age).is_some(),
                is_problem,
                "{class} {mode} {age}"
            );
        }
    }

    #[test]
    fn only_a_temporary_claim_may_lose_its_volume() {
        let is_problem = |annotation: &str| {
            let metadata = serde_json::json!({"name": "a", "annotations": {annotation: "b"}});
            let claim = serde_json::json!({"metadata": metadata, "status": {"phase": "Lost"}});
            claim_problem(claim, &[], 0).is_some()
        };
        assert!(is_problem("other") && !is_problem(NEW_VOLUME_FOR));
    }
}
