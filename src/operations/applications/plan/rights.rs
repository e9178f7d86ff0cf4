//! The rights that an order's steps need. The API checks each request again.

use crate::data::Extent;
use crate::rollouts::Target;
use crate::task::Step;
use coracle_orders::plan::Right;
use std::collections::BTreeSet;

/// Pairs of a verb and a resource.
type Needs = &'static [(&'static str, &'static str)];

const SCALE: Needs = &[("patch", "deployments.apps"), ("patch", "pods")];
const DELETE_PODS: Needs = &[("delete", "pods")];
const PRUNE: Needs = &[
    ("list", "services"),
    ("list", "secrets"),
    ("list", "networkpolicies.networking.k8s.io"),
    ("delete", "services"),
    ("delete", "secrets"),
    ("delete", "networkpolicies.networking.k8s.io"),
];
const RUN_JOB: Needs = &[
    ("create", "jobs.batch"),
    ("get", "jobs.batch"),
    ("delete", "jobs.batch"),
    ("get", "pods/log"),
];
const DELETE_CLAIM: Needs = &[("delete", "persistentvolumeclaims")];

pub fn of(steps: &[Step], namespace: &str) -> BTreeSet<Right> {
    let patch = |target: &Target| {
        let resource = format!("{}.apps", target.kind.resource().1);
        Right::new("patch", &resource, namespace).named(&target.name)
    };

    let mut rights = BTreeSet::new();
    let mut needs: Vec<Needs> = Vec::new();
    for step in steps {
        match step {
            Step::Stop(_) | Step::Kill(_) | Step::Start { .. } => needs.push(SCALE),
            Step::Restart { .. } => {
                needs.extend([SCALE, &[("get", "pods/exec"), ("create", "pods/exec")]]);
            }
            Step::RemoveOneOffs => needs.push(DELETE_PODS),
            Step::Remove(_) => {
                needs.extend([SCALE, DELETE_PODS, PRUNE, &[("delete", "deployments.apps")]]);
            }
            Step::Prune => needs.push(PRUNE),
            Step::DeleteData(deletion) => match deletion.extent {
                Extent::Paths { .. } => needs.push(RUN_JOB),
                Extent::Volumes { .. } => needs.extend([RUN_JOB, DELETE_CLAIM]),
                Extent::Claim { .. } => needs.push(DELETE_CLAIM),
            },
            Step::Update(update) => {
                let of_nodes = [
                    ("list", "nodes"),
                    ("get", "nodes/proxy"),
                    ("create", "nodes/proxy"),
                ];
                rights.extend(of_nodes.map(|(verb, resource)| Right::new(verb, resource, "")));
                rights.extend(update.others.iter().map(patch));
                if !update.deployments.is_empty() {
                    rights.insert(Right::new("patch", "namespaces", namespace).named(namespace));
                    needs.extend([SCALE, DELETE_PODS]);
                }
            }
            Step::ScaleDown(targets) | Step::ScaleUp(targets) | Step::ReplacePods(targets) => {
                rights.extend(targets.iter().map(patch));
            }
            Step::RollBack { target, .. } => rights.extend([patch(target)]),
            Step::Say(_) => {}
        }
    }

    // Even an order without steps takes a record, and cancels others.
    if rights.is_empty() && needs.is_empty() {
        needs.push(SCALE);
    }
    let needs = needs.into_iter().flatten();
    rights.extend(needs.map(|(verb, resource)| Right::new(verb, resource, namespace)));
    rights
}
