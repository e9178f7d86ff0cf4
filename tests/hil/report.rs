//! The results of a run, as a table, as a document to send and as a JUnit report.

use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    Failed,
    NotRun,
}

/// The result of one case on one board.
pub struct Row {
    board: String,
    case: &'static str,
    pub outcome: Outcome,
    pub took: Duration,
    /// Memory of the node's process after the case, if it runs.
    pub rss_kib: Option<u64>,
    /// Bytes that all processes of the board wrote to its disk during the case.
    pub written_bytes: Option<u64>,
    /// A note from the case, or the reason for its failure.
    pub note: String,
}

impl Row {
    pub fn new(board: &str, case: &'static str) -> Row {
        Row {
            board: board.to_owned(),
            case,
            outcome: Outcome::Failed,
            took: Duration::ZERO,
            rss_kib: None,
            written_bytes: None,
            note: String::new(),
        }
    }
}

fn mib(bytes: Option<u64>) -> String {
    bytes.map_or_else(
        || "-".to_owned(),
        |bytes| format!("{:.1}", bytes as f64 / f64::from(1 << 20)),
    )
}

/// The results as a Markdown table.
pub fn table(rows: &[Row]) -> String {
    let mut table = String::from(
        "\n| board | case | result | seconds | RSS, MiB | written, MiB | |\n|---|---|---|---|---|---|---|\n",
    );
    for row in rows {
        let result = match row.outcome {
            Outcome::Passed => "ok",
            Outcome::Failed => "FAILED",
            Outcome::NotRun => "not run",
        };
        let rss = mib(row.rss_kib.map(|kib| kib * 1024));
        let _ = writeln!(
            table,
            "| {} | {} | {result} | {:.1} | {rss} | {} | {} |",
            row.board,
            row.case,
            row.took.as_secs_f64(),
            mib(row.written_bytes),
            row.note.lines().next().unwrap_or_default(),
        );
    }
    table
}

/// The table, and each note that is longer than its cell.
pub fn document(rows: &[Row]) -> String {
    let mut text = format!("# Tests on boards\n{}", table(rows));
    for row in rows.iter().filter(|row| row.note.contains('\n')) {
        let _ = writeln!(
            text,
            "\n## {}: {}\n\n````text\n{}\n````",
            row.board, row.case, row.note
        );
    }
    text
}

/// Writes a JUnit report with a suite for each case and a test case for each board.
pub fn write_junit(rows: &[Row], path: &Path) -> Result<(), anyhow::Error> {
    let mut report = Report::new("hil");
    for same_case in rows.chunk_by(|one, next| one.case == next.case) {
        let mut suite = TestSuite::new(same_case[0].case);
        for row in same_case {
            let mut status = match row.outcome {
                Outcome::Passed => TestCaseStatus::success(),
                Outcome::Failed => TestCaseStatus::non_success(NonSuccessKind::Failure),
                Outcome::NotRun => TestCaseStatus::skipped(),
            };
            if row.outcome != Outcome::Passed {
                status.set_message(row.note.clone());
            }
            let mut case = TestCase::new(row.board.clone(), status);
            case.set_time(row.took);
            suite.add_test_case(case);
        }
        report.add_test_suite(suite);
    }
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    report.serialize(std::fs::File::create(path)?)?;
    Ok(())
}
