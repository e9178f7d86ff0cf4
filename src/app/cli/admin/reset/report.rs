//! Reports what was removed and what could not be removed.

use coracle_kubectl::Outcome;
use std::process::ExitCode;

/// Prints each step and counts failures.
#[derive(Debug, Default)]
pub struct Report {
    quiet: bool,
    removed: usize,
    failures: usize,
}

impl Report {
    /// Prints only failures.
    pub fn quiet() -> Report {
        Report {
            quiet: true,
            ..Report::default()
        }
    }
    pub fn removed(&mut self, kind: &str, name: &str) {
        self.removed += 1;
        if !self.quiet {
            println!("removed {kind} {name}");
        }
    }
    pub fn failed(&mut self, kind: &str, name: &str, cause: &anyhow::Error) {
        self.failures += 1;
        eprintln!("error: cannot remove {kind} {name}: {cause:#}");
    }
    pub fn note(&self, text: &str) {
        if !self.quiet {
            eprintln!("note: {text}");
        }
    }
    pub fn has_failures(&self) -> bool {
        self.failures > 0
    }
    /// Fails if anything could not be removed.
    pub fn finish(self) -> Outcome {
        if self.failures > 0 {
            anyhow::bail!(
                "could not remove {} of {} resources; stop what uses them and run this again",
                self.failures,
                self.failures + self.removed
            );
        }
        if self.removed == 0 && !self.quiet {
            println!("nothing to remove on this host");
        }
        Ok(ExitCode::SUCCESS)
    }
}
