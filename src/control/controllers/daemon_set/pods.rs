//! The pods of a DaemonSet: their creation and availability.

use crate::action::{Action, ERROR, NAME, Target};
use crate::cluster_state::PodView;
use crate::controller_revisions::LABEL;
use crate::owner_references;
use crate::replacement_back_off::FAILURES_ANNOTATION;
use coracle_client::recorder::Kind;
use coracle_object::placement::daemon_tolerations;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{
    NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec,
};
use serde_json::json;
use std::sync::Arc;

/// Creates the pod for a node. `failures`: consecutive failures on the node before it.
pub fn create(set: &DaemonSet, node: &str, hash: &str, failures: u32) -> Action {
    let target = Target::of::<DaemonSet>(&set.metadata);
    let meta = set.spec.template.metadata.clone().unwrap_or_default();
    let mut labels = meta.labels.unwrap_or_default();
    labels.insert(LABEL.to_owned(), hash.to_owned());
    let mut annotations = meta.annotations.unwrap_or_default();
    if failures > 0 {
        annotations.insert(FAILURES_ANNOTATION.to_owned(), failures.to_string());
    }
    let mut spec = set.spec.template.spec.clone().unwrap_or_default();
    spec.tolerations = Some(daemon_tolerations(&spec));
    pin_to_node(&mut spec, node);
    let object = json!({
        "metadata": {
            "generateName": format!("{}-", target.name),
            "namespace": target.namespace,
            "labels": labels,
            "annotations": Some(annotations).filter(|a| !a.is_empty()),
            "finalizers": meta.finalizers,
            "ownerReferences": [owner_references::reference::<DaemonSet>(&set.metadata)],
        },
        "spec": spec,
    });
    Action::WithFollowUp {
        action: Box::new(Action::Create {
            target: Target::named::<PodView>(&target.namespace, ""),
            object,
        }),
        on_success: vec![Action::event(
            &target,
            Kind::Normal,
            "SuccessfulCreate",
            format!("Created pod: {NAME}"),
        )],
        on_failure: vec![Action::event(
            &target,
            Kind::Warning,
            "FailedCreate",
            format!("Error creating: {ERROR}"),
        )],
    }
}

/// Restricts the pod to this node. The template's own node affinity has already been checked.
fn pin_to_node(spec: &mut PodSpec, node: &str) {
    let field = NodeSelectorRequirement {
        key: "metadata.name".to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![node.to_owned()]),
    };
    let affinity = spec.affinity.get_or_insert_default();
    let affinity = affinity.node_affinity.get_or_insert_default();
    affinity.required_during_scheduling_ignored_during_execution = Some(NodeSelector {
        node_selector_terms: vec![NodeSelectorTerm {
            match_expressions: None,
            match_fields: Some(vec![field]),
        }],
    });
}

pub fn is_new(pod: &PodView, hash: &str) -> bool {
    pod.labels().get(LABEL).is_some_and(|its| its == hash)
}

pub fn is_available(set: &DaemonSet, pod: &PodView, now: Timestamp) -> bool {
    pod.available(set.spec.min_ready_seconds.unwrap_or(0), now)
        .is_ok()
}

/// The pods to create and delete.
#[derive(Debug, Default)]
pub struct PodChanges {
    /// Nodes that need a pod, and the number of consecutive failures there.
    pub create: Vec<(String, u32)>,
    pub delete: Vec<Arc<PodView>>,
    /// Events.
    pub events: Vec<Action>,
}

/// Pods created or deleted in one plan (upstream's burst). The next plan handles the rest.
const BURST_MAX: usize = 250;

impl PodChanges {
    pub fn is_empty(&self) -> bool {
        self.create.is_empty() && self.delete.is_empty()
    }

    /// Creations come first: the replacement of a failed pod carries the failure count, so it must exist before that
    /// pod is deleted.
    pub fn actions(mut self, set: &DaemonSet, hash: &str) -> Vec<Action> {
        let target = Target::of::<DaemonSet>(&set.metadata);
        self.create.truncate(BURST_MAX);
        self.delete.truncate(BURST_MAX);
        let created = self.create.iter();
        let created = created.map(|(node, n)| create(set, node, hash, *n));
        let created = crate::creation_budget::affordable(created);
        if created.len() < self.create.len() {
            self.delete.clear();
        }
        let removed = crate::replica_set::delete_pods(&target, &self.delete);
        let batches = [created, removed].into_iter().filter(|b| !b.is_empty());
        let mut actions = self.events;
        actions.extend(batches.map(Action::Batch));
        actions
    }
}
