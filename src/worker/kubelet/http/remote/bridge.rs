//! Connects a process's streams with a client, independent of the client's protocol.

use super::{RequestedStreams, SessionChannels, status};
use bytes::{Bytes, BytesMut};
use coracle_runtime::{self as runtime, AttachSession, ExecSession, RuntimeError};
use coracle_streaming::channel::{CHUNK_BYTES, Input, Output};
use futures::FutureExt;
use serde_json::Value;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

/// Queue length for terminal sizes; only the last one matters.
const RESIZES_MAX: usize = 8;
/// How long to read from a silent stream after the process has exited; its children may hold it open forever.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a command may still work on its input after the client has gone. Before subprotocol v5, disconnecting is the
/// only way to end the input, so clients send an archive to `tar` and leave at once.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);

pub enum Process {
    Exec(ExecSession),
    Attach(AttachSession),
}

/// How a session ended.
enum SessionResult {
    Exit(i32),
    Detached(Option<String>),
}

type Streams = (
    Option<runtime::Input>,
    Option<runtime::Output>,
    Option<runtime::Output>,
);

impl Process {
    fn take_streams(&mut self) -> Streams {
        match self {
            Process::Exec(s) => (s.stdin.take(), s.stdout.take(), s.stderr.take()),
            Process::Attach(s) => (s.stdin.take(), s.stdout.take(), s.stderr.take()),
        }
    }

    async fn end(&mut self) -> Result<SessionResult, RuntimeError> {
        match self {
            Process::Exec(session) => session.wait().await.map(SessionResult::Exit),
            Process::Attach(session) => session.wait().await.map(SessionResult::Detached),
        }
    }

    fn resize(&self, columns: u16, rows: u16) -> Result<(), RuntimeError> {
        match self {
            // A single ioctl, so it is done at the first poll.
            Process::Exec(session) => session
                .resize(columns, rows)
                .now_or_never()
                .unwrap_or(Ok(())),
            Process::Attach(session) => session.resize(columns, rows),
        }
    }
}

/// Copies data both ways until the process exits. `None` if the client disconnected first.
pub async fn bridge(
    remote: &mut SessionChannels,
    mut process: Process,
    requested: RequestedStreams,
) -> Option<Value> {
    let (stdin, stdout, stderr) = process.take_streams();
    let (sizes, mut resizes) = mpsc::channel::<(u16, u16)>(RESIZES_MAX);
    let (ended, over) = tokio::sync::watch::channel(false);
    let sender = &remote.output;
    let output = async {
        tokio::join!(
            forward_output(
                stdout,
                Output::Stdout,
                requested.stdout,
                sender,
                over.clone()
            ),
            forward_output(
                stderr,
                Output::Stderr,
                requested.stderr,
                sender,
                over.clone()
            ),
        );
    };
    let may_linger = matches!(process, Process::Exec(_)) && !requested.tty;
    let input = forward_input(&mut remote.input, stdin, sizes);
    let abandoned = async {
        let delivered = async {
            if input.await && may_linger {
                std::future::pending::<()>().await;
            }
        };
        // Detects a disconnect even while the process does not read its input.
        let expired = async {
            sender.closed().await;
            if may_linger {
                tokio::time::sleep(LINGER_TIMEOUT).await;
            }
        };
        tokio::select! {
            biased;
            () = delivered => {}
            () = expired => {}
        }
    };
    let running = async {
        loop {
            tokio::select! {
                end = process.end() => return end,
                Some((columns, rows)) = resizes.recv() => {
                    if let Err(error) = process.resize(columns, rows) {
                        tracing::debug!(%error, "terminal not resized");
                    }
                }
            }
        }
    };
    tokio::pin!(output, abandoned, running);
    let mut output_done = false;
    let end = loop {
        tokio::select! {
            end = &mut running => break end,
            () = &mut output, if !output_done => output_done = true,
            () = &mut abandoned => return None,
        }
    };
    let _ = ended.send(true);
    if !output_done {
        tokio::select! {
            () = &mut output => {}
            () = sender.closed() => return None,
        }
    }
    Some(match end {
        Ok(SessionResult::Exit(0) | SessionResult::Detached(None)) => status::success(),
        Ok(SessionResult::Exit(code)) => status::exit(code),
        Ok(SessionResult::Detached(Some(reason))) => status::failure(&reason),
        Err(error) => status::failure(&error.to_string()),
    })
}

/// Reads all output, and discards streams the client did not request, so that the process never blocks. After the
/// process has exited, silence ends the stream too.
async fn forward_output(
    pipe: Option<runtime::Output>,
    output: Output,
    requested: bool,
    remote: &mpsc::Sender<(Output, Bytes)>,
    mut over: tokio::sync::watch::Receiver<bool>,
) {
    let Some(mut pipe) = pipe else { return };
    loop {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        let read = tokio::select! {
            biased;
            read = pipe.read_buf(&mut chunk) => read,
            () = silence_after_exit(&mut over) => return,
        };
        // A terminal returns an error after its last process has exited; treat it as the end.
        if !matches!(read, Ok(1..)) {
            return;
        }
        if requested {
            // Keep reading without a client, or a lingering process would get SIGPIPE.
            let _ = remote.send((output, chunk.freeze())).await;
        }
    }
}

async fn silence_after_exit(over: &mut tokio::sync::watch::Receiver<bool>) {
    if over.wait_for(|over| *over).await.is_ok() {
        tokio::time::sleep(SILENCE_TIMEOUT).await;
    }
}

/// Forwards input until the client disconnects. Returns whether it sent any.
async fn forward_input(
    input: &mut mpsc::Receiver<Input>,
    mut stdin: Option<runtime::Input>,
    sizes: mpsc::Sender<(u16, u16)>,
) -> bool {
    let mut has_sent = false;
    while let Some(input) = input.recv().await {
        match input {
            Input::Stdin(bytes) => {
                has_sent = true;
                if let Some(pipe) = &mut stdin
                    && pipe.write_all(&bytes).await.is_err()
                {
                    // The process closed its input but may still write.
                    stdin = None;
                }
            }
            Input::StdinEnd => stdin = None,
            Input::Resize(columns, rows) => {
                let _ = sizes.try_send((columns, rows));
            }
        }
    }
    has_sent
}
