//! Runs a SPDY connection over any byte stream: one task owns the protocol's state, and callers hold streams.
//!
//! Each stream buffers at most [`stream::PIECES_MAX`] pieces per direction. If a stream's reader is slow, the whole
//! connection stops reading, because peers without flow control (Kubernetes' Go library) cannot be slowed down
//! otherwise.

use super::spdy::{Connection, Event, Role, SpdyError, StreamId};
use super::stream::{
    self, Command, Commands, Next, Received, Receiving, Stream, StreamEnded, next_command,
};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::HashMap;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};

/// Size of reads from the connection.
const READ_BYTES: usize = 16 * 1024;
/// Above this many unwritten bytes, no more data is accepted from streams.
const PENDING_DATA_BYTES_MAX: usize = 16 * 1024;
/// Above this many unwritten bytes, which only pings and resets from the peer can cause, reading stops too. Must be far
/// larger than the other limit, or two such sessions could deadlock: both with data to write, and neither reading.
const PENDING_OUTPUT_BYTES_MAX: usize = 64 * 1024;
/// Limit of streams that the peer opened and nobody has accepted yet, and of our own pending requests to open one.
pub const OPENING_MAX: usize = 8;

/// A request to open a stream.
pub struct OpenRequest {
    pub headers: Vec<(&'static str, String)>,
    pub answer: oneshot::Sender<Stream>,
}

/// Opens streams from our side.
#[derive(Debug, Clone)]
pub struct Opener(mpsc::Sender<OpenRequest>);

impl Opener {
    pub async fn open(&self, headers: Vec<(&'static str, String)>) -> Result<Stream, StreamEnded> {
        let (answer, stream) = oneshot::channel();
        self.0
            .send(OpenRequest { headers, answer })
            .await
            .map_err(|_| StreamEnded)?;
        stream.await.map_err(|_| StreamEnded)
    }

    /// Waits until the connection is closed.
    pub async fn closed(&self) {
        self.0.closed().await;
    }
}

/// Returns the peer's new streams, a handle to open our own, and the future that runs the connection. It ends with the
/// connection, or when both handles are dropped and all streams have ended.
pub fn session<T>(
    io: T,
    role: Role,
) -> (
    mpsc::Receiver<Stream>,
    Opener,
    impl Future<Output = io::Result<()>>,
)
where
    T: AsyncRead + AsyncWrite,
{
    let (incoming, streams) = mpsc::channel(OPENING_MAX);
    let (opens, requests) = mpsc::channel(OPENING_MAX);
    (streams, Opener(opens), drive(io, role, incoming, requests))
}

struct Driver {
    core: Connection,
    receiving: HashMap<StreamId, Receiving>,
    /// The next command of each stream that may send.
    commands: FuturesUnordered<Next>,
    /// Streams whose data exceeds the send window, with the remaining data.
    waiting_for_window: HashMap<StreamId, (Commands, Bytes)>,
    /// Our streams that the peer has not accepted yet.
    opening: HashMap<StreamId, Opening>,
}

struct Opening {
    answer: oneshot::Sender<Stream>,
    stream: Stream,
}

/// An item to deliver before reading continues.
enum Undelivered {
    Piece(StreamId, mpsc::Sender<Received>, Received),
    Stream(Stream),
}

impl Undelivered {
    /// Waits until the receiver has room or is dropped.
    async fn wait_for_room(this: Option<&Undelivered>, incoming: &mpsc::Sender<Stream>) {
        match this {
            None => std::future::pending().await,
            Some(Undelivered::Piece(_, pieces, _)) => drop(pieces.reserve().await),
            Some(Undelivered::Stream(_)) => drop(incoming.reserve().await),
        }
    }
}

async fn drive<T>(
    io: T,
    role: Role,
    incoming: mpsc::Sender<Stream>,
    mut requests: mpsc::Receiver<OpenRequest>,
) -> io::Result<()>
where
    T: AsyncRead + AsyncWrite,
{
    let (mut reading, mut writing) = tokio::io::split(io);
    let mut driver = Driver {
        core: Connection::new(role),
        receiving: HashMap::new(),
        commands: FuturesUnordered::new(),
        waiting_for_window: HashMap::new(),
        opening: HashMap::new(),
    };
    let mut input = Bytes::new();
    let mut block = BytesMut::new();
    let mut stalled: Option<Undelivered> = None;
    let mut unflushed = false;
    let mut wanting = true;
    loop {
        while stalled.is_none() && driver.core.output().len() <= PENDING_OUTPUT_BYTES_MAX {
            match driver.core.receive(&mut input) {
                Ok(Some(event)) => stalled = driver.handle_event(event),
                Ok(None) => break,
                Err(error) => {
                    // The last message is the GOAWAY with the error.
                    let farewell = driver.core.output().split();
                    let _ = writing.write_all(&farewell).await;
                    let _ = writing.flush().await;
                    return Err(error.into());
                }
            }
        }
        if !wanting && incoming.is_closed() && driver.core.streams() == 0 {
            driver.core.close();
            let farewell = driver.core.output().split();
            writing.write_all(&farewell).await?;
            return writing.shutdown().await;
        }
        let waiting = driver.core.output().len();
        let may_take = waiting <= PENDING_DATA_BYTES_MAX;
        let may_read = waiting <= PENDING_OUTPUT_BYTES_MAX && stalled.is_none();
        if may_read {
            block.reserve(READ_BYTES);
        }
        tokio::select! {
            read = reading.read_buf(&mut block), if may_read => {
                if read? == 0 {
                    return Ok(());
                }
                input = block.split().freeze();
            }
            () = Undelivered::wait_for_room(stalled.as_ref(), &incoming), if stalled.is_some() => {
                driver.deliver(stalled.take(), &incoming);
            }
            written = write(&mut writing, driver.core.output()), if waiting > 0 || unflushed => {
                unflushed = written?;
            }
            Some((id, commands, command)) = driver.commands.next(), if may_take => {
                driver.handle_command(id, commands, command);
            }
            open = requests.recv(), if wanting && may_take => match open {
                Some(open) => driver.open(open),
                None => wanting = false,
            },
            () = incoming.closed(), if !wanting && !incoming.is_closed() => {}
        }
    }
}

/// Writes pending output, or flushes if there is none. Returns whether a flush is still needed.
async fn write(writing: &mut (impl AsyncWrite + Unpin), output: &mut BytesMut) -> io::Result<bool> {
    if output.is_empty() {
        writing.flush().await?;
        return Ok(false);
    }
    match writing.write_buf(output).await? {
        0 => Err(io::ErrorKind::WriteZero.into()),
        _ => Ok(true),
    }
}

impl Driver {
    fn stream(&mut self, id: StreamId, headers: Vec<(String, String)>) -> Stream {
        let (stream, receiving, commands) = stream::pair(headers);
        self.receiving.insert(id, receiving);
        self.commands.push(Box::pin(next_command(id, commands)));
        stream
    }

