//! Process 1 of a container with Compose's `init: true`. Like Docker's tini, it starts the command, forwards signals to it,
//! reaps orphans, and ends with the command's exit code.
//!
//! It is this static binary, mounted read-only, so it needs nothing of the image and shares its pages with the shims. It
//! has only the container's own user and privileges.

use super::sys;
use crate::types::{ContainerSpec, Mount};
use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Pid, execvp, getpgrp, setpgid, tcsetpgrp};
use std::ffi::{CString, OsString};
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::process::ExitCode;

/// Docker's path. The binary acts as the init when it is started under this name.
pub const PATH: &str = "/sbin/docker-init";
/// With this variable of tini, signals go to the command's whole process group.
const KILL_GROUP: &str = "TINI_KILL_PROCESS_GROUP";
/// As in shells.
const EXIT_NOT_EXECUTABLE: i32 = 126;
const EXIT_NOT_FOUND: i32 = 127;

/// Makes the container's command a child of the init. `executable` is this binary.
pub fn wrap(spec: &mut ContainerSpec, executable: &Path) {
    spec.mounts.push(Mount {
        source: executable.to_owned(),
        target: PATH.into(),
        read_only: true,
        ..Mount::default()
    });
    spec.args.splice(0..0, [PATH, "--"].map(str::to_owned));
}

/// Takes the arguments after the program's name. It must be called before the process has a second thread.
pub fn main(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let mut arguments = arguments.peekable();
    arguments.next_if(|first| first == "--");
    let command = arguments.map(|word| CString::new(word.into_vec()));

    let command: Result<Vec<CString>, _> = command.collect();
    match command.map_err(io::Error::from).and_then(|all| run(&all)) {
        Ok(code) => sys::exit_now(code),
        Err(error) => {
            eprintln!("{PATH}: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the command's exit code, or 128 + signal.
fn run(command: &[CString]) -> io::Result<i32> {
    let program = command.first();
    let program = program.ok_or_else(|| io::Error::other("it needs a command"))?;

    // The kernel drops a signal for process 1 unless it is handled or blocked.
    let signals = SigSet::all();
    signals.thread_block()?;

    // SAFETY: the process has a single thread.
    #[expect(unsafe_code)]
    let forked = unsafe { sys::fork() };
    let Some(child) = forked? else {
        execute(program, command)
    };
    // Parent and child both set the group, so that it is set whichever runs first.
    let _ = setpgid(Pid::from_raw(child), Pid::from_raw(child));
    let receiver = std::env::var_os(KILL_GROUP).map_or(child, |_| -child);

    loop {
        let signal = sys::wait_for_signal(&signals)?;
        match Signal::try_from(signal) {
            Ok(Signal::SIGCHLD) => {
                let mut exits = std::iter::from_fn(sys::reap_child);
                if let Some((_, code, _)) = exits.find(|(pid, ..)| *pid == child) {
                    return Ok(code);
                }
            }
            // They concern only this process, which is in the terminal's background.
            Ok(Signal::SIGTTIN | Signal::SIGTTOU) => {}
            _ => {
                // The command may have become another user, and the container may lack CAP_KILL.
                if let Err(error) = sys::kill(receiver, signal) {
                    eprintln!("{PATH}: cannot forward signal {signal}: {error}");
                }
            }
        }
    }
}

/// Becomes the command, in a process group that gets the terminal's input and signals.
fn execute(program: &CString, command: &[CString]) -> ! {
    let own = Pid::from_raw(0);
    let _ = setpgid(own, own);
    // Most containers have no terminal.
    let _ = tcsetpgrp(io::stdin(), getpgrp());
    sys::reset_signals();

    let Err(error) = execvp(program, command);
    let name = program.to_string_lossy();
    eprintln!("{PATH}: exec {name} failed: {}", error.desc());
    sys::exit_now(match error {
        Errno::ENOENT => EXIT_NOT_FOUND,
        _ => EXIT_NOT_EXECUTABLE,
    })
}
