//! Compose projects: records a project's images, node and finished one-shots, and starts its pods in order.
//!
//! Invariants: a pod gets its recorded images and node in the patch that lifts its gate, and only after the record is
//! stored. A recorded image is never changed here. The pods' own affinity keeps them together on one node.

mod dependencies;
mod one_shots;
mod pins;
mod restarts;
mod stops;
#[cfg(test)]
mod tests;

use crate::action::{Action, Plan, Target};
use crate::cluster_state::{
    Change, ClusterState, Key, ObjectId, PackedDeployment, PackedReplicaSet, PodView, controller,
    key, labels,
};
use crate::node::readiness_changed;
use crate::runner::Controller;
use coracle_backup_jobs::schedule::annotation;
use coracle_object::json_fields::FieldsMut;
use coracle_records::compose::{GATE, POD_OPTIONS, PROJECT, PodOptions};
use coracle_records::compose_control::START_INTERVALS;
use coracle_records::compose_runs::{FINISHED, ROLE, RUN, STARTED_AFTER};
use coracle_records::compose_state::{ProjectRecord, RECORD, WAIT, Wait};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Namespace;
use serde_json::{Value, json};

pub struct ComposeProjects;

impl Controller for ComposeProjects {
    fn name(&self) -> &'static str {
        "compose-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.namespaces.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        let namespace_of = |(namespace, _): Key| (String::new(), namespace);
        let changed = match change {
            Change::Pod(diff) => {
                let pod = diff
                    .latest()
                    .filter(|pod| pod.is_compose() || is_gated(pod));
                return Vec::from_iter(pod.map(|pod| namespace_of(key(&pod.metadata))));
            }
            Change::Node(diff) if readiness_changed(diff) => {
                let projects = state.namespaces.iter().filter(|found| is_project(found));
                return projects.map(|project| key(&project.metadata)).collect();
            }
            Change::Namespace(diff) => diff.key(),
            Change::Deployment(diff) => diff.key().map(namespace_of),
            Change::ReplicaSet(diff) => diff.key().map(namespace_of),
            Change::Service(diff) => diff.key().map(namespace_of),
            Change::Slice(diff) => diff.key().map(namespace_of),
            _ => None,
        };
        Vec::from_iter(changed.filter(|key| {
            state
                .namespaces
                .get(key)
                .is_some_and(|found| is_project(found))
        }))
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, _: Timestamp) -> Plan {
        let Some(namespace) = state.namespaces.get(key) else {
            return Plan::default();
        };
        let pods: Vec<&PodView> = state.pods.in_namespace(&key.1).map(AsRef::as_ref).collect();
        let gated = pods.iter().filter(|pod| is_gated(pod));
        let stored = match read_record(namespace) {
            Ok(record) => record,
            Err(wait) => return Plan::of(gated.filter_map(|pod| explain(pod, &wait)).collect()),
        };

        // No gate is lifted beside these, because it may be that of a successor.
        let stops = pods.iter().filter_map(|pod| {
            stops::scale_down(state, pod).or_else(|| restarts::follow(state, pod))
        });
        let stops: Vec<Action> = stops.collect();
        if !stops.is_empty() {
            return Plan::of(stops);
        }

        let mut record = pins::learn(state, stored.clone(), &pods);
        one_shots::learn(state, &key.1, &mut record, &pods);
        let mut actions: Vec<Action> = pods
            .iter()
            .filter_map(|pod| stops::remove_outdated(state, pod))
            .collect();
        if record != stored {
            actions.push(Action::Patch {
                target: Target::of::<Namespace>(&namespace.metadata),
                subresource: None,
                resource_version: namespace.metadata.resource_version.clone(),
                patch: record.patch(),
            });
        }

        let leaving = dependencies::leaving(state, &pods);
        let gated = gated
            .filter(|pod| !dependencies::is_removed(state, pod) && !stops::is_surplus(state, pod));
        actions.extend(gated.filter_map(|pod| match check(state, pod, &leaving) {
            Ok(options) => Some(lift_gate(state, pod, &options, &record)),
            Err(wait) => explain(pod, &wait),
        }));
        Plan::of(actions)
    }
}

fn is_project(namespace: &Namespace) -> bool {
    labels(&namespace.metadata).contains_key(PROJECT)
}

fn is_gated(pod: &PodView) -> bool {
    pod.spec.has_compose_gate && pod.is_active()
}

fn unreadable(annotation: &str) -> Wait {
    Wait::Unreadable {
        annotation: annotation.to_owned(),
    }
}

fn read_record(namespace: &Namespace) -> Result<ProjectRecord, Wait> {
    if !is_project(namespace) {
        return Err(Wait::ForeignNamespace);
    }
    ProjectRecord::parse(annotation(&namespace.metadata, RECORD)).map_err(|_| unreadable(RECORD))
}

/// Returns the options of a pod that may start.
fn check(state: &ClusterState, pod: &PodView, leaving: &[&PodView]) -> Result<PodOptions, Wait> {
    let options = PodOptions::of(&pod.metadata).map_err(|_| unreadable(POD_OPTIONS))?;
    let options = options.unwrap_or_default();
    dependencies::first_wait(state, pod, &options.depends_on, leaving).map_or(Ok(options), Err)
}

fn lift_gate(
    state: &ClusterState,
    pod: &PodView,
    options: &PodOptions,
    record: &ProjectRecord,
) -> Action {
    let mut spec = pins::spec_patch(pod, options, record);
    spec.set(
        "schedulingGates",
        json!([{"name": GATE, "$patch": "delete"}]),
    );
    let mut change = json!({"metadata": {"annotations": {WAIT: null}}, "spec": spec});
    // In the template, a change of these would replace the pods.
    if let Some(Ok(deployment)) = stops::deployment(state, pod).map(PackedDeployment::unpack) {
        for name in [START_INTERVALS, ROLE, RUN] {
            if let Some(value) = annotation(&deployment.metadata, name) {
                change.set(["metadata", "annotations", name], value);
            }
        }
    }
    if let Some(pods) = restarts::started_after(state, pod, options) {
        change.set(["metadata", "annotations", STARTED_AFTER], pods);
    }
    if let Some(code) = one_shots::earlier_exit_code(state, record, pod) {
        change.set(["metadata", "annotations", FINISHED], code.to_string());
    }
    patch(pod, change)
}

/// `None`: the pod already has this reason.
fn explain(pod: &PodView, wait: &Wait) -> Option<Action> {
    let text = json!(wait).to_string();
    (annotation(&pod.metadata, WAIT) != Some(text.as_str()))
        .then(|| patch(pod, json!({"metadata": {"annotations": {WAIT: text}}})))
}

fn patch(pod: &PodView, patch: Value) -> Action {
    Action::StrategicPatch {
        target: Target::of::<PodView>(&pod.metadata),
        resource_version: pod.metadata.resource_version.clone(),
        patch,
    }
}

fn replica_set<'a>(state: &'a ClusterState, pod: &PodView) -> Option<&'a PackedReplicaSet> {
    let owner = controller(&pod.metadata)?;
    let set = state
        .replica_sets
        .get(&(key(&pod.metadata).0, owner.name.clone()))?;
    (set.metadata.uid.as_ref() == Some(&owner.uid)).then_some(set.as_ref())
}
