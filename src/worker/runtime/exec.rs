//! `exec`: creates the streams, passes them to the shim, and waits for the process's exit code.

use super::protocol::{FromShim, Request};
use super::shim_stream::{Input, Output, ShimSession};
use super::terminal::{self, Terminal};
use super::types::{ExecOverrides, ExecSpec, RuntimeError};
use nix::fcntl::OFlag;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use tokio::io::unix::AsyncFd;
use tokio::net::unix::pipe;

/// A running `exec`. Dropping it closes the streams, and a running process gets SIGHUP.
pub struct ExecSession {
    pub stdin: Option<Input>,
    /// The terminal's output if a TTY was requested.
    pub stdout: Option<Output>,
    pub stderr: Option<Output>,
    terminal: Option<Arc<AsyncFd<File>>>,
    shim: ShimSession,
}

impl std::fmt::Debug for ExecSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExecSession")
            .field("tty", &self.terminal.is_some())
            .finish_non_exhaustive()
    }
}

/// The node's ends of the streams.
#[derive(Default)]
struct LocalStreams {
    stdin: Option<Input>,
    stdout: Option<Output>,
    stderr: Option<Output>,
    terminal: Option<Arc<AsyncFd<File>>>,
}

impl ExecSession {
    /// `pid`: a process of the container.
    pub(super) async fn start(
        socket: &Path,
        pod_uid: &str,
        container: &str,
        (spec, overrides): (&ExecSpec, ExecOverrides),
        (pid, tethered): (Option<i32>, bool),
    ) -> Result<ExecSession, RuntimeError> {
        let (ours, theirs) = create_streams(spec, pid)
            .map_err(|e| RuntimeError::Other(format!("exec: creating streams: {e}")))?;
        let request = Request::exec(container.to_owned(), spec.clone(), overrides);
        let before = tethered.then_some(Request::Tether);
        let requests = before.into_iter().chain([request]);
        let shim = ShimSession::open(socket, pod_uid, container, requests, theirs).await?;
        Ok(ExecSession {
            stdin: ours.stdin,
            stdout: ours.stdout,
            stderr: ours.stderr,
            terminal: ours.terminal,
            shim,
        })
    }

    /// Sets the terminal's size.
    #[allow(clippy::unused_async)] // Callers await all of this interface.
    pub async fn resize(&self, columns: u16, rows: u16) -> Result<(), RuntimeError> {
        let Some(terminal) = &self.terminal else {
            return Err(RuntimeError::Other(
                "cannot resize: the exec has no TTY".to_owned(),
            ));
        };
        terminal::resize(terminal.as_ref(), columns, rows)
            .map_err(|e| RuntimeError::Other(format!("resizing the terminal: {e}")))
    }

    /// Waits for the process and returns its exit code, or 128 + signal if a signal killed it.
    pub async fn wait(&mut self) -> Result<i32, RuntimeError> {
        loop {
            if let FromShim::ExecExited { code } = self.shim.next().await? {
                return Ok(code);
            }
        }
    }
}

/// Creates the streams: the node's ends and the process's.
fn create_streams(spec: &ExecSpec, pid: Option<i32>) -> io::Result<(LocalStreams, [OwnedFd; 3])> {
    let mut ours = LocalStreams::default();
    if spec.tty {
        // An image may have no terminals of its own.
        let in_container = pid.and_then(|pid| terminal::open_in(pid).ok());
        let (master, slave) = in_container.map_or_else(terminal::open, Ok)?;
        let terminal = terminal::register(master)?;
        ours.stdin = spec
            .stdin
            .then(|| Box::new(Terminal(terminal.clone())) as Input);
        ours.stdout = Some(Box::new(Terminal(terminal.clone())));
        ours.terminal = Some(terminal);
        return Ok((ours, [slave.try_clone()?, slave.try_clone()?, slave]));
    }
    let pipe = || nix::unistd::pipe2(OFlag::O_CLOEXEC);
    let stdin = if spec.stdin {
        let (read, write) = pipe()?;
        ours.stdin = Some(Box::new(pipe::Sender::from_owned_fd(write)?));
        read
    } else {
        File::open("/dev/null")?.into()
    };
    let (read, stdout) = pipe()?;
    ours.stdout = Some(Box::new(pipe::Receiver::from_owned_fd(read)?));
    let (read, stderr) = pipe()?;
    ours.stderr = Some(Box::new(pipe::Receiver::from_owned_fd(read)?));
    Ok((ours, [stdin, stdout, stderr]))
}
