//! Waits for a command in a container and collects its output: for probes and lifecycle hooks.

use coracle_runtime::{ExecSession, RuntimeError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Read size. Only a command that floods its output fills it.
const PIECE_BYTES: usize = 1024;
/// How long to read after the command has exited: a child left behind may keep the pipe open forever.
const DRAIN: Duration = Duration::from_millis(100);

/// The exit code, and the first `bytes_max` bytes of both streams together. The rest is read too, so that the command
/// never blocks.
pub async fn wait_with_output(
    mut session: ExecSession,
    bytes_max: usize,
) -> (Result<i32, RuntimeError>, String) {
    let mut output = Output {
        bytes: Vec::new(),
        bytes_max,
    };
    let (mut stdout, mut stderr) = (session.stdout.take(), session.stderr.take());
    let mut code = None;
    while code.is_none() && (stdout.is_some() || stderr.is_some()) {
        tokio::select! {
            ended = session.wait() => code = Some(ended),
            piece = piece(&mut stdout) => output.take(&mut stdout, piece),
            piece = piece(&mut stderr) => output.take(&mut stderr, piece),
        }
    }
    let code = match code {
        Some(code) => code,
        // Both pipes are closed, but the command is still running.
        None => session.wait().await,
    };
    let rest = async {
        while stdout.is_some() || stderr.is_some() {
            tokio::select! {
                piece = piece(&mut stdout) => output.take(&mut stdout, piece),
                piece = piece(&mut stderr) => output.take(&mut stderr, piece),
            }
        }
    };
    let _ = tokio::time::timeout(DRAIN, rest).await;
    (code, String::from_utf8_lossy(&output.bytes).into_owned())
}

struct Output {
    bytes: Vec<u8>,
    bytes_max: usize,
}

impl Output {
    /// Stores a chunk up to the limit. An empty one is the end of the file and closes the stream.
    fn take<S>(&mut self, stream: &mut Option<S>, piece: Vec<u8>) {
        if piece.is_empty() {
            *stream = None;
        }
        let free = self.bytes_max - self.bytes.len();
        self.bytes.extend(piece.into_iter().take(free));
    }
}

/// The next chunk of a stream; empty at its end. Never returns for a closed stream.
async fn piece(stream: &mut Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let Some(open) = stream else {
        return std::future::pending().await;
    };
    let mut piece = vec![0; PIECE_BYTES];
    let count = open.read(&mut piece).await.unwrap_or(0);
    piece.truncate(count);
    piece
}
