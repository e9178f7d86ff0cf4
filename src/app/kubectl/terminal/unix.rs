//! The terminal on Linux and macOS.
#![allow(unsafe_code)] // Setting a signal's disposition has no safe wrapper.

use nix::sys::signal::{SigHandler, Signal, signal};
use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};
use std::io::IsTerminal;
use std::path::Path;
use std::process::Command;
use tokio::signal::unix::{self, SignalKind};

pub const DEFAULT_EDITOR: &str = "vi";

/// Puts standard input into raw mode and restores the previous mode on drop.
pub struct RawMode {
    before: Termios,
}

impl RawMode {
    /// `None` if standard input is not a terminal.
    pub fn enter() -> Option<RawMode> {
        let input = std::io::stdin();
        if !input.is_terminal() {
            return None;
        }
        let before = tcgetattr(&input).ok()?;
        let mut raw = before.clone();
        cfmakeraw(&mut raw);
        tcsetattr(&input, SetArg::TCSANOW, &raw).ok()?;
        Some(RawMode { before })
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // Fails only if the terminal is gone.
        let _ = tcsetattr(std::io::stdin(), SetArg::TCSADRAIN, &self.before);
    }
}

/// Columns and rows of the terminal on standard output; `None` if it is not a terminal.
pub fn size() -> Option<(u16, u16)> {
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok()?;
    (size.ws_col > 0 && size.ws_row > 0).then_some((size.ws_col, size.ws_row))
}

/// Tells when the terminal's size changes.
pub struct Resizes(unix::Signal);

impl Resizes {
    pub fn listen() -> std::io::Result<Resizes> {
        unix::signal(SignalKind::window_change()).map(Resizes)
    }

    pub async fn next(&mut self) {
        self.0.recv().await;
    }
}

/// Runs a user's command line, with `file` as its last argument.
pub fn shell_command(line: &str, file: &Path) -> Command {
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("{line} \"$1\""), "sh"])
        .arg(file);
    command
}

/// Lets a closed standard output end the process, as for other filters (`coracle get pods | head`). Rust ignores
/// SIGPIPE by default, so printing would panic instead.
pub fn restore_sigpipe() {
    // SAFETY: the handler calls only functions that are safe in one.
    let _ = unsafe {
        signal(
            Signal::SIGPIPE,
            SigHandler::Handler(end_if_output_is_closed),
        )
    };
}

/// A server that closes its connection raises the signal too, because TLS writes with writev(2). That is an error to report.
extern "C" fn end_if_output_is_closed(number: libc::c_int) {
    let mut outputs = [libc::STDOUT_FILENO, libc::STDERR_FILENO].map(|fd| libc::pollfd {
        fd,
        events: 0,
        revents: 0,
    });
    // SAFETY: `outputs` has two entries. All three functions are in signal-safety(7).
    unsafe {
        if libc::poll(outputs.as_mut_ptr(), 2, 0) > 0 {
            libc::signal(number, libc::SIG_DFL);
            libc::raise(number);
        }
    }
}
