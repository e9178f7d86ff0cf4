//! Streaming protocols between clients and nodes: WebSocket channels, SPDY/3.1, and SPDY inside a WebSocket.
//! [`forward`] proxies all of them.
//!
//! Input: bytes of an upgraded connection, from the kubelet (server) or the command line (client). Output: named
//! streams with an end, and bytes for the connection.
//!
//! Invariants: framing is pure ([`channel`], [`spdy`]); constants limit how much data a peer can make us buffer. This
//! module does not know pods, containers or terminals.

pub mod channel;
pub mod forward;
pub mod http_tunnel;
pub mod session;
pub mod spdy;
pub mod stream;
pub mod tunnel;
pub mod websocket;
