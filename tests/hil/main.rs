//! Hardware in the loop: a cluster on real or emulated boards that are reached by SSH, from installation to removal.
//!
//! `./dev test-board` runs it. docs/develop/testing.md#tests-on-boards has its variables and needs.

#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

mod board;
mod faults;
mod inventory;
mod lab;
mod lifecycle;
mod pods;
#[path = "../common/ports.rs"]
mod ports;
#[path = "../common/ran.rs"]
mod ran;
mod report;
#[allow(dead_code)]
#[path = "../common/wait.rs"]
mod wait;

use inventory::{Boards, Entry};
use lab::Lab;
use libtest_mimic::{Arguments, Failed, Trial};
use std::process::ExitCode;
use std::sync::Arc;

/// One step of the test, run on each board.
pub struct Case {
    pub name: &'static str,
    /// Runs it on the board with this number. Returns a note for the report.
    pub run: fn(&Lab, usize) -> String,
    /// Whether it can run on this board; `why_not` is the reason if it cannot.
    pub possible: fn(&Entry) -> bool,
    pub why_not: &'static str,
    /// Run it even after an earlier failure.
    pub always: bool,
}

impl Case {
    /// A case that can run on every board.
    pub const fn new(name: &'static str, run: fn(&Lab, usize) -> String) -> Case {
        Case {
            name,
            run,
            possible: |_| true,
            why_not: "",
            always: false,
        }
    }
}

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // Cases depend on earlier ones.
    arguments.test_threads = Some(1);
    let Ok(setting) = std::env::var("HIL_BOARDS") else {
        let trial = Trial::test("not_run_because_HIL_BOARDS_names_no_boards", || Ok(()));
        return libtest_mimic::run(&arguments, vec![trial.with_ignored_flag(true)]).exit_code();
    };
    if arguments.list {
        return libtest_mimic::run(&arguments, Vec::new()).exit_code();
    }
    let lab = match Boards::find(&setting).and_then(Lab::open) {
        Ok(lab) => Arc::new(lab),
        Err(error) => {
            eprintln!("HIL_BOARDS={setting}: {error}");
            return ExitCode::FAILURE;
        }
    };
    let mut trials = Vec::new();
    for case in [
        lifecycle::SETUP,
        pods::CASES,
        faults::CASES,
        lifecycle::TEARDOWN,
    ]
    .into_iter()
    .flatten()
    {
        trials.extend((0..lab.boards.len()).map(|number| trial(&lab, case, number)));
    }
    let outcome = libtest_mimic::run(&arguments, trials);
    lab.report();
    outcome.exit_code()
}

fn trial(lab: &Arc<Lab>, case: &'static Case, number: usize) -> Trial {
    let board = &lab.boards[number];
    let possible = (case.possible)(&board.entry);
    let reason = if possible {
        String::new()
    } else {
        format!(" ({})", case.why_not)
    };
    let name = format!("{}::{}{reason}", case.name, board.entry.name);
    let lab = lab.clone();
    let run = move || lab.run_case(case, number).map_err(Failed::from);
    Trial::test(name, run).with_ignored_flag(!possible)
}

/// A run with boards skips no test.
fn cannot_run(reason: impl Into<String>) -> ! {
    panic!("cannot run: {}", reason.into())
}
