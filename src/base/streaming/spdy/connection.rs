//! State of one connection: its streams, their send windows, and output for the peer.

use super::frame::{Control, Decoder, Frame, FrameError, STREAM_MASK, write_control, write_data};
use super::headers::{self, Headers, HeadersError};
use super::inflate::{InflateError, Inflater, stored};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;

pub type StreamId = u32;

/// Limit of open streams. A forwarded connection uses two, and kubectl opens them for each connection it accepts.
pub const STREAMS_MAX: usize = 512;
/// Initial send window of a stream, until SETTINGS change it (section 2.6.8).
const WINDOW_BYTES: i64 = 64 * 1024;
/// Largest window (section 2.6.8).
const WINDOW_BYTES_MAX: i64 = 0x7fff_ffff;
/// Consumed bytes after which we send a WINDOW_UPDATE. Half a window keeps the peer sending.
const UPDATE_BYTES: u32 = 32 * 1024;

// Codes of RST_STREAM (section 2.6.3).
const PROTOCOL_ERROR: u32 = 1;
const INVALID_STREAM: u32 = 2;
const REFUSED_STREAM: u32 = 3;
const CANCEL: u32 = 5;
const FLOW_CONTROL_ERROR: u32 = 7;
// Codes of GOAWAY (section 2.6.6).
const GOAWAY_OK: u32 = 0;
const GOAWAY_PROTOCOL_ERROR: u32 = 1;

/// Clients' streams have odd numbers, servers' streams even ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Client,
    Server,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The peer opened a stream; answer with [`Connection::reply`].
    Opened {
        stream: StreamId,
        headers: Headers,
    },
    /// The peer accepted our stream.
    Replied {
        stream: StreamId,
    },
    Data {
        stream: StreamId,
        bytes: Bytes,
    },
    /// The peer ended its side of the stream.
    Finished {
        stream: StreamId,
    },
    /// The stream was reset. Data in transit is lost.
    Reset {
        stream: StreamId,
    },
    /// The stream's send window is open again.
    Writable {
        stream: StreamId,
    },
    /// The peer accepts no new streams.
    GoneAway,
}

/// A fatal error of the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SpdyError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Inflate(#[from] InflateError),
    #[error(transparent)]
    Headers(#[from] HeadersError),
    #[error("the peer opened stream {0}, which is not its next stream number")]
    Number(StreamId),
    #[error("cannot open more streams on this connection")]
    Full,
}

#[derive(Debug, Clone, Copy)]
struct Stream {
    /// Whether we ended our side.
    we_ended: bool,
    they_ended: bool,
    replied: bool,
    send_window: i64,
    /// Bytes consumed since the last WINDOW_UPDATE.
    taken: u32,
}

#[derive(Debug)]
pub struct Connection {
    role: Role,
    decoder: Decoder,
    inflater: Inflater,
    open_streams: BTreeMap<StreamId, Stream>,
    next_own: StreamId,
    last_theirs: StreamId,
    /// Whether the peer uses flow control, as shown by a WINDOW_UPDATE or SETTINGS. Kubernetes' Go library does not:
    /// with a limit of 64 KiB and no WINDOW_UPDATE ever, every stream to it would stop.
    peer_uses_flow_control: bool,
    initial_window: i64,
    sent_headers: bool,
    gone_away: bool,
    output: BytesMut,
}

impl Connection {
    pub fn new(role: Role) -> Connection {
        Connection {
            role,
            decoder: Decoder::default(),
            inflater: Inflater::default(),
            open_streams: BTreeMap::new(),
            next_own: if role == Role::Client { 1 } else { 2 },
            last_theirs: 0,
            peer_uses_flow_control: false,
            initial_window: WINDOW_BYTES,
            sent_headers: false,
            gone_away: false,
            output: BytesMut::new(),
        }
    }

