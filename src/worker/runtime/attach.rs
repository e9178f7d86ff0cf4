//! Attaching to a running container: the shim copies between its streams and the client's pipes.

use super::protocol::{FromShim, Request};
use super::shim_stream::{Input, Output, ShimSession};
use super::types::{AttachSpec, RuntimeError};
use nix::fcntl::OFlag;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use tokio::net::unix::pipe;

/// A client attached to a running container. Dropping it detaches; the container keeps running.
pub struct AttachSession {
    pub stdin: Option<Input>,
    /// The terminal's output if the container has one.
    pub stdout: Option<Output>,
    pub stderr: Option<Output>,
    shim: ShimSession,
}

impl std::fmt::Debug for AttachSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AttachSession").finish_non_exhaustive()
    }
}

impl AttachSession {
    pub(super) async fn start(
        socket: &Path,
        pod_uid: &str,
        container: &str,
        spec: AttachSpec,
    ) -> Result<AttachSession, RuntimeError> {
        let failed = |e: io::Error| RuntimeError::Other(format!("attach: creating streams: {e}"));
        let pipe = || nix::unistd::pipe2(OFlag::O_CLOEXEC).map_err(io::Error::from);
        let null = || File::options().read(true).write(true).open("/dev/null");
        let input = || -> io::Result<(Option<Input>, OwnedFd)> {
            if !spec.stdin {
                return Ok((None, null()?.into()));
            }
            let (read, write) = pipe()?;
            Ok((
                Some(Box::new(pipe::Sender::from_owned_fd(write)?) as Input),
                read,
            ))
        };
        let output = |requested: bool| -> io::Result<(Option<Output>, OwnedFd)> {
            if !requested {
                return Ok((None, null()?.into()));
            }
            let (read, write) = pipe()?;
            Ok((
                Some(Box::new(pipe::Receiver::from_owned_fd(read)?) as Output),
                write,
            ))
        };
        let (stdin, theirs_in) = input().map_err(failed)?;
        let (stdout, theirs_out) = output(spec.stdout).map_err(failed)?;
        let (stderr, theirs_err) = output(spec.stderr).map_err(failed)?;
        let request = Request::Attach {
            container: container.to_owned(),
            streams: spec,
        };
        let theirs = [theirs_in, theirs_out, theirs_err];
        let shim = ShimSession::open(socket, pod_uid, container, [request], theirs).await?;
        Ok(AttachSession {
            stdin,
            stdout,
            stderr,
            shim,
        })
    }

    /// Sets the size of the container's terminal, if it has one.
    pub fn resize(&self, columns: u16, rows: u16) -> Result<(), RuntimeError> {
        self.shim
            .send_without_response(Request::Resize { columns, rows })
    }

    /// Waits until the shim detaches the client. Returns `None` if the container exited or the client ended its input,
    /// otherwise the reason.
    pub async fn wait(&mut self) -> Result<Option<String>, RuntimeError> {
        loop {
            if let FromShim::Detached { reason } = self.shim.next().await? {
                return Ok(reason);
            }
        }
    }
}
