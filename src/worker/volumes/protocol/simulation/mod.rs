//! Three nodes with a volume, its controller and an operator, in virtual time.
//!
//! Power fails at any write, processes are killed, cards fail, rot, vanish and go back in time, and messages, records and
//! proposals are late or lost. The operator removes and resets nodes, recovers the volume and restores older snapshots.
//!
//! `VOLUME_SEEDS=10000` runs more seeds, and `VOLUME_SEED=7` prints what one of them does.

mod application;
mod convergence;
mod disk;
mod faults;
mod model;
mod operator;
mod world;

use super::safeguard::Safeguard;
use world::{Counts, Flaw, World};

pub use disk::Slot;

fn number(variable: &str) -> Option<u64> {
    Some(std::env::var(variable).ok()?.parse().unwrap())
}

#[test]
fn no_flushed_write_is_lost() {
    let mut counts = Counts::default();
    if let Some(seed) = number("VOLUME_SEED") {
        return World::new(seed, None, &mut counts).run().unwrap();
    }

    let seeds = number("VOLUME_SEEDS").unwrap_or(300);
    let run = |seed| {
        let why = World::new(seed, None, &mut counts).run().err()?;
        Some(format!("seed {seed}: {why:.300}"))
    };
    let failures: Vec<String> = (0..seeds).filter_map(run).take(20).collect();
    println!("{seeds} seeds: {counts:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));

    assert!(counts.flushes > 20 * seeds && counts.mounts > 3 * seeds);
    let events = [
        counts.repaired,
        counts.believed_while_away,
        counts.older_cards,
        counts.restores,
        counts.recoveries,
        counts.resets,
        counts.kept,
    ];
    assert!(events.iter().all(|count| *count > seeds / 200));
}

#[test]
fn each_safeguard_is_needed() {
    let safeguards = [
        Safeguard::VerifiedReads,
        Safeguard::AskOnDoubt,
        Safeguard::KeepOriginal,
        Safeguard::DamageStaysLocal,
        Safeguard::TornMark,
        Safeguard::HistoryCheck,
        Safeguard::RollbackCheck,
        Safeguard::ProvenSuccessor,
        Safeguard::SizeGuard,
    ];
    let others = [
        Flaw::Fencing,
        Flaw::StaleMark,
        Flaw::Sync,
        Flaw::RemovalGuard,
    ];
    for flaw in safeguards.map(Flaw::Without).into_iter().chain(others) {
        let failure = (0..3000).find_map(|seed| {
            let why = World::new(seed, Some(flaw), &mut Counts::default())
                .run()
                .err();
            Some((seed, why.filter(|why| why.starts_with("block"))?))
        });
        println!("{flaw:?}: {failure:?}");
        assert!(failure.is_some(), "{flaw:?}");
    }
}
