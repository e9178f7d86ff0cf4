//! Real nodes in network namespaces of their own, as one cluster.

#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

mod access;
mod agents;
#[path = "../common/busybox.rs"]
mod busybox;
mod certificates;
mod cluster_upgrades;
#[path = "../common/mod.rs"]
mod common;
mod console;
mod containment;
mod failures;
mod hostile;
mod images;
mod joining;
mod lab;
mod load;
#[path = "../common/memory_cap.rs"]
mod memory_cap;
mod moves;
mod operators;
mod overlay;
mod partitions;
mod pod;
mod remote;
mod removal;
mod replacing;
mod replica;
mod restores;
mod services;
mod stranger;
mod tokens;
mod upgrades;
mod watching;
mod witness;

use libtest_mimic::{Arguments, Trial};

fn main() -> std::process::ExitCode {
    let _ = rustls::crypto::ring::default_provider().install_default();
    if std::env::var_os(operators::IS_OPERATOR).is_some() {
        coracle_test_operator::main().unwrap();
    }
    let mut arguments = Arguments::from_args();
    // Each test starts several nodes, and the usual machine has two cores.
    arguments.test_threads = arguments.test_threads.or(Some(1));
    if !common::is_root() {
        let trial = Trial::test("not_run_because_not_root", || Ok(())).with_ignored_flag(true);
        return libtest_mimic::run(&arguments, vec![trial]).exit_code();
    }
    let all = [
        ("access", access::TESTS),
        ("agents", agents::TESTS),
        ("certificates", certificates::TESTS),
        ("joining", joining::TESTS),
        ("failures", failures::TESTS),
        ("containment", containment::TESTS),
        ("witness", witness::TESTS),
        ("upgrades", upgrades::TESTS),
        ("cluster_upgrades", cluster_upgrades::TESTS),
        ("partitions", partitions::TESTS),
        ("moves", moves::TESTS),
        ("operators", operators::TESTS),
        ("tokens", tokens::TESTS),
        ("overlay", overlay::TESTS),
        ("replacing", replacing::TESTS),
        ("removal", removal::TESTS),
        ("restores", restores::TESTS),
        ("hostile", hostile::TESTS),
        ("replica", replica::TESTS),
        ("services", services::TESTS),
        ("remote", remote::TESTS),
        ("console", console::TESTS),
        ("images", images::TESTS),
    ];
    let trials = all.iter().flat_map(|(group, tests)| {
        tests.iter().map(move |(name, test)| {
            let (test, full_name) = (*test, format!("{group}::{name}"));
            Trial::test(full_name.clone(), move || {
                common::times::timed(&full_name, test);
                Ok(())
            })
        })
    });
    let conclusion = libtest_mimic::run(&arguments, trials.collect());
    common::times::print_slowest();
    conclusion.exit_code()
}
