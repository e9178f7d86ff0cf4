//! The tests: many seeds, the same seed twice, and deliberate defects that must be detected.
//!
//! Each simulation is a process of its own. tokio seeds its random numbers from a counter that the whole process
//! shares, so only a process's first simulation is reproducible. And a process that hangs can be killed.

use crate::run::{Plan, Scenario, is_violation, run};
use crate::world::Defects;
use libtest_mimic::Failed;
use std::io::Read;
use std::ops::Range;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

/// Seeds to try before a defect counts as undetected.
const SEEDS_MAX: u64 = 40;
/// A simulation takes half a second; after this time it counts as stuck.
const STUCK: Duration = Duration::from_mins(2);

/// Names of the deliberate defects on the command line.
const LYING_DISKS: &str = "lying-disks";
const EARLY_ACKS: &str = "early-words";
const STALE_READS: &str = "stale-reads";

/// The option that selects [`Scenario::Restores`] for one seed.
pub const RESTORES: &str = "--restores";

pub fn defects(name: Option<&str>) -> Defects {
    Defects {
        lying_disks: name == Some(LYING_DISKS),
        early_acks: name == Some(EARLY_ACKS),
        stale_reads: name == Some(STALE_READS),
    }
}

/// Runs one simulation in this process and prints its result.
pub fn run_here(scenario: Scenario, seed: u64, defect: Option<&str>, print: bool) -> ExitCode {
    let plan = Plan {
        scenario,
        seed,
        defects: defects(defect),
        print,
    };
    match run(plan) {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            println!("{why}");
            ExitCode::FAILURE
        }
    }
}

/// Runs a seed in a process of its own. Returns its report, or why it failed.
fn run_in_process(scenario: Scenario, seed: u64, defect: Option<&str>) -> Result<String, String> {
    let program = std::env::current_exe().map_err(|e| e.to_string())?;
    let mut command = Command::new(program);
    command.args(["--quiet-seed", &seed.to_string()]);
    command.args((scenario == Scenario::Restores).then_some(RESTORES));
    if let Some(defect) = defect {
        command.args(["--defect", defect]);
    }
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(|e| e.to_string())?;
    let mut output = child.stdout.take().ok_or("it has no output")?;
    let reading = std::thread::spawn(move || {
        let mut text = String::new();
        output.read_to_string(&mut text).map(|_| text)
    });
    let deadline = Instant::now() + STUCK;
    let status = loop {
        if let Some(status) = child.try_wait().map_err(|e| e.to_string())? {
            break status;
        }
        if Instant::now() > deadline {
            child.kill().map_err(|e| e.to_string())?;
            child.wait().map_err(|e| e.to_string())?;
            return Err(format!("stuck: no end after {STUCK:?}"));
        }
        std::thread::sleep(Duration::from_millis(10));
    };
    let text = reading.join().map_err(|_| "its output cannot be read")?;
    let text = text.map_err(|e| e.to_string())?.trim().to_owned();
    if status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

pub fn seeds(scenario: Scenario, seeds: Range<u64>) -> Result<(), Failed> {
    let option = if scenario == Scenario::Restores {
        RESTORES
    } else {
        ""
    };
    let mut failures = Vec::new();
    for seed in seeds {
        if let Err(why) = run_in_process(scenario, seed, None) {
            failures.push(format!(
                "seed {seed}: {why}\n  again: cargo test --test simulation -- --seed {seed} {option}"
            ));
        }
    }
    if failures.is_empty() {
        return Ok(());
    }
    Err(failures.join("\n").into())
}

/// Two runs of a seed have the same events at the same times.
pub fn same_seed_same_events() -> Result<(), Failed> {
    for (scenario, seed) in [
        (Scenario::Faults, 3),
        (Scenario::Faults, 17),
        (Scenario::Faults, 23),
        (Scenario::Restores, 3),
    ] {
        let (first, second) = (
            run_in_process(scenario, seed, None)?,
            run_in_process(scenario, seed, None)?,
        );
        if first != second {
            return Err(format!("seed {seed}: {first}, then {second}").into());
        }
    }
    Ok(())
}

/// Disks that report unsynced data as synced must be detected.
pub fn lying_disks_are_found() -> Result<(), Failed> {
    must_be_detected(LYING_DISKS)
}

/// A leader that counts entries as replicated before members have them acknowledges writes without a quorum. This must
/// be detected.
pub fn early_acks_are_found() -> Result<(), Failed> {
    must_be_detected(EARLY_ACKS)
}

/// Reads from a member's own state, without a linearizable read, must be detected.
pub fn stale_reads_are_found() -> Result<(), Failed> {
    must_be_detected(STALE_READS)
}

fn must_be_detected(defect: &str) -> Result<(), Failed> {
    for seed in 0..SEEDS_MAX {
        match run_in_process(Scenario::Faults, seed, Some(defect)) {
            Err(why) if is_violation(&why) => {
                let first = why.lines().next().unwrap_or_default();
                println!("{defect}: seed {seed} detects it: {first}");
                return Ok(());
            }
            _ => {}
        }
    }
    Err(format!("{defect}: not detected in {SEEDS_MAX} seeds").into())
}
