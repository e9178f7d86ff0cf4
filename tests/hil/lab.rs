//! The boards of a run, and the results of its cases.

use crate::board::Board;
use crate::inventory::{Boards, reports};
use crate::report::{self, Outcome, Row};
use crate::{Case, ran};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

pub struct Lab {
    pub boards: Vec<Board>,
    rows: Mutex<Vec<Row>>,
    /// Set after the first failure: later cases depend on earlier ones and are skipped.
    broken: AtomicBool,
    /// Stops emulated boards when dropped.
    _boards: Boards,
}

impl Lab {
    /// Waits for all boards and builds the packages for them.
    pub fn open(found: Boards) -> Result<Lab, String> {
        let boards = found.entries.iter().cloned().map(Board::open);
        let boards = boards.collect::<Result<Vec<_>, _>>()?;
        if std::env::var_os("HIL_RESET").is_none()
            && let Some(used) = boards.iter().find(|board| board.is_node())
        {
            return Err(format!(
                "{} is already a node; set HIL_RESET=1 to delete it with all its data first",
                used.entry.name
            ));
        }

        let mut archs: Vec<_> = boards.iter().map(|board| board.arch.as_str()).collect();
        archs.sort_unstable();
        archs.dedup();
        for arch in archs {
            ensure_built(arch)?;
            let packed = ran::run(Command::new("cross/package.sh").arg(arch));
            if !packed.ok {
                return Err(packed.stderr);
            }
        }
        Ok(Lab {
            boards,
            rows: Mutex::default(),
            broken: AtomicBool::new(false),
            _boards: found,
        })
    }

    /// The next board, if there is more than one.
    pub fn other(&self, number: usize) -> Option<&Board> {
        let count = self.boards.len();
        (count > 1).then(|| &self.boards[(number + 1) % count])
    }

    /// Runs a case on a board and records its result and cost.
    pub fn run_case(&self, case: &Case, number: usize) -> Result<(), String> {
        let board = &self.boards[number];
        let mut row = Row::new(&board.entry.name, case.name);
        if self.broken.load(Ordering::Relaxed) && !case.always {
            row.outcome = Outcome::NotRun;
            "an earlier case failed".clone_into(&mut row.note);
            self.rows.lock().unwrap().push(row);
            return Err("an earlier case failed".to_owned());
        }
        let written = Self::number_of(board, "bytes_written");
        let start = Instant::now();
        let outcome = catch_unwind(AssertUnwindSafe(|| (case.run)(self, number)));
        row.took = start.elapsed();
        row.rss_kib = Self::number_of(board, "rss_kib");
        // The counter starts at zero if the board has rebooted meanwhile.
        row.written_bytes = Self::number_of(board, "bytes_written").map(|now| {
            let before = written.filter(|before| *before <= now);
            now - before.unwrap_or(0)
        });
        let result = match outcome {
            Ok(note) => {
                row.outcome = Outcome::Passed;
                row.note = note;
                Ok(())
            }
            Err(panic) => {
                self.broken.store(true, Ordering::Relaxed);
                let message = panic.downcast_ref::<String>().cloned();
                let said =
                    message.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
                row.note = said.unwrap_or_default();
                Err(format!("{}\n{}", row.note, board.console()))
            }
        };
        self.rows.lock().unwrap().push(row);
        result
    }

    /// The number that a function of board.sh prints, or `None` if the board does not answer.
    fn number_of(board: &Board, function: &str) -> Option<u64> {
        board.sh(function).stdout.trim().parse().ok()
    }

    /// Prints the table and writes the reports.
    pub fn report(&self) {
        let rows = self.rows.lock().unwrap();
        println!("{}", report::table(&rows));
        let path = reports().join("junit.xml");
        match report::write_junit(&rows, &path) {
            Ok(()) => println!("JUnit report: {}", path.display()),
            Err(error) => eprintln!("{}: {error}", path.display()),
        }

        let path = reports().join("report.md");
        match std::fs::write(&path, report::document(&rows)) {
            Ok(()) => println!(
                "The report to send is {}. Read it first: it has addresses and names.",
                path.display()
            ),
            Err(error) => eprintln!("{}: {error}", path.display()),
        }
    }
}

fn ensure_built(arch: &str) -> Result<(), String> {
    let binaries = ["coracle", "coracle-witness"].map(|name| format!("dist/{name}-{arch}"));
    if binaries.iter().all(|binary| Path::new(binary).exists()) {
        println!("Testing {}. Delete it for a new build.", binaries[0]);
        return Ok(());
    }

    match Command::new("cross/build.sh").arg(arch).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("the build for {arch} has failed: {status}")),
        Err(error) => Err(format!("cannot run cross/build.sh: {error}")),
    }
}
