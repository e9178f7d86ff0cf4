//! Starts the Job, and chooses the node of a new local volume by where the workload's other volumes are.

use super::{Replacement, annotation, patch, volume_name, volume_of};
use crate::action::Action;
use crate::cluster_state::key;
use crate::storage::replicated::is_open;
use coracle_backup_jobs::schedule::nodes_with_data;
use coracle_object::json_fields::{FieldsMut, list};
use coracle_object::storage::{LOCAL_PATH_PROVISIONER, PROVISIONED_BY, SELECTED_NODE};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::{Value, json};

const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
/// Less than the command gives to the old volume's nodes.
const SPREAD_WEIGHT: u32 = 25;

impl Replacement<'_> {
    pub fn start_job(&self, job: &Job, temporary: &PersistentVolumeClaim) -> Vec<Action> {
        let mut spec = json!({"suspend": false});
        if let Some(term) = self.spread() {
            let pointer = format!("/template/spec/affinity/nodeAffinity/{PREFERRED}");
            let mut terms = list(&json!(job.spec), &pointer).to_vec();
            terms.push(term);
            spec.set(
                ["template", "spec", "affinity", "nodeAffinity", PREFERRED],
                terms,
            );
        }

        let mut actions = Vec::from_iter(self.select_node(temporary));
        actions.push(patch::<Job>(&job.metadata, json!({"spec": spec})));
        actions
    }

    /// Prefers nodes without a volume of the StatefulSet's other pods, which may refuse to share a node.
    fn spread(&self) -> Option<Value> {
        let is_of_other_pod = |name: &String| {
            self.own_workloads().any(|workload| {
                workload.has_claim(name)
                    && !workload.claims_beside(&self.request.claim).contains(name)
            })
        };
        let claims = self.state.claims.in_namespace(&self.request.namespace);
        let nodes: Vec<String> = claims
            .map(|claim| key(&claim.metadata).1)
            .filter(is_of_other_pod)
            .filter_map(|name| self.open_node_of_local_claim(&name))
            .collect();

        let rule = json!({"key": "kubernetes.io/hostname", "operator": "NotIn", "values": nodes});
        (!nodes.is_empty())
            .then(|| json!({"weight": SPREAD_WEIGHT, "preference": {"matchExpressions": [rule]}}))
    }

    /// A pod can run only if all its local volumes are on one node, so a new one goes to the node of the others.
    fn select_node(&self, temporary: &PersistentVolumeClaim) -> Option<Action> {
        let class = temporary.spec.as_ref()?.storage_class_name.clone()?;
        let class = self.state.classes.get(&(String::new(), class))?;
        if class.provisioner != LOCAL_PATH_PROVISIONER
            || volume_name(temporary).is_some()
            || annotation(&temporary.metadata, SELECTED_NODE).is_some()
        {
            return None;
        }

        let node = self
            .own_workloads()
            .flat_map(|workload| workload.claims_beside(&self.request.claim))
            .filter(|name| *name != self.request.claim)
            .find_map(|name| self.open_node_of_local_claim(&name))?;
        Some(patch::<PersistentVolumeClaim>(
            &temporary.metadata,
            json!({"metadata": {"annotations": {SELECTED_NODE: node}}}),
        ))
    }

    fn open_node_of_local_claim(&self, claim: &str) -> Option<String> {
        let volume = volume_of(self.state, self.state.claims.get(&self.key_of(claim))?)?;
        if annotation(&volume.metadata, PROVISIONED_BY) != Some(LOCAL_PATH_PROVISIONER) {
            return None;
        }
        let name = nodes_with_data(volume)?.pop()?;
        let node = self.state.nodes.get(&(String::new(), name.clone()))?;
        is_open(node).then_some(name)
    }
}
