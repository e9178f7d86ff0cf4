//! A workload's Deployment, and the Secrets that its pods use.

use super::commands::SECRET_SUFFIX;
use super::container::Container;
use super::file_tree::SECRET_BYTES_MAX;
use super::ports::{self, Port};
use super::setting::Setting;
use super::workloads::Workload;
use super::{Context, add, hosts, networks, resolver, security, volumes};
use crate::names;
use base64::prelude::{BASE64_STANDARD, Engine};
use coracle_object::json_fields::FieldsMut;
use coracle_records::compose::{
    CLAIM, Condition, GATE, POD_OPTIONS, PROJECT, PodOptions, RUNS_COMPOSE, Restart,
};
use coracle_records::compose_control::START_INTERVALS;
use coracle_records::compose_runs::{ONE_SHOT, RESTARTS_WITH, ROLE, SERVER};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A keyed hash of the variables and files of a Compose service, so that a change replaces its pods.
/// - On: Pod
/// - Set by: `coracle compose`; editor
/// - Section: Names that Coracle sets
pub const CHECKSUM: &str = "coracle.dev/compose-checksum";
pub const ARCHITECTURE: &str = "kubernetes.io/arch";
/// Docker's default.
const GRACE_SECONDS: i32 = 10;

pub struct Pod<'a> {
    workload: &'a Workload<'a>,
    spec: Value,
    secrets: BTreeMap<String, Value>,
}

impl Pod<'_> {
    pub fn add_secret(&mut self, origin: &Setting, name: &str, data: &BTreeMap<String, &[u8]>) {
        if data
            .values()
            .map(|content| content.len() as u64)
            .sum::<u64>()
            > SECRET_BYTES_MAX
        {
            origin.refuse("is larger than 1 MiB; put the content into a volume");
        }
        let mut secret = self.workload.object("v1", "Secret", name);
        for (key, content) in data {
            secret.set(["data", key], BASE64_STANDARD.encode(content));
        }
        self.secrets.insert(name.to_owned(), secret);
    }

    /// Returns the volume's name. Volumes of one kind and identity are the same volume.
    pub fn add_volume(&mut self, kind: &str, identity: &str, source: Value) -> String {
        let hash = names::short_hash(&format!("{identity} {source}"));
        let name = format!("{}-{hash}", kind.to_lowercase());
        add(
            self.spec.field_mut("volumes"),
            json!({"name": name, kind: source}),
        );
        name
    }
}

pub fn objects(context: &Context, workload: &Workload, ports: &[Port]) -> Vec<Value> {
    let mut pod = Pod {
        workload,
        spec: spec(context, workload),
        secrets: BTreeMap::new(),
    };
    let mut options = PodOptions {
        depends_on: workload.dependencies.clone(),
        pinned_by: context.pinned_by.clone(),
        ..PodOptions::default()
    };
    networks::set_options(context, workload, &mut options);
    hosts::set(workload, &mut pod.spec, &mut options);
    resolver::set(workload, &mut pod.spec, &mut options);

    let service = &workload.service;
    let mut container = Container::new(service, &mut pod);
    let mounts = context.mounts.iter();
    for mount in mounts.filter(|mount| mount.service == service.key()) {
        volumes::attach(context, mount, &mut pod, &mut container);
    }
    ports::set_host_ports(context, workload, ports, &mut container.spec);
    add(pod.spec.field_mut("containers"), container.spec);
    options.containers.insert(container.name, container.options);

    let mut labels = workload.selector();
    labels.set(PROJECT, context.project.name.as_str());
    for label in networks::labels(workload) {
        labels.set(&label, "true");
    }
    let mut annotations = json!({
        POD_OPTIONS: json!(options).to_string(),
        CHECKSUM: checksum(&pod.secrets),
    });
    volumes::annotate_pod(context, workload, &mut annotations);
    let spec = json!({
        "replicas": workload.replicas,
        "strategy": {"type": "Recreate"},
        "selector": {"matchLabels": workload.selector()},
        "template": {"metadata": {"labels": labels, "annotations": annotations}, "spec": pod.spec},
    });

    let mut deployment = workload.object("apps/v1", "Deployment", &workload.name);
    deployment.set("spec", spec);
    if let Some(role) = role(context, workload, ports, &options) {
        deployment.set(["metadata", "annotations", ROLE], role);
    }
    if !workload.restarts_with.is_empty() {
        let names: Vec<&str> = workload.restarts_with.iter().map(String::as_str).collect();
        deployment.set(["metadata", "annotations", RESTARTS_WITH], names.join(","));
    }
    if let Some(seconds) = service.get("healthcheck").get("start_interval").seconds() {
        let intervals = json!({&workload.name: seconds}).to_string();
        deployment.set(["metadata", "annotations", START_INTERVALS], intervals);
    }
    pod.secrets.into_values().chain([deployment]).collect()
}

