//! Kinds with a pod template: apps, batch, ReplicationController, PodTemplate and ControllerRevision.
//!
//! Templates are validated like pods, so that fields which no pod may use are rejected immediately.

mod defaults;
mod validate;

use super::fields::{keep_all_but_status, keep_metadata, keep_status, set_or_remove};
use super::{FieldError, Strategy, Subresource, common_warnings, metadata, pod, status};
use coracle_object::json_fields::{Fields, integer, list, map, text};
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    Revision,
    DaemonSet,
    Deployment,
    ReplicaSet,
    StatefulSet,
    CronJob,
    Job,
    PodTemplate,
    ReplicationController,
}

impl Workload {
    /// Location of the pod template: JSON pointer and field path.
    fn template(self) -> Option<(&'static str, &'static str)> {
        match self {
            Workload::Revision => None,
            Workload::PodTemplate => Some(("/template", "template")),
            Workload::CronJob => Some((
                "/spec/jobTemplate/spec/template",
                "spec.jobTemplate.spec.template",
            )),
            _ => Some(("/spec/template", "spec.template")),
        }
    }

    fn has_status(self) -> bool {
        !matches!(self, Workload::Revision | Workload::PodTemplate)
    }

    /// The status of a new object, with the fields that typed clients require.
    fn initial_status(self) -> Value {
        match self {
            Workload::ReplicaSet | Workload::ReplicationController => json!({"replicas": 0}),
            Workload::StatefulSet => json!({"replicas": 0, "availableReplicas": 0}),
            Workload::DaemonSet => json!({
                "currentNumberScheduled": 0, "desiredNumberScheduled": 0, "numberMisscheduled": 0, "numberReady": 0,
            }),
            _ => json!({}),
        }
    }
}

impl Strategy for Workload {
    fn default(&self, object: &mut Value) {
        defaults::ensure_template(*self, object);
        if let Some(template) = self.template().and_then(|(at, _)| object.pointer_mut(at)) {
            pod::default_template(template);
        }
        defaults::apply(*self, object);
    }

    fn orphans_by_default(&self) -> bool {
        matches!(self, Workload::Job | Workload::ReplicationController)
    }

    fn prepare_create(&self, object: &mut Value) {
        if !self.has_status() {
            return;
        }
        set_or_remove(object, "status", self.initial_status());
        if let Some(metadata) = object.get_mut("metadata") {
            set_or_remove(metadata, "generation", 1.into());
        }
        match self {
            Workload::Job => defaults::generate_selector(object),
            Workload::DaemonSet => defaults::update_template_generation(None, object),
            _ => {}
        }
    }

    fn prepare_update(&self, old: &Value, object: &mut Value) {
        if !self.has_status() {
            return;
        }
        keep_status(old, object);
        if *self == Workload::DaemonSet {
            defaults::update_template_generation(Some(old), object);
        }
        let is_annotated =
            *self == Workload::Deployment && copied_annotations(old) != copied_annotations(object);
        let changed = i64::from(old["spec"] != object["spec"] || is_annotated);
        let generation = integer(old, "/metadata/generation").saturating_add(changed);
        if let Some(metadata) = object.get_mut("metadata") {
            set_or_remove(metadata, "generation", generation.into());
        }
    }

