//! SPDY/3.1 as Kubernetes uses it, without I/O.
//! Source: "SPDY Protocol - Draft 3.1", <https://www.chromium.org/spdy/spdy-protocol/spdy-protocol-draft3-1/>.
//!
//! Input: bytes from the peer, and our requests to open, write and end streams. Output: events, and bytes for the peer.
//!
//! Invariants: stream numbers are never reused; nothing is sent on a stream after its end; control frames, header
//! blocks, the number of streams and pieces of data are limited; invalid input ends the connection, never the process.
//! This module does not know sockets, time, or the streams' purpose.

mod connection;
mod dictionary;
mod frame;
mod headers;
mod inflate;
#[cfg(test)]
mod tests;

pub use connection::{Connection, Event, Role, SpdyError, StreamId};
pub use frame::{Control, Decoder, Frame, FrameError};
pub use headers::{Headers, HeadersError, read as read_headers, write as write_headers};
pub use inflate::Inflater;

/// The protocol's name in an `Upgrade` header.
pub const UPGRADE: &str = "SPDY/3.1";
