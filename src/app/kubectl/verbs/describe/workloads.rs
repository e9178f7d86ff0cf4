//! Describes Deployments, ReplicaSets, StatefulSets, DaemonSets and ReplicationControllers.

use super::RelatedObjects;
use super::containers;
use super::page::{
    self, Page, annotations, date, entries, labels, name_and_namespace, or_none, scalar,
    selector_line,
};
use super::pod::placement;
use coracle_object::json_fields::{at, integer, list, present, text};
use serde_json::Value;

const CONDITIONS: [(&str, &str); 3] = [
    ("Type", "/type"),
    ("Status", "/status"),
    ("Reason", "/reason"),
];

pub fn deployment(page: &mut Page, object: &Value, related: &RelatedObjects) {
    name_and_namespace(page, object);
    created(page, object);
    labels(page, object);
    page.field(0, "Selector", &selector_line(object));
    let status = |field: &str| integer(object, &format!("/status/{field}"));
    let replicas = format!(
        "{} desired | {} updated | {} total | {} available | {} unavailable",
        integer(object, "/spec/replicas"),
        status("updatedReplicas"),
        status("replicas"),
        status("availableReplicas"),
        status("unavailableReplicas")
    );
    page.field(0, "Replicas", &replicas);
    page.field(0, "StrategyType", text(object, "/spec/strategy/type"));
    let ready = integer(object, "/spec/minReadySeconds").to_string();
    page.field(0, "MinReadySeconds", &ready);
    let rolling = at(object, "/spec/strategy/rollingUpdate").unwrap_or_default();
    if rolling.is_object() {
        let (unavailable, surge) = (
            scalar(&rolling["maxUnavailable"]),
            scalar(&rolling["maxSurge"]),
        );
        let strategy = format!("{unavailable} max unavailable, {surge} max surge");
        page.field(0, "RollingUpdateStrategy", &strategy);
    }
    template(page, at(object, "/spec/template").unwrap_or_default());
    page::conditions(page, object, true, 1, CONDITIONS);
    let hash = |template: &Value| {
        let mut template = template.clone();
        if let Some(labels) = template.pointer_mut("/metadata/labels") {
            labels
                .as_object_mut()
                .map(|labels| labels.remove("pod-template-hash"));
        }
        template
    };
    let current = hash(at(object, "/spec/template").unwrap_or_default());
    let mut sets: Vec<&Value> = related.replica_sets.iter().collect();
    sets.sort_by_key(|set| text(set, "/metadata/creationTimestamp"));
    // If several ReplicaSets have the same template, the oldest is the current revision's.
    let new = sets
        .iter()
        .position(|set| hash(at(set, "/spec/template").unwrap_or_default()) == current);
    let new = new.map(|index| sets.remove(index));
    if new.is_some() || !sets.is_empty() {
        page.field(0, "OldReplicaSets", &replica_sets(&sets));
        page.field(0, "NewReplicaSet", &replica_sets(new.as_slice()));
    }
}

fn replica_sets(sets: &[&Value]) -> String {
    let sets: Vec<String> = sets
        .iter()
        .map(|set| {
            format!(
                "{} ({}/{} replicas created)",
                text(set, "/metadata/name"),
                integer(set, "/status/replicas"),
                integer(set, "/spec/replicas")
            )
        })
        .collect();
    or_none(&sets.join(", ")).to_owned()
}

pub fn replica_set(page: &mut Page, object: &Value, related: &RelatedObjects) {
    name_and_namespace(page, object);
    page.field(0, "Selector", or_none(&selector_line(object)));
    labels(page, object);
    page::controller(page, object);
    current(page, object);
    pods_status(page, &related.pods);
    template(page, at(object, "/spec/template").unwrap_or_default());
    page::conditions(page, object, true, 1, CONDITIONS);
}

pub fn replication_controller(page: &mut Page, object: &Value, related: &RelatedObjects) {
    name_and_namespace(page, object);
    let selector = entries(object, "/spec/selector").replace('\n', ",");
    page.field(0, "Selector", &selector);
    labels(page, object);
    current(page, object);
    pods_status(page, &related.pods);
    template(page, at(object, "/spec/template").unwrap_or_default());
    page::conditions(page, object, true, 1, CONDITIONS);
}

