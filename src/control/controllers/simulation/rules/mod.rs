//! Rules that hold in a converged cluster. Each returns its violations.

mod batch;
mod lifecycle;
mod policy;
mod services;
mod storage;
mod workloads;

use crate::cluster_state::{ClusterState, PodView, controller};
use coracle_object::formatted_quantity::FormattedQuantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

type Rule = fn(&ClusterState) -> Vec<String>;

/// The responsible controllers (by event source), the rule's name, and its check.
const RULES: &[(&[&str], &str, Rule)] = &[
    (
        &["replicaset-controller", "replication-controller"],
        "sets have the desired number of pods",
        workloads::sized,
    ),
    (
        &["deployment-controller"],
        "rollouts are complete or reported as stuck",
        workloads::rolled_out,
    ),
    (
        &["statefulset-controller"],
        "StatefulSets have all their pods",
        workloads::named_pods,
    ),
    (
        &["daemonset-controller"],
        "every node has its DaemonSet pods",
        workloads::daemons,
    ),
    (
        &["job-controller"],
        "Jobs end and release their pods",
        batch::ended,
    ),
    (
        &["ttl-after-finished-controller"],
        "Jobs are deleted after their TTL",
        batch::expired,
    ),
    (
        &["cronjob-controller"],
        "the history of Jobs is limited",
        batch::history,
    ),
    (
        &["endpoint-slice-controller", "endpoint-controller"],
        "slices and Endpoints contain the ready pods",
        services::served,
    ),
    (
        &["load-balancer-controller"],
        "Services have addresses of their own, and one node answers for them",
        services::balanced,
    ),
    (
        &["endpoint-slice-mirroring-controller"],
        "Endpoints of users are mirrored",
        services::mirrored,
    ),
    (
        &["persistentvolume-controller"],
        "claims and volumes are bound",
        storage::bound,
    ),
    (
        &["volume-replacement-controller"],
        "no claim stays reserved, and no workload stopped",
        storage::released,
    ),
    (
        &["ephemeral-volume-controller"],
        "pods have their ephemeral claims",
        storage::ephemeral,
    ),
    (
        &["attachdetach-controller"],
        "volumes are attached to the nodes that use them",
        storage::attached,
    ),
    (
        &["controllermanager"],
        "budgets count the healthy pods",
        policy::budgeted,
    ),
    (
        &["resourcequota-controller"],
        "quotas count what there is",
        policy::counted,
    ),
    (
        &["horizontal-pod-autoscaler"],
        "autoscaled targets match their load",
        policy::scaled,
    ),
    (
        &[
            "service-account-controller",
            "root-ca-certificate-publisher-controller",
        ],
        "namespaces have an account and a certificate",
        lifecycle::namespaces_have_defaults,
    ),
    (
        &["serviceaccount-token-controller"],
        "token Secrets have a token and an account",
        lifecycle::tokens,
    ),
    (
        &["clusterrole-aggregation-controller"],
        "aggregated roles have all rules",
        lifecycle::aggregated,
    ),
    (
        &["garbage-collector-controller"],
        "no object outlives its owners",
        lifecycle::orphans,
    ),
    (
        &["namespace-controller"],
        "no deletion waits without need",
        lifecycle::ending,
    ),
    (
        &["node-controller", "taint-eviction-controller"],
        "healthy nodes have no eviction taints",
        lifecycle::nodes_have_no_eviction_taints,
    ),
    (
        &["compose-controller"],
        "no pod keeps a Compose project's gate",
        lifecycle::gates_are_lifted,
    ),
    (
        &["pod-garbage-collector"],
        "pods are on existing nodes",
        lifecycle::pods_have_existing_nodes,
    ),
];

/// All violations.
pub fn violations(state: &ClusterState) -> Vec<String> {
    let messages = |(_, name, rule): &(_, &str, Rule)| -> Vec<String> {
        let broken = rule(state).into_iter();
        broken.map(|message| format!("{name}: {message}")).collect()
    };
    RULES.iter().flat_map(messages).collect()
}

fn named(meta: &ObjectMeta) -> String {
    let text = |part: &Option<String>| part.clone().unwrap_or_default();
    format!("{}/{}", text(&meta.namespace), text(&meta.name))
}

/// Whether a quota in the namespace refuses more pods or claims.
fn is_quota_exceeded(state: &ClusterState, namespace: &str) -> bool {
    state.quotas.in_namespace(namespace).any(|quota| {
        let quota = json!(quota.as_ref());
        let (hard, used) = (
            coracle_object::pod::parse_amounts(&quota, "/spec/hard"),
            coracle_object::pod::parse_amounts(&quota, "/status/used"),
        );
        let is_reached = |name, most: &FormattedQuantity| {
            let used: Option<&FormattedQuantity> = used.get(name);
            used.is_some_and(|used| used.quantity >= most.quantity)
        };
        hard.iter().any(|(name, most)| is_reached(name, most))
    })
}

/// Whether the pod's image can never be pulled.
fn has_unpullable_image(pod: &PodView) -> bool {
    let mut containers = pod.spec.containers.iter();
    containers.any(|c| c.image.as_deref() == Some(super::manifests::UNPULLABLE_IMAGE))
}

fn is_owned(meta: &ObjectMeta, uid: &str) -> bool {
    controller(meta).is_some_and(|owner| owner.uid == uid)
}

#[test]
fn every_controller_has_a_rule() {
    for one in crate::all(crate::Settings::test()) {
        let mut names = RULES.iter().flat_map(|(names, ..)| names.iter());
        assert!(names.any(|name| *name == one.name()), "{}", one.name());
    }
}
