//! One stream of a session: the caller's reader and writer, and the session's ends of the same queues.

use super::spdy::StreamId;
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};

/// Limit of buffered pieces per direction. A piece is at most as long as one read from the connection.
pub const PIECES_MAX: usize = 1;

/// A writer's request.
pub(super) enum Command {
    Data(Bytes),
    Finish,
}

/// Received data, or the peer's normal end.
pub(super) enum Received {
    Data(Bytes),
    End,
}

/// One stream. Resets it if dropped before both sides have ended.
#[derive(Debug)]
pub struct Stream {
    pub headers: Vec<(String, String)>,
    pub reader: Reader,
    pub writer: Writer,
}

impl Stream {
    /// The value of a header; `name` is in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(found, _)| found == name)
            .map(|(_, value)| value.as_str())
    }
}

#[derive(Debug)]
pub struct Reader {
    pieces: mpsc::Receiver<Received>,
    ended: bool,
}

impl Reader {
    /// The next bytes; `None` at the end, whether normal ([`Self::is_finished`]) or not.
    pub async fn next(&mut self) -> Option<Bytes> {
        if self.ended {
            return None;
        }
        match self.pieces.recv().await {
            Some(Received::Data(bytes)) => Some(bytes),
            Some(Received::End) => {
                self.ended = true;
                None
            }
            None => None,
        }
    }

    /// Whether the peer ended the stream normally.
    pub fn is_finished(&self) -> bool {
        self.ended
    }
}

#[derive(Debug)]
pub struct Writer {
    commands: mpsc::Sender<Command>,
}

/// The stream or its connection has ended.
#[derive(Debug, thiserror::Error)]
#[error("the stream has ended")]
pub struct StreamEnded;

impl Writer {
    /// Sends data; waits while the queue is full.
    pub async fn send(&self, bytes: Bytes) -> Result<(), StreamEnded> {
        self.commands
            .send(Command::Data(bytes))
            .await
            .map_err(|_| StreamEnded)
    }

    /// Ends our side of the stream.
    pub async fn finish(&self) {
        let _ = self.commands.send(Command::Finish).await;
    }

    /// Waits until the peer accepts no more data: it reset the stream, or the connection is closed.
    pub async fn closed(&self) {
        self.commands.closed().await;
    }
}

/// The session's end of a [`Writer`].
pub(super) struct Commands {
    queue: mpsc::Receiver<Command>,
    /// Resolves when the stream is reset.
    over: oneshot::Receiver<()>,
}

pub(super) type Next = BoxFuture<'static, (StreamId, Commands, Option<Command>)>;

pub(super) async fn next_command(
    id: StreamId,
    mut commands: Commands,
) -> (StreamId, Commands, Option<Command>) {
    let command = tokio::select! {
        biased;
        _ = &mut commands.over => None,
        command = commands.queue.recv() => command,
    };
    (id, commands, command)
}

/// The session's end of a [`Reader`].
pub(super) struct Receiving {
    pub(super) pieces: mpsc::Sender<Received>,
    /// Tells the writer by being dropped that the stream has ended.
    #[allow(dead_code)] // Only dropped, never used to send.
    over: oneshot::Sender<()>,
}

/// Creates a stream and the session's ends of it.
pub(super) fn pair(headers: Vec<(String, String)>) -> (Stream, Receiving, Commands) {
    let (piece_sender, pieces) = mpsc::channel(PIECES_MAX);
    let (command_sender, queue) = mpsc::channel(PIECES_MAX);
    let (over, reset) = oneshot::channel();
    let receiving = Receiving {
        pieces: piece_sender,
        over,
    };
    let stream = Stream {
        headers,
        reader: Reader {
            pieces,
            ended: false,
        },
        writer: Writer {
            commands: command_sender,
        },
    };
    (stream, receiving, Commands { queue, over: reset })
}
