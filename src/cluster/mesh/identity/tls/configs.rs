//! Builds quinn's TLS configurations from PEM texts.

use super::verify::{PinnedVerifier, Verifier};
use crate::identity::time_floor::TimeFloor;
use crate::identity::{CertificateFacts, Credential, IdentityError, read_facts};
use coracle_tls::certificate::{certificates, fingerprint};
use coracle_tls::provider;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::Resumption;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::NoServerSessionStorage;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use std::sync::Arc;

/// ALPN protocols (RFC 7301): between members, and for joining nodes.
pub const MESH_ALPN: &[u8] = b"coracle-mesh/1";
pub const JOIN_ALPN: &[u8] = b"coracle-join/1";
/// For datagram connections between members.
pub const DATAGRAM_ALPN: &[u8] = b"coracle-lane/1";

/// A node's certificate and, during a rotation, the cross-signed certificate of the new authority.
const CHAIN_MAX: usize = 2;

/// A node's certificate and key and its trusted authorities; all PEM.
#[derive(Debug, Clone)]
pub struct MeshIdentity {
    pub credential: Credential,
    /// All trusted authorities; two during a rotation.
    pub trusted_pem: String,
}

/// TLS configurations made from an identity.
pub struct Credentials {
    pub facts: CertificateFacts,
    /// The fingerprints of the trusted authorities.
    pub authorities: Vec<[u8; 32]>,
    pub server: Arc<QuicServerConfig>,
    pub client: Arc<QuicClientConfig>,
    /// The client configuration for datagram connections.
    pub datagram_client: Arc<QuicClientConfig>,
    /// The key for stateless reset tokens: secret, and the same after a restart of the node.
    pub reset_key: [u8; 32],
}

impl Credentials {
    pub fn new(identity: &MeshIdentity, time: &TimeFloor) -> Result<Credentials, IdentityError> {
        let unusable = |error: rustls::Error| IdentityError::Unusable(error.to_string());
        let mut chain =
            certificates(&identity.credential.certificate_pem).map_err(IdentityError::Unusable)?;
        chain.truncate(CHAIN_MAX);
        let own = chain
            .first()
            .ok_or_else(|| IdentityError::Unusable("no certificate found".to_owned()))?;
        let facts = read_facts(own)?;
        let trusted = certificates(&identity.trusted_pem).map_err(IdentityError::Unusable)?;
        // A joining node knows only the authority's fingerprint, so the chain must include the authority; members have
        // it already.
        let full_chain: Vec<_> = chain.iter().chain(&trusted).cloned().collect();
        let key = PrivateKeyDer::from_pem_slice(identity.credential.key_pem.as_bytes())
            .map_err(|error| IdentityError::Unusable(error.to_string()))?;
        let reset_key = reset_key(&key);
        let provider = provider();
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Verifier::new(&trusted, time.clone(), algorithms)
            .map_err(|error| IdentityError::Unusable(error.to_string()))?;
        let verifier = Arc::new(verifier);

        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable)?
            .with_client_cert_verifier(verifier.clone())
            .with_single_cert(full_chain, key.clone_key())
            .map_err(unusable)?;
        coracle_tls::set_cipher_order(&mut server);
        server.alpn_protocols = vec![
            MESH_ALPN.to_vec(),
            JOIN_ALPN.to_vec(),
            DATAGRAM_ALPN.to_vec(),
        ];
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_auth_cert(chain, key)
            .map_err(unusable)?;
        client.alpn_protocols = vec![MESH_ALPN.to_vec()];
        client.resumption = Resumption::disabled();
        // The server's certificate names it; SNI would reveal the peer's ID to eavesdroppers.
        client.enable_sni = false;
        let mut datagrams = client.clone();
        datagrams.alpn_protocols = vec![DATAGRAM_ALPN.to_vec()];

        Ok(Credentials {
            facts,
            authorities: trusted.iter().filter_map(fingerprint).collect(),
            server: Arc::new(QuicServerConfig::try_from(server).map_err(no_initial_suite)?),
            client: Arc::new(QuicClientConfig::try_from(client).map_err(no_initial_suite)?),
            datagram_client: Arc::new(
                QuicClientConfig::try_from(datagrams).map_err(no_initial_suite)?,
            ),
            reset_key,
        })
    }
}

/// The client configuration for joining a cluster whose authority has this fingerprint.
pub fn join_client(
    fingerprint: [u8; 32],
    time: TimeFloor,
) -> Result<Arc<QuicClientConfig>, IdentityError> {
    let provider = provider();
    let verifier = PinnedVerifier {
        fingerprint,
        time,
        algorithms: provider.signature_verification_algorithms,
    };
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| IdentityError::Unusable(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    client.alpn_protocols = vec![JOIN_ALPN.to_vec()];
    client.resumption = Resumption::disabled();
    client.enable_sni = false;
    Ok(Arc::new(
        QuicClientConfig::try_from(client).map_err(no_initial_suite)?,
    ))
}

fn no_initial_suite<E: std::fmt::Display>(error: E) -> IdentityError {
    IdentityError::Unusable(error.to_string())
}

fn reset_key(key: &PrivateKeyDer<'_>) -> [u8; 32] {
    use sha2::{Digest, Sha256};
    Sha256::new()
        .chain_update(b"coracle stateless reset")
        .chain_update(key.secret_der())
        .finalize()
        .into()
}