pub fn stateful_set(page: &mut Page, object: &Value, related: &RelatedObjects) {
    name_and_namespace(page, object);
    created(page, object);
    page.field(0, "Selector", &selector_line(object));
    labels(page, object);
    let (specified, there) = ("/spec/replicas", "/status/replicas");
    let replicas = format!(
        "{} desired | {} total",
        integer(object, specified),
        integer(object, there)
    );
    page.field(0, "Replicas", &replicas);
    page.field(
        0,
        "Update Strategy",
        text(object, "/spec/updateStrategy/type"),
    );
    let rolling = at(object, "/spec/updateStrategy/rollingUpdate").unwrap_or_default();
    if present(rolling, "/partition") {
        page.field(1, "Partition", &scalar(&rolling["partition"]));
    }
    if present(rolling, "/maxUnavailable") {
        page.field(1, "MaxUnavailable", &scalar(&rolling["maxUnavailable"]));
    }
    pods_status(page, &related.pods);
    template(page, at(object, "/spec/template").unwrap_or_default());
    let claims = list(object, "/spec/volumeClaimTemplates");
    if claims.is_empty() {
        page.field(0, "Volume Claims", "<none>");
    } else {
        page.line(0, "Volume Claims:");
    }
    for claim in claims {
        page.field(1, "Name", text(claim, "/metadata/name"));
        page.field(1, "StorageClass", text(claim, "/spec/storageClassName"));
        page.field(1, "Labels", &entries(claim, "/metadata/labels"));
        page.field(1, "Annotations", &entries(claim, "/metadata/annotations"));
        let size = scalar(at(claim, "/spec/resources/requests/storage").unwrap_or_default());
        page.field(
            1,
            "Capacity",
            if size.is_empty() { "<default>" } else { &size },
        );
        let modes: Vec<String> = list(claim, "/spec/accessModes")
            .iter()
            .map(scalar)
            .collect();
        page.field(1, "Access Modes", &format!("[{}]", modes.join(" ")));
    }
}

pub fn daemon_set(page: &mut Page, object: &Value, related: &RelatedObjects) {
    name_and_namespace(page, object);
    page.field(0, "Selector", &selector_line(object));
    let nodes = entries(object, "/spec/template/spec/nodeSelector").replace('\n', ",");
    page.field(0, "Node-Selector", &nodes);
    labels(page, object);
    for (label, field) in [
        (
            "Desired Number of Nodes Scheduled",
            "desiredNumberScheduled",
        ),
        (
            "Current Number of Nodes Scheduled",
            "currentNumberScheduled",
        ),
        (
            "Number of Nodes Scheduled with Up-to-date Pods",
            "updatedNumberScheduled",
        ),
        (
            "Number of Nodes Scheduled with Available Pods",
            "numberAvailable",
        ),
        ("Number of Nodes Misscheduled", "numberMisscheduled"),
    ] {
        let count = integer(object, &format!("/status/{field}"));
        page.line(0, &format!("{label}: {count}"));
    }
    pods_status(page, &related.pods);
    template(page, at(object, "/spec/template").unwrap_or_default());
}

fn created(page: &mut Page, object: &Value) {
    let created = date(text(object, "/metadata/creationTimestamp"));
    page.field(0, "CreationTimestamp", &created);
}

fn current(page: &mut Page, object: &Value) {
    let (there, specified) = ("/status/replicas", "/spec/replicas");
    let replicas = format!(
        "{} current / {} desired",
        integer(object, there),
        integer(object, specified)
    );
    page.field(0, "Replicas", &replicas);
}

fn pods_status(page: &mut Page, pods: &[Value]) {
    let count = |phase: &str| {
        let pods = pods
            .iter()
            .filter(|pod| text(pod, "/status/phase") == phase);
        pods.count()
    };
    let counts = format!(
        "{} Running / {} Waiting / {} Succeeded / {} Failed",
        count("Running"),
        count("Pending"),
        count("Succeeded"),
        count("Failed")
    );
    page.field(0, "Pods Status", &counts);
}

/// Describes a pod template.
pub fn template(page: &mut Page, template: &Value) {
    page.line(0, "Pod Template:");
    page.field(1, "Labels", &entries(template, "/metadata/labels"));
    if present(template, "/metadata/annotations") {
        let annotations = annotations(template, "/metadata/annotations");
        page.field(1, "Annotations", &annotations);
    }
    let account = text(template, "/spec/serviceAccountName");
    if !account.is_empty() {
        page.field(1, "Service Account", account);
    }
    containers::write(page, template, 1);
    super::volumes::write(page, template, 1);
    let class = text(template, "/spec/priorityClassName");
    if !class.is_empty() {
        page.field(1, "Priority Class Name", class);
    }
    placement(page, template, 1);
}