    fn prepare_status_update(&self, old: &Value, object: &mut Value) {
        keep_all_but_status(old, object);
        if *self == Workload::Deployment {
            keep_metadata(old, object, "labels");
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = validate::validate(*self, object);
        if let Some((pointer, path)) = self.template() {
            let template = match object.pointer(pointer) {
                _ if *self == Workload::StatefulSet => {
                    Some(validate::template_with_claims(&object["spec"]))
                }
                found => found.filter(|template| !template.is_null()).cloned(),
            };
            match template {
                Some(template) => errors.extend(pod::validate_template(&template, path)),
                None => errors.push(FieldError::required(path, "")),
            }
        }
        errors
    }

    fn validate_status(&self, object: &Value) -> Vec<FieldError> {
        match self {
            Workload::Job => validate::job_status::validate(object),
            _ => status::replicas(object).list,
        }
    }

    fn validate_subresource_update(
        &self,
        part: Subresource,
        old: &Value,
        object: &Value,
    ) -> Vec<FieldError> {
        match (self, part) {
            (Workload::Job, Subresource::Status) => {
                validate::job_status::validate_change(old, object)
            }
            _ => Vec::new(),
        }
    }

    fn validate_create(&self, object: &Value) -> Vec<FieldError> {
        validate::validate_create(*self, object)
    }

    /// Warnings are only repeated if the spec changes.
    fn warnings(&self, old: Option<&Value>, object: &Value) -> Vec<String> {
        let has_spec = self.has_status();
        if old.is_some_and(|old| has_spec && old["spec"] == object["spec"]) {
            return Vec::new();
        }
        let mut warnings = Vec::new();
        let names_pods = !matches!(
            self,
            Workload::DaemonSet
                | Workload::PodTemplate
                | Workload::Revision
                | Workload::StatefulSet
        );
        if old.is_none() && names_pods {
            warnings.extend(common_warnings::invalid_hostname_prefix(object));
        }
        match self {
            Workload::Job => warnings.extend(warn_many_indexes(&object["spec"], "spec")),
            Workload::CronJob => warnings.extend(warn_many_indexes(
                object.field(["spec", "jobTemplate", "spec"]),
                "spec.jobTemplate.spec",
            )),
            _ => {}
        }
        if let Some((pointer, path)) = self.template()
            && let Some(template) = object.pointer(pointer)
        {
            warnings.extend(pod::template_warnings(template, path));
        }
        let claims = list(object, "/spec/volumeClaimTemplates").iter();
        for (index, claim) in claims.enumerate() {
            let at = format!("spec.volumeClaimTemplates[{index}]");
            warnings.extend(common_warnings::claim_storage(&claim["spec"], &at));
        }
        warnings
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        errors.extend(validate::validate_update(*self, old, object));
        errors
    }
}

/// A Deployment's annotations count for its generation, because its controller copies them to the ReplicaSet. The
/// revision is the controller's own.
fn copied_annotations(deployment: &Value) -> BTreeMap<&String, &Value> {
    let all = map(deployment, "/metadata/annotations").iter();
    all.filter(|(name, _)| *name != "deployment.kubernetes.io/revision")
        .collect()
}

/// Upstream's `WarningsForJobSpec`, without those for the template.
fn warn_many_indexes(job: &Value, at: &str) -> Option<String> {
    const COMPLETIONS: i64 = 100_000;
    const PARALLELISM: i64 = 10_000;
    let many = text(job, "/completionMode") == "Indexed"
        && integer(job, "/completions") > COMPLETIONS
        && integer(job, "/parallelism") > PARALLELISM;
    many.then(|| {
        format!("{at}: In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::apps::v1::{DaemonSetStatus, ReplicaSetStatus, StatefulSetStatus};

    #[test]
    fn warnings_come_with_a_new_spec() {
        let spec = |memory: &str| json!({"template": {"spec": {"containers": [{"name": "c", "resources": {"limits": {"memory": memory}}}]}}});
        let deployment =
            |name: &str, memory: &str| json!({"metadata": {"name": name}, "spec": spec(memory)});
        let (fine, odd) = (deployment("a", "1Gi"), deployment("a.b", "1500m"));
        assert_eq!(Workload::Deployment.warnings(None, &fine), [""; 0]);
        let warnings = Workload::Deployment.warnings(None, &odd);
        assert_eq!(warnings.len(), 2);
        assert!(warnings[0].starts_with("metadata.name: "), "{warnings:?}");
        assert!(
            warnings[1].starts_with("spec.template.spec.containers[0].resources.limits[memory]: "),
            "{warnings:?}"
        );
        assert_eq!(
            Workload::Deployment.warnings(Some(&fine), &odd),
            warnings[1..]
        );
        assert_eq!(Workload::Deployment.warnings(Some(&odd), &odd), [""; 0]);
    }

    #[test]
    fn a_daemon_set_counts_its_templates() {
        let set =
            |image: &str| json!({"metadata": {"name": "a"}, "spec": {"template": {"spec": image}}});
        let count = |set: &Value| set["metadata"]["annotations"].clone();
        let mut first = set("1");
        Workload::DaemonSet.prepare_create(&mut first);
        let key = "deprecated.daemonset.template.generation";
        assert_eq!(count(&first), json!({key: "1"}));
        for (image, want) in [("1", "1"), ("2", "2")] {
            let mut next = set(image);
            Workload::DaemonSet.prepare_update(&first, &mut next);
            assert_eq!(count(&next), json!({key: want}));
        }
    }

    #[test]
    fn new_objects_have_the_required_status_fields() {
        let first = |kind: Workload| {
            let mut object =
                json!({"metadata": {"name": "a"}, "spec": {}, "status": {"replicas": 7}});
            kind.prepare_create(&mut object);
            object["status"].take()
        };
        let set = serde_json::to_value(ReplicaSetStatus::default()).unwrap();
        assert_eq!(first(Workload::ReplicaSet), set);
        assert_eq!(first(Workload::ReplicationController), set);
        let daemons = serde_json::to_value(DaemonSetStatus::default()).unwrap();
        assert_eq!(first(Workload::DaemonSet), daemons);
        let mut stateful = serde_json::to_value(StatefulSetStatus::default()).unwrap();
        // Upstream always writes it, although the schema does not require it.
        stateful["availableReplicas"] = 0.into();
        assert_eq!(first(Workload::StatefulSet), stateful);
        assert_eq!(first(Workload::Deployment), json!({}));
    }
}
