//! Tests on one real node with real containers, driven by unmodified kubectl. They need root.

#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

#[macro_use]
#[path = "../common/mod.rs"]
mod common;

mod adoption;
mod applied_manifests;
mod attach;
mod autoscalers;
mod board;
mod board_image;
mod budgets;
mod calendar;
mod claims;
mod cli_formats;
mod cli_generators;
mod cli_objects;
mod cli_verbs;
mod cluster_uploads;
mod compose_data;
mod compose_networks;
mod compose_options;
mod compose_rights;
mod compose_selection;
mod compose_settings;
mod compose_verbs;
mod crashes;
mod cron_jobs;
mod daemon_sets;
mod demo;
mod deployments;
mod device_plugins;
mod dns;
mod drivers;
mod endpoints;
mod endurance;
mod ephemeral;
mod eviction;
mod expectations;
mod full_disk;
mod garbage;
mod health;
mod hooks;
mod identity;
mod image_loss;
mod images;
mod ingress;
mod jobs;
mod late_disks;
mod lifecycle;
mod log_flood;
mod logs;
mod manifests;
mod memory_budgets;
#[path = "../common/memory_cap.rs"]
mod memory_cap;
mod mounts;
mod network_policies;
mod networking;
mod node_lifecycle;
mod operations;
mod outcomes;
mod pod_certificates;
mod pod_fields;
mod pod_limits;
mod pod_namespaces;
mod port_forward;
mod probe_servers;
mod probes;
mod read_only_root;
mod reboot;
mod refusals;
mod replacements;
mod reset;
mod resource_claims;
mod resources;
mod runtime_classes;
mod scheduling;
mod security;
mod service_accounts;
mod service_ports;
mod sidecars;
mod sign_in;
mod snapshots;
mod stateful_sets;
mod static_pods;
mod stats;
mod storage_driver;
mod streams;
mod transfers;
mod trust_bundles;
mod upgrade;
mod volumes;
mod waiting;
mod websockets;

use common::TestNode;
use common::busybox;
use common::shared::SharedNode;
use std::process::ExitCode;
use std::sync::Arc;

/// The shared node, with the busybox image.
static SHARED: SharedNode = SharedNode::new(|| {
    let node = TestNode::start();
    import_busybox(&node);
    node
});

pub fn shared() -> Arc<TestNode> {
    SHARED.node()
}

pub fn namespace(name: &str) -> Arc<TestNode> {
    SHARED.namespace(name)
}

pub fn import_busybox(node: &TestNode) {
    let directory = tempfile::tempdir().expect("temporary directory");
    let archive = directory.path().join("busybox.tar");
    busybox::write_archive(&archive);
    node.coracle(&["image", "import", &archive.to_string_lossy()])
        .must();
}

fn main() -> ExitCode {
    let groups = groups![
        cron_jobs,
        jobs,
        lifecycle,
        deployments,
        autoscalers,
        budgets,
        endpoints,
        dns,
        daemon_sets,
        replacements,
        stateful_sets,
        sidecars,
        garbage,
        node_lifecycle,
        hooks,
        ephemeral,
        static_pods,
        applied_manifests,
        logs,
        log_flood,
        full_disk,
        memory_budgets,
        streams,
        trust_bundles,
        attach,
        port_forward,
        websockets,
        images,
        image_loss,
        security,
        pod_limits,
        pod_namespaces,
        networking,
        identity,
        adoption,
        reboot,
        read_only_root,
        late_disks,
        refusals,
        service_accounts,
        service_ports,
        probes,
        health,
        outcomes,
        crashes,
        endurance,
        reset,
        demo,
        volumes,
        mounts,
        claims,
        transfers,
        compose_data,
        operations,
        drivers,
        network_policies,
        ingress,
        stats,
        eviction,
        resources,
        cli_verbs,
        cli_formats,
        cli_generators,
        cli_objects,
        scheduling,
        snapshots,
        cluster_uploads,
        upgrade,
        waiting,
        board,
        device_plugins,
        resource_claims,
        pod_certificates,
        pod_fields,
        compose_networks,
        compose_options,
        compose_rights,
        compose_selection,
        compose_settings,
        compose_verbs,
        sign_in,
        expectations,
        runtime_classes,
        board_image,
    ];
    SHARED.run(common::suite::threads(), &groups)
}
