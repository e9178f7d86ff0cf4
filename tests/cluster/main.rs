//! Real nodes in network namespaces of their own, as one cluster.

#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

#[macro_use]
#[path = "../common/mod.rs"]
mod common;

mod access;
mod agents;
mod alerts;
mod backups;
#[path = "../common/busybox.rs"]
mod busybox;
mod cards;
mod certificates;
mod claim_restores;
mod clocks;
mod cluster_upgrades;
mod console;
mod containment;
mod failures;
mod health;
mod hostile;
mod hosts;
mod hub;
mod identities;
mod images;
mod joining;
mod lab;
mod load;
#[path = "../common/memory_cap.rs"]
mod memory_cap;
mod moves;
mod operators;
mod outside;
mod overlay;
mod partitions;
mod pod;
mod release_trials;
mod releases;
mod remote;
mod removal;
mod replacing;
mod replica;
mod restores;
mod services;
mod stranger;
mod thin_links;
mod tls;
mod tokens;
mod upgrades;
mod volume_recovery;
mod volume_sizes;
mod volumes;
mod watching;
mod witness;

fn main() -> std::process::ExitCode {
    let _ = rustls::crypto::ring::default_provider().install_default();
    if std::env::var_os(operators::IS_OPERATOR).is_some() {
        coracle_test_operator::main().unwrap();
    }
    let all = groups![
        // First, because one of its tests takes ten minutes.
        health,
        release_trials,
        releases,
        thin_links,
        backups,
        access,
        agents,
        alerts,
        cards,
        identities,
        hosts,
        hub,
        certificates,
        claim_restores,
        clocks,
        joining,
        failures,
        containment,
        witness,
        upgrades,
        cluster_upgrades,
        partitions,
        moves,
        operators,
        tls,
        tokens,
        outside,
        overlay,
        replacing,
        removal,
        restores,
        hostile,
        replica,
        services,
        remote,
        console,
        images,
        volumes,
        volume_recovery,
        volume_sizes,
    ];
    // The tests mostly wait. Each has a network of its own, because their labs may have the same addresses.
    common::suite::run(&all, 3, |test| {
        common::network::isolate();
        test();
    })
}
