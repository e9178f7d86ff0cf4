//! Default values of workloads (upstream's `pkg/apis/{apps,batch,core}/v1/defaults.go`).

use super::Workload;
use crate::kinds::fields::{set_default, set_default_text, set_or_remove};
use coracle_object::json_fields::{Fields, FieldsMut, boolean, map, text};
use serde_json::{Value, json};

pub fn apply(kind: Workload, object: &mut Value) {
    let labels = object
        .pointer("/spec/template/metadata/labels")
        .cloned()
        .unwrap_or(Value::Null);
    // A Job whose selector is still to be generated gets its labels then.
    let has_selector = boolean(object, "/spec/manualSelector")
        || !map(object, "/spec/selector/matchLabels").is_empty();
    if (kind == Workload::ReplicationController || kind == Workload::Job && has_selector)
        && map(object, "/metadata/labels").is_empty()
        && labels.as_object().is_some_and(|labels| !labels.is_empty())
        && let Some(metadata) = object.get_mut("metadata")
    {
        set_or_remove(metadata, "labels", labels.clone());
    }
    let Some(spec) = object.get_mut("spec").filter(|spec| spec.is_object()) else {
        return;
    };
    match kind {
        Workload::Revision | Workload::PodTemplate => {}
        Workload::ReplicaSet => set_default(spec, "replicas", 1),
        Workload::ReplicationController => {
            set_default(spec, "replicas", 1);
            if map(spec, "/selector").is_empty() && labels.is_object() {
                set_or_remove(spec, "selector", labels);
            }
        }
        Workload::Deployment => default_deployment(spec),
        Workload::DaemonSet => {
            set_default(spec, "updateStrategy", json!({}));
            default_rolling_update(spec.field_mut("updateStrategy"), |update| {
                set_default(update, "maxUnavailable", 1);
                set_default(update, "maxSurge", 0);
            });
            set_default(spec, "revisionHistoryLimit", 10);
        }
        Workload::StatefulSet => default_stateful_set(spec),
        Workload::Job => {
            default_job(spec);
            default_failure_policy(spec);
        }
        Workload::CronJob => {
            if let Some(job) = spec.pointer_mut("/jobTemplate/spec") {
                default_failure_policy(job);
            }
            set_default_text(spec, "concurrencyPolicy", "Allow");
            set_default(spec, "suspend", false);
            set_default(spec, "successfulJobsHistoryLimit", 3);
            set_default(spec, "failedJobsHistoryLimit", 1);
        }
    }
}

/// The default update strategy is RollingUpdate, whose parameters get defaults.
fn default_rolling_update(strategy: &mut Value, fill: fn(&mut Value)) {
    set_default_text(strategy, "type", "RollingUpdate");
    if text(strategy, "/type") == "RollingUpdate" {
        set_default(strategy, "rollingUpdate", json!({}));
        strategy.get_mut("rollingUpdate").into_iter().for_each(fill);
    }
}

fn default_deployment(spec: &mut Value) {
    set_default(spec, "replicas", 1);
    set_default(spec, "strategy", json!({}));
    default_rolling_update(spec.field_mut("strategy"), |update| {
        set_default(update, "maxUnavailable", "25%");
        set_default(update, "maxSurge", "25%");
    });
    set_default(spec, "revisionHistoryLimit", 10);
    set_default(spec, "progressDeadlineSeconds", 600);
}

fn default_stateful_set(spec: &mut Value) {
    set_default_text(spec, "podManagementPolicy", "OrderedReady");
    set_default(spec, "updateStrategy", json!({}));
    let strategy = spec.field_mut("updateStrategy");
    // Parameters only get defaults if the type is absent.
    if text(strategy, "/type").is_empty() {
        set_default(strategy, "rollingUpdate", json!({}));
    }
    set_default_text(strategy, "type", "RollingUpdate");
    if let Some(update) = strategy.get_mut("rollingUpdate") {
        set_default(update, "partition", 0);
    }
    set_default(spec, "persistentVolumeClaimRetentionPolicy", json!({}));
    let policy = spec.field_mut("persistentVolumeClaimRetentionPolicy");
    set_default_text(policy, "whenDeleted", "Retain");
    set_default_text(policy, "whenScaled", "Retain");
    set_default(spec, "replicas", 1);
    set_default(spec, "revisionHistoryLimit", 10);
    if let Some(Value::Array(claims)) = spec.get_mut("volumeClaimTemplates") {
        for claim in claims.iter_mut().filter(|claim| claim.is_object()) {
            set_or_remove(claim, "apiVersion", "v1".into());
            set_or_remove(claim, "kind", "PersistentVolumeClaim".into());
            set_default(claim, "status", json!({}));
            set_default(claim.field_mut("status"), "phase", "Pending");
            if let Some(spec) = claim.get_mut("spec") {
                set_default(spec, "volumeMode", "Filesystem");
            }
        }
    }
}