    /// Handles an event. Returns an item that has to be delivered first.
    fn handle_event(&mut self, event: Event) -> Option<Undelivered> {
        let piece = |driver: &Driver, id: StreamId, piece| {
            let pieces = driver.receiving.get(&id)?.pieces.clone();
            Some(Undelivered::Piece(id, pieces, piece))
        };
        match event {
            Event::Opened { stream, headers } => {
                if self.core.reply(stream).is_err() {
                    self.core.reset(stream);
                    return None;
                }
                Some(Undelivered::Stream(self.stream(stream, headers)))
            }
            Event::Replied { stream } => {
                if let Some(opening) = self.opening.remove(&stream) {
                    // If the caller no longer waits, the dropped stream is reset.
                    let _ = opening.answer.send(opening.stream);
                }
                None
            }
            Event::Data { stream, bytes } => piece(self, stream, Received::Data(bytes)),
            Event::Finished { stream } => {
                let end = piece(self, stream, Received::End);
                if !self.core.is_open(stream) {
                    self.receiving.remove(&stream);
                }
                end
            }
            Event::Reset { stream } => {
                self.receiving.remove(&stream);
                self.waiting_for_window.remove(&stream);
                self.opening.remove(&stream);
                None
            }
            Event::Writable { stream } => {
                if let Some((commands, rest)) = self.waiting_for_window.remove(&stream) {
                    self.send(stream, commands, rest);
                }
                None
            }
            Event::GoneAway => None,
        }
    }

