//! The messages of a join.

use crate::identity::KeyFiles;
use crate::identity::peer::PeerId;
use crate::identity::role::Role;
use crate::identity::time_floor::UnixSeconds;
use coracle_records::join_token::proof::Proof;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// A request to join. New fields go at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    pub token_id: String,
    pub role: Role,
    /// The node's name.
    pub name: String,
    /// A certificate request (PKCS #10, DER); only its key is used.
    pub request: Vec<u8>,
    /// Addresses at which the node may be reachable.
    pub addresses: Vec<SocketAddr>,
}

/// The first message: the encoded request, and a proof over exactly these bytes. The sender's release follows it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ProvenRequest {
    pub ask: Vec<u8>,
    pub proof: Proof,
}

/// A member and its addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberAddresses {
    pub id: PeerId,
    pub name: String,
    pub server: bool,
    pub addresses: Vec<SocketAddr>,
}

/// The answer to an accepted join.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinResponse {
    /// The node's certificate, PEM.
    pub certificate_pem: String,
    /// All trusted authorities, PEM.
    pub trusted_pem: String,
    pub members: Vec<MemberAddresses>,
    /// The cluster's keys, for servers only.
    pub keys: KeyFiles,
    /// The server's time floor.
    pub time: UnixSeconds,
    /// Further settings of the cluster (networks, domain), by name, so that different versions understand each other.
    pub settings: std::collections::BTreeMap<String, String>,
}

impl std::fmt::Debug for JoinResponse {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Welcome")
            .field("members", &self.members)
            .field("keys", &self.keys.len())
            .finish_non_exhaustive()
    }
}
