//! Real nodes in network namespaces of their own, as one cluster.

#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

#[macro_use]
#[path = "../common/mod.rs"]
mod common;

mod access;
mod agents;
mod alerts;
mod api_routes;
mod backups;
mod cards;
mod certificates;
mod claim_restores;
mod claim_schedules;
mod clocks;
mod cluster_backups;
mod cluster_upgrades;
mod compose;
mod compose_binds;
mod compose_board;
mod compose_faults;
mod compose_plan;
mod console;
mod containment;
mod data_moves;
mod failures;
mod health;
mod history;
mod hostile;
mod hosts;
mod hub;
mod identities;
mod images;
mod joining;
mod load;
mod maintenance;
#[path = "../common/memory_cap.rs"]
mod memory_cap;
mod moves;
mod operators;
mod ordering;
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
mod secrets;
mod services;
mod site_orders;
mod stranger;
mod thin_links;
mod tls;
mod tokens;
mod unconfirmed;
mod upgrades;
mod volume_orders;
mod volume_recovery;
mod volume_sizes;
mod volumes;
mod watching;
mod witness;

use common::{busybox, lab};

fn main() -> std::process::ExitCode {
    coracle_tls::install_default();
    if std::env::var_os(operators::IS_OPERATOR).is_some() {
        coracle_test_operator::main().unwrap();
    }
    let basic = groups![volumes, overlay, certificates, joining, failures];
    let extended = groups![
        // The slowest come first, so that none of them runs alone at the end.
        compose_plan,
        health,
        secrets,
        release_trials,
        releases,
        thin_links,
        backups,
        maintenance,
        cluster_backups,
        volume_orders,
        volume_recovery,
        volume_sizes,
        compose,
        compose_binds,
        compose_faults,
        access,
        agents,
        alerts,
        api_routes,
        cards,
        history,
        identities,
        hosts,
        hub,
        site_orders,
        claim_restores,
        claim_schedules,
        clocks,
        containment,
        witness,
        upgrades,
        cluster_upgrades,
        partitions,
        moves,
        data_moves,
        operators,
        tls,
        tokens,
        outside,
        replacing,
        removal,
        restores,
        unconfirmed,
        hostile,
        replica,
        services,
        remote,
        console,
        images,
    ];
    let chosen = match std::env::var("CLUSTER_TESTS").as_deref() {
        Ok("basic") => basic.to_vec(),
        Ok("extended") => extended.to_vec(),
        Ok(other) => panic!("CLUSTER_TESTS is {other}, not basic or extended"),
        Err(_) => [&extended[..], &basic[..]].concat(),
    };

    // Each test has a network of its own, because their labs may have the same addresses.
    common::suite::run(&chosen, common::suite::threads(), |test| {
        common::network::isolate();
        test();
    })
}
