//! The link between a site and its hub: QUIC, on which both ends prove their keys.
//!
//! The site opens the control stream and sends a [`Hello`], then [`SiteMessage`]s. The hub answers with a [`Standing`]
//! whenever that changes, or closes the connection with the code of a [`Refusal`]. Every further stream begins with its
//! [`StreamKind`]. Messages are JSON, so fields can be added; an incompatible version needs another ALPN name.

mod address;
pub mod frames;
mod refusal;
pub(crate) mod stream;
pub(crate) mod tls;

pub use address::{HubAddress, InvalidAddress};
pub use refusal::Refusal;
pub use stream::{ByteStream, OpenError, Stream, StreamKind};

use coracle_hub_api::Access;
use coracle_hub_api::report::Report;
use coracle_hub_api::succession::Succession;
use quinn::{TransportConfig, VarInt};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The default port of a hub, for UDP and TCP.
pub const PORT: u16 = 7444;
/// Below the 30 s after which cheap routers drop a UDP mapping.
pub const KEEP_ALIVE_SECONDS: u64 = 25;
pub const KEEP_ALIVE_SECONDS_MAX: u64 = 60;
/// An end that answers nothing for this long is taken for dead. It allows for a slow link with losses.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);
/// Bytes in flight for one stream, and in the send buffer of one connection: 2.5 MB/s at a round trip of 100 ms.
const WINDOW_BYTES: u32 = 256 << 10;
/// Far above a stream's window, so that a few unread streams do not block the others.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 32 * WINDOW_BYTES;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Hello {
    /// A proposal, which counts only at the enrolment.
    pub name: String,
    /// With the hub's key that the site trusts now.
    pub token: String,
    /// From an earlier [`Standing`].
    pub receipt: Option<String>,
    pub access: Access,
    pub keep_alive_seconds: u64,
    pub origin: Origin,
    /// The sender wants no link. The hub answers with its [`Succession`], or with null.
    pub is_key_query: bool,
}

/// Where in a site a link comes from. It tells a second link of one cluster from the link of a clone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Origin {
    /// The ID of the site's server.
    pub server: u64,
    /// Random for each process.
    pub process: u64,
    /// Counts the links of that process.
    pub sequence: u64,
    pub has_quorum: bool,
}

/// An empty one is a keep-alive.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SiteMessage {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report: Option<Report>,
    /// The answer to a probe.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_quorum: Option<bool>,
    /// The site's cluster time in Unix seconds: with each report, and after a step of its clock. It is only shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<i64>,
}

/// The hub's view of a link.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Standing {
    pub name: String,
    pub is_approved: bool,
    pub is_cloned: bool,
    /// Lets an approved site ask for approval again without a token, should the hub forget it.
    pub receipt: Option<String>,
    /// The site answers whenever this number changes.
    pub probes: u64,
    /// Set once the hub has replaced its key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub succession: Option<Succession>,
    /// The hub's release.
    pub version: Option<String>,
}

/// The parameters that both ends share. The shorter idle timeout counts, which is the site's.
pub(crate) fn transport(keep_alive_seconds: u64) -> TransportConfig {
    let idle = Duration::from_secs(2 * keep_alive_seconds) + ANSWER_TIMEOUT;
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .stream_receive_window(WINDOW_BYTES.into())
        .receive_window(CONNECTION_WINDOW_BYTES.into())
        .send_window(WINDOW_BYTES.into())
        .max_idle_timeout(idle.try_into().ok())
        .datagram_receive_buffer_size(None)
        // Its probes would cost more than the keep-alives.
        .mtu_discovery_config(None)
        .allow_spin(false);
    transport
}

/// Closes a connection although streams of it are still in use.
pub(crate) struct CloseOnDrop(pub quinn::Connection);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        Refusal::Closed.close(&self.0);
    }
}
