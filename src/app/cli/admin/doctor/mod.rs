//! `coracle doctor`: checks whether this machine can run a node, and says how to fix problems.
//!
//! `gather` reads the facts from a file tree (tests use that of a simulated board), `checks` evaluates them without
//! I/O. A fact that cannot be read is a warning, never a panic. `--fix` only does what can be undone, and reports it.
//! `network` tries the running machine, and `cluster` asks a server that runs here.

mod boot_config;
mod cgroup;
mod checks;
mod cluster;
mod cmdline;
mod facts;
mod firewall;
mod fix;
mod gather;
mod hardware;
mod isolation;
mod kubelet_port;
mod latency;
mod network;
mod propagation;
mod recommendations;
mod service_options;
mod system;
pub mod verify;

#[cfg(test)]
mod board_tests;

pub(super) use checks::cannot_hold_containers;

use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use network::FirewallTrial;
use serde_json::json;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

/// Result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Ok,
    Warn,
    Fail,
}

/// One line of the report.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Check {
    pub level: Level,
    pub subject: &'static str,
    pub finding: String,
    /// How to fix it; empty if there is no problem.
    pub remedy: String,
}

impl Check {
    pub fn new(
        level: Level,
        subject: &'static str,
        how: impl Into<String>,
        advice: impl Into<String>,
    ) -> Check {
        Check {
            level,
            subject,
            finding: how.into(),
            remedy: advice.into(),
        }
    }

    pub fn ok(subject: &'static str, how: impl Into<String>) -> Check {
        Check::new(Level::Ok, subject, how, "")
    }

    /// `ok    clock: plausible`, followed by ` - ` and the fix if there is a problem.
    fn line(&self) -> String {
        let level = match self.level {
            Level::Ok => "ok",
            Level::Warn => "warn",
            Level::Fail => "FAIL",
        };
        let remedy = if self.remedy.is_empty() {
            String::new()
        } else {
            format!(" - {}", self.remedy)
        };
        format!("{level:<5} {}: {}{remedy}", self.subject, self.finding)
    }
}

/// The lines of those checks that change nothing and need no server.
pub fn inspect(root: &Path, data_dir: &Path) -> String {
    let facts = gather::gather(root, data_dir);
    let mut checks = checks::check(&facts);
    if facts.is_root && facts.nft.is_some() {
        checks.extend(network::check(
            data_dir,
            &facts.service,
            FirewallTrial::Skip,
        ));
    }
    checks.iter().map(|check| check.line() + "\n").collect()
}

/// Prints all checks of this machine. With `fix`, applies the safe fixes first.
pub fn run(fix: bool, output: OutputArgs, data_dir: &Path) -> ExitCode {
    let root = Path::new("/");
    let mut lines = Vec::new();
    if fix {
        lines.extend(fix::apply(root, &gather::gather(root, data_dir)));
    }
    let facts = gather::gather(root, data_dir);
    let mut checks = checks::check(&facts);
    if facts.is_root && facts.nft.is_some() {
        let trial = if fix {
            FirewallTrial::Fix(&mut lines)
        } else {
            FirewallTrial::Run
        };
        checks.extend(network::check(data_dir, &facts.service, trial));
    }
    checks.extend(cluster::check(data_dir));
    if output.is_json() {
        print_json(&json!({"fixes": std::mem::take(&mut lines), "checks": checks}));
    } else {
        lines.extend(checks.iter().map(Check::line));
    }
    let mut out = std::io::stdout().lock();
    for line in lines {
        // A closed pipe (`doctor | head`) ends the output, but does not change the exit code.
        if writeln!(out, "{line}").is_err() {
            break;
        }
    }
    if checks.iter().any(|check| check.level == Level::Fail) {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}
