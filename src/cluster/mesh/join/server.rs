//! The server side of a join: reads the request, and defines who decides on it.

use super::messages::{JoinRequest, JoinResponse, ProvenRequest};
use crate::identity::peer::PeerId;
use crate::transport::socket::canonical;
use crate::wire::{PREFIX_BYTES, Reason, Refusal, VERSIONS, WireError, read_prefix};
use coracle_records::join_token::proof::{Binding, Proof, StoredSecret};
use coracle_records::skew::{self, SkewError};
use futures::future::BoxFuture;
use quinn::{Connection, RecvStream};
use rcgen::{CertificateSigningRequestParams, PublicKeyData};
use rustls::pki_types::CertificateSigningRequestDer;
use std::net::SocketAddr;
use std::time::Duration;

/// Largest request: a token's ID, a name, a few addresses and a certificate request.
pub(super) const REQUEST_BYTES_MAX: usize = 8 * 1024;

/// Time to decide: using a token is a write, for which the cluster may first have to elect a leader.
pub const ANSWER_TIMEOUT: Duration = Duration::from_mins(1);

/// Kubernetes requires DNS names (RFC 1123).
const NAME_BYTES_MAX: usize = 253;

/// A join request with its proof and sender.
#[derive(Debug, Clone)]
pub struct JoinClaim {
    pub ask: JoinRequest,
    /// The ID of the request's key, whose possession the node has proven.
    pub id: PeerId,
    /// The sender's address.
    pub source: SocketAddr,
    proof: Proof,
    connection: [u8; 32],
    asked: Vec<u8>,
}

impl JoinClaim {
    /// Whether the node knows the stored token's secret. Check this before doing or revealing anything else.
    pub fn proves(&self, stored: &StoredSecret) -> bool {
        let binding = Binding {
            connection: self.connection,
            request: &self.asked,
        };
        stored.accepts(&self.proof, &binding)
    }
}

/// Decides on join requests: checks tokens and signs certificates.
pub trait JoinAuthority: Send + Sync + 'static {
    /// Decides on a request: looks up the token by `claim.ask.token_id`, checks [`JoinClaim::proves`], expiry, uses and
    /// role, counts the use, and signs `claim.ask.request`. Without a valid proof, the refusal should not reveal
    /// whether the token exists.
    ///
    /// A node that lost its connection after it was admitted tries again with the same key, so `claim.id` identifies
    /// it.
    fn admit(&self, claim: JoinClaim) -> BoxFuture<'_, Result<JoinResponse, Refusal>>;
}

pub async fn read_request(
    connection: &Connection,
    stream: &mut RecvStream,
) -> Result<JoinClaim, Refusal> {
    let broken = |cause: &dyn std::fmt::Display| Refusal::new(Reason::Malformed, cause.to_string());
    let mut prefix = [0; PREFIX_BYTES];
    stream
        .read_exact(&mut prefix)
        .await
        .map_err(|error| broken(&error))?;
    let (versions, length) =
        read_prefix(&prefix, REQUEST_BYTES_MAX).map_err(|error| broken(&error))?;
    if versions.max < VERSIONS.min {
        return Err(too_old(&SkewError::Unversioned));
    }
    if VERSIONS.common(versions).is_none() {
        let message = format!(
            "this cluster speaks protocol versions {VERSIONS}, the joining node {versions}; upgrade the older one"
        );
        return Err(Refusal::new(Reason::Unsupported, message));
    }
    let mut body = vec![0; length];
    stream
        .read_exact(&mut body)
        .await
        .map_err(|error| broken(&error))?;
    let (ask, proof, asked) = decode_request(&body).map_err(|error| broken(&error))?;
    // 0.4.0 names no release. The mesh probes such a node when it connects as a member.
    if let Ok((_, release)) = postcard::from_bytes::<(ProvenRequest, &str)>(&body) {
        skew::check(release).map_err(|cause| too_old(&cause))?;
    }

    let key = CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(
        ask.request.as_slice(),
    ))
    .map_err(|error| broken(&format!("the certificate request: {error}")))?;
    Ok(JoinClaim {
        id: PeerId::of_key(&key.public_key.subject_public_key_info()),
        ask,
        source: canonical(connection.remote_address()),
        proof,
        connection: keying_material(connection).ok_or_else(|| broken(&"no keying material"))?,
        asked,
    })
}

fn too_old(cause: &SkewError) -> Refusal {
    Refusal::new(Reason::Forbidden, format!("the joining node {cause}"))
}

/// Decodes a join request from untrusted bytes.
pub fn decode_request(body: &[u8]) -> Result<(JoinRequest, Proof, Vec<u8>), WireError> {
    let (sealed, _later): (ProvenRequest, &[u8]) =
        postcard::take_from_bytes(body).map_err(|_| WireError::Malformed)?;
    let (ask, _later): (JoinRequest, &[u8]) =
        postcard::take_from_bytes(&sealed.ask).map_err(|_| WireError::Malformed)?;
    let plain =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-".contains(&byte);
    if ask.name.is_empty() || ask.name.len() > NAME_BYTES_MAX || !ask.name.bytes().all(plain) {
        return Err(WireError::Malformed);
    }
    Ok((ask, sealed.proof, sealed.ask))
}

/// A secret that only the two ends of this connection share.
pub(super) fn keying_material(connection: &Connection) -> Option<[u8; 32]> {
    let mut material = [0; 32];
    connection
        .export_keying_material(&mut material, b"coracle join", b"")
        .ok()?;
    Some(material)
}
