//! Simulates whole clusters, each in one thread under virtual time, with network faults, disk faults and bad cards derived from a seed.
//!
//! `cargo test --test simulation` runs [`SEEDS`] seeds; `-- --seeds N` runs N of them, `-- --from N` starts at seed N.
//! `-- --seed N` repeats one and prints every event, also with a deliberate defect: `--defect lying-disks`,
//! `early-words` (the leader counts entries as replicated too early) or `stale-reads`.
//!
//! Checked in `run`: reads and compare-and-swaps are linearizable; watches deliver every change once and in order; no
//! acknowledged write is lost; a term has at most one leader; all members end with the same state; controllers reach
//! the desired state and then write nothing; the cluster recovers in time after the last fault.
//!
//! As many seeds run the scenario of [`restores`]. `-- restores` runs only those, and `-- --seed N --restores` one.

#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

mod api;
mod cards;
mod clients;
mod control_plane;
mod disk;
mod engine;
mod faults;
mod history;
mod network;
mod os;
mod record;
mod restores;
mod run;
mod trace;
mod trials;
mod watchers;
mod world;

use libtest_mimic::{Arguments, Trial};
use run::Scenario;
use std::process::ExitCode;

/// Seeds in an ordinary run.
const SEEDS: u64 = 500;
/// Seeds in one test.
const BATCH: u64 = 10;

/// Removes `--name VALUE` from the arguments and returns the value.
fn take_option(arguments: &mut Vec<String>, name: &str) -> Option<String> {
    let at = arguments.iter().position(|argument| argument == name)?;
    let value = arguments.get(at + 1).cloned()?;
    arguments.drain(at..=at + 1);
    Some(value)
}

fn take_number(arguments: &mut Vec<String>, name: &str) -> Option<u64> {
    take_option(arguments, name)?.parse().ok()
}

fn main() -> ExitCode {
    run::collect_panics();
    let mut arguments: Vec<String> = std::env::args().collect();
    let defect = take_option(&mut arguments, "--defect");
    let scenario = if arguments
        .iter()
        .any(|argument| argument == trials::RESTORES)
    {
        Scenario::Restores
    } else {
        Scenario::Faults
    };
    if let Some(seed) = take_number(&mut arguments, "--quiet-seed") {
        return trials::run_here(scenario, seed, defect.as_deref(), false);
    }
    if let Some(seed) = take_number(&mut arguments, "--seed") {
        return trials::run_here(scenario, seed, defect.as_deref(), true);
    }
    let seeds = take_number(&mut arguments, "--seeds").unwrap_or(SEEDS);
    let from = take_number(&mut arguments, "--from").unwrap_or(0);
    let arguments = Arguments::from_iter(arguments);
    let mut all = vec![
        Trial::test("same_seed_same_events", trials::same_seed_same_events),
        Trial::test("lying_disks_are_found", trials::lying_disks_are_found),
        Trial::test("early_acks_are_found", trials::early_acks_are_found),
        Trial::test("stale_reads_are_found", trials::stale_reads_are_found),
        // A log is cut back to the cluster's first membership.
        Trial::test("a_cut_log_founds_no_cluster", || {
            trials::seeds(Scenario::Faults, 2185..2186)
        }),
        // The restored server promotes two empty members, and restarts before they have an entry.
        Trial::test("empty_voters_elect_the_restored_server", || {
            trials::seeds(Scenario::Restores, 795..796)
        }),
        // A card goes back in time in a power cut, and the first question to the member that knows better is lost.
        Trial::test("a_lost_question_at_the_start", || {
            trials::seeds(Scenario::Faults, 899..900).and(trials::seeds(Scenario::Faults, 995..996))
        }),
    ];
    for first in (from..from + seeds).step_by(BATCH as usize) {
        let last = (first + BATCH).min(from + seeds);
        for (prefix, scenario) in [
            ("seeds", Scenario::Faults),
            ("restores", Scenario::Restores),
        ] {
            let name = format!("{prefix}_{first:05}_to_{:05}", last - 1);
            all.push(Trial::test(name, move || {
                trials::seeds(scenario, first..last)
            }));
        }
    }
    libtest_mimic::run(&arguments, all).exit_code()
}
