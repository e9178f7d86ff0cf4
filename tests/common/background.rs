//! Programs that run beside a test.

use super::eventually;
use std::fs;
use std::process::{Child, Command, Stdio};

/// A process that ends when this is dropped.
pub struct Background(pub Child);

impl Background {
    #[track_caller]
    pub fn spawn(command: &mut Command) -> Background {
        Background(command.spawn().unwrap())
    }

    /// Starts it without standard input and output.
    pub fn start(command: &mut Command) -> Background {
        Background::spawn(command.stdin(Stdio::null()).stdout(Stdio::null()))
    }

    /// Returns when the process has printed its first line, or has ended.
    pub fn with_first_line(command: &mut Command) -> (Background, String) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let output = || fs::read_to_string(&file).unwrap();
        let mut process = Background::spawn(command.stdout(file.reopen().unwrap()));

        assert!(eventually(|| output().contains('\n') || process.has_ended()));
        (
            process,
            output().lines().next().unwrap_or_default().to_owned(),
        )
    }

    pub fn has_ended(&mut self) -> bool {
        self.0.try_wait().unwrap().is_some()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
