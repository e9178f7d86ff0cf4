//! Runs commands and checks their output.

use std::io;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// Exit code and output of a command.
#[derive(Debug)]
pub struct CommandResult {
    pub ok: bool,
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
    line: String,
}

impl CommandResult {
    /// Panics with the output if the command failed.
    #[track_caller]
    pub fn must(self) -> CommandResult {
        assert!(self.ok, "{}\n{}{}", self.line, self.stdout, self.stderr);
        self
    }

    /// Panics unless the command failed and printed `text`.
    #[track_caller]
    pub fn must_fail_with(self, text: &str) -> CommandResult {
        assert!(!self.ok, "{} succeeded:\n{}", self.line, self.stdout);
        assert!(
            self.stderr.contains(text) || self.stdout.contains(text),
            "{} did not print {text:?}:\n{}{}",
            self.line,
            self.stdout,
            self.stderr
        );
        self
    }

    /// Panics unless standard output contains `text`.
    #[track_caller]
    pub fn must_say(self, text: &str) -> CommandResult {
        let ran = self.must();
        assert!(
            ran.stdout.contains(text),
            "{} did not print {text:?}:\n{}{}",
            ran.line,
            ran.stdout,
            ran.stderr
        );
        ran
    }
}

pub fn run(command: &mut Command) -> CommandResult {
    let line = format!("{command:?}");
    let output = without_user_settings(command)
        .stdin(Stdio::null())
        .output()
        .unwrap_or_else(|error| failed_to_start(command, &error));
    ran(line, output)
}

pub fn run_with_input(command: &mut Command, input: &str) -> CommandResult {
    use std::io::Write;
    let line = format!("{command:?}");
    let mut child = without_user_settings(command)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| failed_to_start(command, &error));
    let mut stdin = child.stdin.take().unwrap();
    let input = input.to_owned();
    let writer = std::thread::spawn(move || {
        // The command may exit without reading its input. Its output then gives the reason.
        let _ = stdin.write_all(input.as_bytes());
    });
    let output = child.wait_with_output().unwrap();
    writer.join().unwrap();
    ran(line, output)
}

/// Keeps the language and terminal of the person who runs the tests out of a program's output.
fn without_user_settings(command: &mut Command) -> &mut Command {
    command
        .envs([("LC_ALL", "C.UTF-8"), ("TERM", "xterm")])
        .env_remove("LANGUAGE")
        .env_remove("NO_COLOR")
        .env_remove("CLICOLOR_FORCE")
}

/// A program that is not on the `PATH` is the host's fault. A wrong path or working directory is the test's.
fn failed_to_start(command: &Command, error: &io::Error) -> ! {
    let program = command.get_program().to_string_lossy();
    let has_directory = command.get_current_dir().is_none_or(Path::is_dir);
    if error.kind() == io::ErrorKind::NotFound && !program.contains('/') && has_directory {
        super::cannot_run(format!("needs {program}"));
    }
    panic!("{command:?}: {error}")
}

fn ran(line: String, output: Output) -> CommandResult {
    super::wait::observe(
        || format!("{line} ({}):\n", output.status),
        || String::from_utf8_lossy(&[&*output.stdout, &*output.stderr].concat()).into_owned(),
    );
    CommandResult {
        ok: output.status.success(),
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        line,
    }
}