    /// Delivers the item. The receiver has room or is dropped.
    fn deliver(&mut self, stalled: Option<Undelivered>, incoming: &mpsc::Sender<Stream>) {
        match stalled {
            Some(Undelivered::Piece(id, pieces, piece)) => {
                let count = match &piece {
                    Received::Data(bytes) => bytes.len(),
                    Received::End => 0,
                };
                let _ = pieces.try_send(piece);
                self.core.consumed(id, count);
            }
            Some(Undelivered::Stream(stream)) => {
                let _ = incoming.try_send(stream);
            }
            None => {}
        }
    }

    fn handle_command(&mut self, id: StreamId, commands: Commands, command: Option<Command>) {
        match command {
            Some(Command::Data(bytes)) => self.send(id, commands, bytes),
            Some(Command::Finish) => {
                self.core.finish(id);
                // Keep waiting, to notice when the stream is dropped.
                self.commands.push(Box::pin(next_command(id, commands)));
            }
            None => {
                let unread = self
                    .receiving
                    .get(&id)
                    .is_none_or(|receiving| receiving.pieces.is_closed());
                if self.core.is_open(id) || unread {
                    self.core.reset(id);
                    self.receiving.remove(&id);
                }
            }
        }
    }

    fn send(&mut self, id: StreamId, commands: Commands, mut bytes: Bytes) {
        let sent = self.core.send(id, &bytes);
        let rest = bytes.split_off(sent.min(bytes.len()));
        if rest.is_empty() {
            self.commands.push(Box::pin(next_command(id, commands)));
        } else if self.core.is_open(id) {
            self.waiting_for_window.insert(id, (commands, rest));
        }
    }

    fn open(&mut self, open: OpenRequest) {
        let headers: Vec<(&str, &str)> = open
            .headers
            .iter()
            .map(|(name, value)| (*name, value.as_str()))
            .collect();
        match self.core.open(&headers) {
            Ok(id) => {
                let stream = self.stream(id, Vec::new());
                let answer = open.answer;
                self.opening.insert(id, Opening { answer, stream });
            }
            // The caller sees that the answer channel is closed.
            Err(error) => tracing::debug!(%error, "cannot open a stream"),
        }
    }
}

impl From<SpdyError> for io::Error {
    fn from(error: SpdyError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both sides over an in-memory pipe.
    #[tokio::test]
    async fn streams_work_in_both_directions() {
        let (near, far) = tokio::io::duplex(1000);
        let (unwanted, opener, client) = session(near, Role::Client);
        drop(unwanted);
        let (mut incoming, other, server) = session(far, Role::Server);
        drop(other);
        let client = tokio::spawn(client);
        let server = tokio::spawn(server);
        let echo = tokio::spawn(async move {
            while let Some(mut stream) = incoming.recv().await {
                assert_eq!(stream.header("streamtype"), Some("data"));
                tokio::spawn(async move {
                    while let Some(bytes) = stream.reader.next().await {
                        stream.writer.send(bytes).await.unwrap();
                    }
                    assert!(stream.reader.is_finished());
                    stream.writer.finish().await;
                });
            }
        });
        let block: Vec<u8> = (0..200_000u32).map(|n| n as u8).collect();
        for _ in 0..3 {
            let headers = vec![("streamtype", "data".to_owned())];
            let Stream {
                mut reader, writer, ..
            } = opener.open(headers).await.unwrap();
            let sent = block.clone();
            let sending = async {
                for piece in sent.chunks(5000) {
                    writer.send(Bytes::copy_from_slice(piece)).await.unwrap();
                }
                writer.finish().await;
            };
            let receiving = async {
                let mut all = Vec::new();
                while let Some(bytes) = reader.next().await {
                    all.extend_from_slice(&bytes);
                }
                all
            };
            let ((), received) = tokio::join!(sending, receiving);
            assert_eq!(received, block);
            assert!(reader.is_finished());
        }
        drop(opener);
        client.await.unwrap().unwrap();
        server.await.unwrap().unwrap();
        echo.await.unwrap();
    }

    #[tokio::test]
    async fn dropping_a_stream_resets_it() {
        let (near, far) = tokio::io::duplex(1000);
        let (_unwanted, opener, client) = session(near, Role::Client);
        let (mut incoming, _other, server) = session(far, Role::Server);
        let _client = tokio::spawn(client);
        let _server = tokio::spawn(server);
        let ours = opener.open(Vec::new()).await.unwrap();
        let mut theirs = incoming.recv().await.unwrap();
        drop(ours);
        assert_eq!(theirs.reader.next().await, None);
        assert!(!theirs.reader.is_finished());
        theirs.writer.closed().await;
    }
}