    /// Bytes to send to the peer. The caller removes them from the front.
    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.output
    }

    /// Processes `input` until there is an event; `None` when all input is consumed. After an error, send the GOAWAY in
    /// [`Self::output`] and do not call this again.
    pub fn receive(&mut self, input: &mut Bytes) -> Result<Option<Event>, SpdyError> {
        let result = self.next_event(input);
        if result.is_err() {
            self.go_away(GOAWAY_PROTOCOL_ERROR);
        }
        result
    }

    fn next_event(&mut self, input: &mut Bytes) -> Result<Option<Event>, SpdyError> {
        while let Some(frame) = self.decoder.next(input)? {
            let event = match frame {
                Frame::Data { stream, bytes, fin } => self.data(stream, bytes, fin),
                Frame::Control(control) => self.control(control)?,
            };
            if event.is_some() {
                return Ok(event);
            }
        }
        Ok(None)
    }

    /// Returns an event for the bytes. If they come with the stream's end, the end is put back and returned next.
    fn data(&mut self, id: StreamId, bytes: Bytes, fin: bool) -> Option<Event> {
        let Some(stream) = self.open_streams.get_mut(&id) else {
            // A stream that we reset: the peer may not know yet. Answer once per frame.
            if fin || !bytes.is_empty() {
                self.send_reset(id, INVALID_STREAM);
            }
            return None;
        };
        if stream.they_ended {
            self.drop_stream(id, PROTOCOL_ERROR);
            return Some(Event::Reset { stream: id });
        }
        if !bytes.is_empty() {
            if fin {
                self.decoder.put_back_end(id);
            }
            return Some(Event::Data { stream: id, bytes });
        }
        if !fin {
            return None;
        }
        stream.they_ended = true;
        self.remove_if_ended(id);
        Some(Event::Finished { stream: id })
    }

    fn control(&mut self, control: Control) -> Result<Option<Event>, SpdyError> {
        match control {
            Control::SynStream {
                stream,
                fin,
                unidirectional,
                block,
            } => self.opened(stream, fin, unidirectional, &block),
            Control::SynReply {
                stream: id,
                fin,
                block,
            } => {
                // Decompress the block even if it is not used, because all blocks share one compression state.
                self.inflater.block(&block)?;
                let Some(stream) = self.open_streams.get_mut(&id) else {
                    self.send_reset(id, INVALID_STREAM);
                    return Ok(None);
                };
                stream.replied = true;
                if fin {
                    self.decoder.put_back_end(id);
                }
                Ok(Some(Event::Replied { stream: id }))
            }
            Control::Headers {
                stream: id,
                fin,
                block,
            } => {
                self.inflater.block(&block)?;
                if fin && self.open_streams.contains_key(&id) {
                    self.decoder.put_back_end(id);
                }
                Ok(None)
            }
            Control::RstStream { stream, .. } => Ok(self
                .open_streams
                .remove(&stream)
                .map(|_| Event::Reset { stream })),
            Control::Settings { initial_window } => {
                if let Some(window) = initial_window {
                    self.peer_uses_flow_control = true;
                    let change = i64::from(window) - self.initial_window;
                    self.initial_window = i64::from(window);
                    for stream in self.open_streams.values_mut() {
                        stream.send_window += change;
                    }
                }
                Ok(None)
            }
            Control::Ping { id } => {
                // Answer only the peer's pings: clients use odd IDs, servers even ones.
                if (id & 1 == 1) == (self.role == Role::Server) {
                    write_control(&mut self.output, &Control::Ping { id });
                }
                Ok(None)
            }
            Control::GoAway { .. } => {
                self.gone_away = true;
                Ok(Some(Event::GoneAway))
            }
            Control::WindowUpdate { stream: id, delta } => {
                self.peer_uses_flow_control = true;
                let Some(stream) = self.open_streams.get_mut(&id) else {
                    return Ok(None);
                };
                stream.send_window += i64::from(delta);
                if stream.send_window > WINDOW_BYTES_MAX {
                    self.drop_stream(id, FLOW_CONTROL_ERROR);
                    return Ok(Some(Event::Reset { stream: id }));
                }
                Ok(Some(Event::Writable { stream: id }))
            }
            Control::Unknown => Ok(None),
        }
    }

    fn opened(
        &mut self,
        id: StreamId,
        fin: bool,
        unidirectional: bool,
        block: &[u8],
    ) -> Result<Option<Event>, SpdyError> {
        let headers = headers::read(&self.inflater.block(block)?)?;
        let theirs = (id & 1 == 1) == (self.role == Role::Server);
        if !theirs || id <= self.last_theirs {
            return Err(SpdyError::Number(id));
        }
        self.last_theirs = id;
        if self.gone_away || self.open_streams.len() >= STREAMS_MAX {
            self.send_reset(id, REFUSED_STREAM);
            return Ok(None);
        }
        self.add(id, unidirectional);
        if fin {
            self.decoder.put_back_end(id);
        }
        Ok(Some(Event::Opened {
            stream: id,
            headers,
        }))
    }

    fn add(&mut self, id: StreamId, we_ended: bool) {
        let stream = Stream {
            we_ended,
            they_ended: false,
            replied: false,
            send_window: self.initial_window,
            taken: 0,
        };
        self.open_streams.insert(id, stream);
    }

    /// Opens a stream from our side.
    pub fn open(&mut self, headers: &[(&str, &str)]) -> Result<StreamId, SpdyError> {
        if self.gone_away || self.open_streams.len() >= STREAMS_MAX || self.next_own > STREAM_MASK {
            return Err(SpdyError::Full);
        }
        let id = self.next_own;
        let block = self.compress_headers(headers)?;
        self.next_own += 2;
        self.add(id, false);
        let control = Control::SynStream {
            stream: id,
            fin: false,
            unidirectional: false,
            block,
        };
        write_control(&mut self.output, &control);
        Ok(id)
    }

    /// Accepts the peer's stream. Must come before its data, which some peers drop otherwise.
    pub fn reply(&mut self, id: StreamId) -> Result<(), SpdyError> {
        let Some(stream) = self.open_streams.get_mut(&id) else {
            return Ok(());
        };
        if stream.replied || stream.we_ended {
            return Ok(());
        }
        stream.replied = true;
        let block = self.compress_headers(&[])?;
        let control = Control::SynReply {
            stream: id,
            fin: false,
            block,
        };
        write_control(&mut self.output, &control);
        Ok(())
    }

    fn compress_headers(&mut self, headers: &[(&str, &str)]) -> Result<Bytes, SpdyError> {
        let packed = stored(&headers::write(headers), !self.sent_headers);
        let packed = packed.ok_or(SpdyError::Headers(HeadersError::TooMany))?;
        self.sent_headers = true;
        Ok(packed.into())
    }

    /// How many bytes the stream may send now; 0 if it has ended.
    pub fn sendable_bytes(&self, id: StreamId) -> usize {
        match self.open_streams.get(&id) {
            Some(stream) if stream.we_ended => 0,
            Some(stream) if self.peer_uses_flow_control => {
                usize::try_from(stream.send_window).unwrap_or_default()
            }
            Some(_) => usize::MAX,
            None => 0,
        }
    }

    /// Whether we can still send: neither ended by us nor reset.
    pub fn is_open(&self, id: StreamId) -> bool {
        self.open_streams
            .get(&id)
            .is_some_and(|stream| !stream.we_ended)
    }

    /// Sends as much data as the window allows; returns the number of bytes.
    pub fn send(&mut self, id: StreamId, data: &[u8]) -> usize {
        let count = self
            .sendable_bytes(id)
            .min(data.len())
            .min(super::frame::DATA_BYTES_MAX);
        let Some(data @ [_, ..]) = data.get(..count) else {
            return 0;
        };
        if let Some(stream) = self.open_streams.get_mut(&id) {
            stream.send_window -= count as i64;
        }
        write_data(&mut self.output, id, data, false);
        count
    }

    /// Ends our side of the stream.
    pub fn finish(&mut self, id: StreamId) {
        if let Some(stream) = self.open_streams.get_mut(&id)
            && !stream.we_ended
        {
            stream.we_ended = true;
            write_data(&mut self.output, id, &[], true);
            self.remove_if_ended(id);
        }
    }

    /// Resets the stream, if it has not ended.
    pub fn reset(&mut self, id: StreamId) {
        self.drop_stream(id, CANCEL);
    }

    /// Opens the peer's send window again by `count` consumed bytes. Only sends a WINDOW_UPDATE if the peer uses flow
    /// control. So two of our own implementations never use it, and cannot wait for an update that is queued behind
    /// unread data.
    pub fn consumed(&mut self, id: StreamId, count: usize) {
        let Some(stream) = self.open_streams.get_mut(&id) else {
            return;
        };
        stream.taken = stream.taken.saturating_add(count as u32);
        if self.peer_uses_flow_control && stream.taken >= UPDATE_BYTES && !stream.they_ended {
            let delta = std::mem::take(&mut stream.taken);
            write_control(
                &mut self.output,
                &Control::WindowUpdate { stream: id, delta },
            );
        }
    }

    /// Sends a GOAWAY.
    pub fn close(&mut self) {
        self.go_away(GOAWAY_OK);
    }

    fn go_away(&mut self, status: u32) {
        let control = Control::GoAway {
            last_stream: self.last_theirs,
            status,
        };
        write_control(&mut self.output, &control);
        self.gone_away = true;
    }

    fn send_reset(&mut self, stream: StreamId, status: u32) {
        write_control(&mut self.output, &Control::RstStream { stream, status });
    }

    fn drop_stream(&mut self, id: StreamId, status: u32) {
        if self.open_streams.remove(&id).is_some() {
            self.send_reset(id, status);
        }
    }

    fn remove_if_ended(&mut self, id: StreamId) {
        if self
            .open_streams
            .get(&id)
            .is_some_and(|stream| stream.we_ended && stream.they_ended)
        {
            self.open_streams.remove(&id);
        }
    }

    /// Number of open streams.
    pub fn streams(&self) -> usize {
        self.open_streams.len()
    }
}
