//! Copies data between local streams and a container until the session ends.

use super::{SessionResult, Socket};
use crate::print::output::write_through;
use crate::terminal::{self, RawMode, Resizes};
use anyhow::Context;
use bytes::BytesMut;
use coracle_streaming::channel::{self, CHUNK_BYTES, Input, Output};
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Message;

/// Queued messages: enough to keep a link busy, few enough for back-pressure.
const QUEUE_MESSAGES: usize = 2;

/// Connects this process's standard streams. If both sides have a terminal, the local one is in raw mode.
pub async fn attach_stdio(socket: Socket, stdin: bool, tty: bool) -> anyhow::Result<SessionResult> {
    let raw = if tty && stdin { RawMode::enter() } else { None };
    let input = stdin.then(tokio::io::stdin);
    let finish = copy_streams(socket, input, tty, tokio::io::stdout(), tokio::io::stderr()).await;
    drop(raw);
    finish
}

/// Copies the streams until the session ends. With `sizes`, also sends the terminal's size and its changes.
pub async fn copy_streams(
    socket: Socket,
    input: Option<impl AsyncRead + Send + Unpin>,
    sizes: bool,
    mut stdout: impl AsyncWrite + Unpin,
    mut stderr: impl AsyncWrite + Unpin,
) -> anyhow::Result<SessionResult> {
    let (mut sink, mut source) = socket.split();
    let (sender, mut queue) = mpsc::channel::<Input>(QUEUE_MESSAGES);
    let sending = async {
        while let Some(input) = queue.recv().await {
            let message = Message::Binary(channel::write_input(&input));
            if sink.send(message).await.is_err() {
                break;
            }
        }
        // Wait for the server, which decides how the session ends.
        std::future::pending::<()>().await;
    };
    let inputs = send_input(input, sender.clone());
    let sizing = send_sizes(sizes, sender);
    let receiving = async {
        while let Some(message) = source.next().await {
            let message = message.context("lost the connection to the container")?;
            let Message::Binary(bytes) = message else {
                continue;
            };
            match channel::read_output(&bytes) {
                Some((Output::Stdout, bytes)) => write_through(&mut stdout, &bytes).await?,
                Some((Output::Stderr, bytes)) => write_through(&mut stderr, &bytes).await?,
                Some((Output::Error, bytes)) if bytes.is_empty() => {}
                Some((Output::Error, bytes)) => return Ok(SessionResult::read(&bytes)),
                None => {}
            }
        }
        anyhow::bail!("lost the connection to the container before the command's exit code arrived")
    };
    tokio::select! {
        finish = receiving => finish,
        Err(error) = inputs => Err(error).context("cannot read the input"),
        never = async { tokio::join!(sending, sizing); std::future::pending().await } => never,
    }
}

/// An error is not passed on as the end of input, or the command would take a part for the whole.
async fn send_input(
    input: Option<impl AsyncRead + Unpin>,
    sender: mpsc::Sender<Input>,
) -> std::io::Result<()> {
    let Some(mut input) = input else {
        return Ok(());
    };
    loop {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        let piece = match input.read_buf(&mut chunk).await? {
            0 => Input::StdinEnd,
            _ => Input::Stdin(chunk.freeze()),
        };
        let last = piece == Input::StdinEnd;
        if sender.send(piece).await.is_err() || last {
            return Ok(());
        }
    }
}

async fn send_sizes(enabled: bool, sender: mpsc::Sender<Input>) {
    if !enabled {
        return;
    }
    let Ok(mut resizes) = Resizes::listen() else {
        return;
    };
    loop {
        if let Some((columns, rows)) = terminal::size()
            && sender.send(Input::Resize(columns, rows)).await.is_err()
        {
            return;
        }
        resizes.next().await;
    }
}