fn default_job(spec: &mut Value) {
    if spec["completions"].is_null() && spec["parallelism"].is_null() {
        set_default(spec, "completions", 1);
    }
    set_default(spec, "parallelism", 1);
    let limit = if spec["backoffLimitPerIndex"].is_null() {
        6
    } else {
        i32::MAX
    };
    set_default(spec, "backoffLimit", limit);
    set_default(spec, "completionMode", "NonIndexed");
    set_default(spec, "suspend", false);
    set_default(spec, "manualSelector", false);
    let policy = if spec["podFailurePolicy"].is_null() {
        "TerminatingOrFailed"
    } else {
        "Failed"
    };
    set_default(spec, "podReplacementPolicy", policy);
}

/// The default status of a pod condition pattern is `True`.
fn default_failure_policy(spec: &mut Value) {
    let rules = spec.pointer_mut("/podFailurePolicy/rules");
    for rule in rules.and_then(Value::as_array_mut).into_iter().flatten() {
        let patterns = rule.get_mut("onPodConditions");
        for pattern in patterns.and_then(Value::as_array_mut).into_iter().flatten() {
            set_default_text(pattern, "status", "True");
        }
    }
}

/// Adds an absent template and its spec as empty objects, as in Go. A ReplicationController's template is a pointer and
/// stays absent.
pub fn ensure_template(kind: Workload, object: &mut Value) {
    let path: &[&str] = match kind {
        Workload::Revision | Workload::ReplicationController => return,
        Workload::PodTemplate => &["template", "spec"],
        Workload::CronJob => &["spec", "jobTemplate", "spec", "template", "spec"],
        _ => &["spec", "template", "spec"],
    };
    let mut at = object;
    for field in path {
        set_default(at, field, json!({}));
        // Also add empty metadata; the other kinds require labels there.
        if *field == "spec" && matches!(kind, Workload::PodTemplate | Workload::CronJob) {
            set_default(at, "metadata", json!({}));
        }
        let Some(next) = at.get_mut(*field) else {
            return;
        };
        at = next;
    }
}

/// Adds the selector that matches a Job's pods by the Job's uid, unless `manualSelector` is set. Labels that the user
/// set stay, and validation rejects them.
pub fn generate_selector(job: &mut Value) {
    if boolean(job, "/spec/manualSelector") {
        return;
    }
    let uid = job.field(["metadata", "uid"]).clone();
    let name = job.field(["metadata", "name"]).clone();
    let Some(spec) = job.get_mut("spec").filter(|spec| spec.is_object()) else {
        return;
    };
    set_default(spec, "selector", json!({}));
    if let Some(selector) = spec.get_mut("selector") {
        set_default(selector, "matchLabels", json!({}));
        if let Some(labels) = selector.get_mut("matchLabels") {
            set_default(labels, "batch.kubernetes.io/controller-uid", uid.clone());
        }
    }
    let Some(template) = spec.get_mut("template") else {
        return;
    };
    set_default(template, "metadata", json!({}));
    let Some(metadata) = template.get_mut("metadata") else {
        return;
    };
    set_default(metadata, "labels", json!({}));
    if let Some(labels) = metadata.get_mut("labels") {
        set_default(labels, "batch.kubernetes.io/controller-uid", uid.clone());
        set_default(labels, "batch.kubernetes.io/job-name", name.clone());
        set_default(labels, "controller-uid", uid);
        set_default(labels, "job-name", name);
    }
    // A Job without labels gets the labels of its template, which are complete at this point.
    let labels = metadata["labels"].clone();
    if map(job, "/metadata/labels").is_empty()
        && let Some(metadata) = job.get_mut("metadata")
    {
        set_or_remove(metadata, "labels", labels);
    }
}

/// Counts changes of a DaemonSet's template in a deprecated annotation, for older clients.
pub fn update_template_generation(old: Option<&Value>, object: &mut Value) {
    const KEY: &str = "deprecated.daemonset.template.generation";
    let count = old.map_or(1, |old| {
        let before = old.field(["metadata", "annotations", KEY]).as_str();
        let before: i64 = before.and_then(|text| text.parse().ok()).unwrap_or(1);
        let changed = *old.field(["spec", "template"]) != *object.field(["spec", "template"]);
        before.saturating_add(i64::from(changed))
    });
    if let Some(metadata) = object.get_mut("metadata") {
        set_default(metadata, "annotations", json!({}));
        if let Some(annotations) = metadata.get_mut("annotations") {
            set_or_remove(annotations, KEY, count.to_string().into());
        }
    }
}