/// The words of commands have their own part after a dot, so that the first part can be compared with that of a running pod.
fn checksum(secrets: &BTreeMap<String, Value>) -> String {
    let (commands, others): (BTreeMap<_, _>, BTreeMap<_, _>) = secrets
        .iter()
        .partition(|(name, _)| name.ends_with(SECRET_SUFFIX));
    let hash = |secrets| names::short_hash(&json!(secrets).to_string());
    if commands.is_empty() {
        hash(others)
    } else {
        format!("{}.{}", hash(others), hash(commands))
    }
}

/// `None`: its end does not matter, because it restarts, or only its exit code can tell.
fn role(
    context: &Context,
    workload: &Workload,
    ports: &[Port],
    options: &PodOptions,
) -> Option<&'static str> {
    let mut awaited = context
        .workloads
        .iter()
        .flat_map(|other| &other.dependencies);
    let is_awaited =
        awaited.any(|one| one.deployment == workload.name && one.condition == Condition::Completed);
    let has_profile = workload.service.get("profiles").is_set();

    if options
        .containers
        .values()
        .any(|container| container.restart == Restart::Always)
    {
        None
    } else if !is_awaited && !ports.is_empty() {
        Some(SERVER)
    } else {
        (is_awaited || has_profile).then_some(ONE_SHOT)
    }
}

/// The pod's spec without containers.
fn spec(context: &Context, workload: &Workload) -> Value {
    let service = &workload.service;
    let grace_seconds = service.get("stop_grace_period").seconds();
    let mut spec = json!({
        "os": {"name": "linux"},
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        // With 0 the API would remove a pod at once, and its successor could start beside it.
        "terminationGracePeriodSeconds": grace_seconds.unwrap_or(GRACE_SECONDS).max(1),
        "schedulingGates": [{"name": GATE}],
        "nodeSelector": {RUNS_COMPOSE: "true"},
        // Even without a mount, the claim keeps the pod on the project's board.
        "volumes": [{"name": CLAIM, "persistentVolumeClaim": {"claimName": CLAIM}}],
    });

    // The scheduler only prefers a single node for a replicated claim.
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let together = json!([{
        "labelSelector": {"matchLabels": {PROJECT: context.project.name}},
        "topologyKey": "kubernetes.io/hostname",
    }]);
    spec.set(["affinity", "podAffinity", required], together);
    if let Some(node) = &context.node {
        let name = json!({"key": "metadata.name", "operator": "In", "values": [node]});
        spec.set(
            ["affinity", "nodeAffinity", required, "nodeSelectorTerms"],
            json!([{"matchFields": [name]}]),
        );
    }
    check_runtime(service);
    check_placement(service, workload.replicas);
    set_platform(&service.get("platform"), &mut spec);

    security::set_namespaces(workload, &mut spec);
    security::set_sysctls(workload, &mut spec);
    spec
}

fn check_runtime(service: &Setting) {
    let runtime = service.get("runtime");
    if !matches!(runtime.text(), "" | "runc") {
        runtime.refuse(
            "only the built-in runtime runs projects; write a manifest with a RuntimeClass",
        );
    }
}

fn check_placement(service: &Setting, replicas: i32) {
    let most = service
        .get("deploy")
        .get("placement")
        .get("max_replicas_per_node");
    if most
        .integer::<i32>()
        .is_some_and(|most| (1..replicas).contains(&most))
    {
        most.refuse(
            "all replicas run on the project's board; remove this key, or write a manifest",
        );
    }
}

/// A node runs only images of its own architecture.
fn set_platform(platform: &Setting, spec: &mut Value) {
    let text = platform.text().to_lowercase();
    let parts: Vec<&str> = text.split('/').collect();
    let architecture = match parts.as_slice() {
        ["" | "linux"] => return,
        ["linux", name, ..] | [name] => match *name {
            "x86_64" | "x86-64" => "amd64",
            "aarch64" => "arm64",
            "armhf" | "armel" => "arm",
            "i386" => "386",
            other => other,
        },
        _ => return platform.refuse("nodes run only images for Linux; use such an image"),
    };

    spec.set(["nodeSelector", ARCHITECTURE], architecture);
}
