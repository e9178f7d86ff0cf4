//! Verifies peers' certificates at the time floor instead of a clock's time.
//!
//! A certificate that has expired by the floor is verified as of its last valid second: its key is genuine, and its
//! holder may be a board that was switched off for long. After the handshake such a peer may only renew its
//! certificate.

use crate::identity::peer::PeerId;
use crate::identity::time_floor::TimeFloor;
use crate::identity::{CertificateFacts, read_facts};
use coracle_tls::certificate::fingerprint;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};
use std::sync::Arc;
use std::time::Duration;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

/// Limit of intermediate certificates: the cross-signed one during a rotation, and the trusted authorities sent for
/// joining nodes.
const INTERMEDIATES_MAX: usize = 4;

/// Why a valid certificate is not the expected peer's.
#[derive(thiserror::Error)]
enum IdentityMismatch {
    #[error("{0}")]
    Unusable(String),
    #[error("found node {found}, expected {wanted}")]
    Other { wanted: String, found: PeerId },
    #[error(
        "its authority does not match the token's fingerprint: another cluster, or an intercepted connection"
    )]
    OtherAuthority,
}

/// rustls prints errors with `Debug`, so this prints the readable text.
impl std::fmt::Debug for IdentityMismatch {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{self}")
    }
}

impl From<IdentityMismatch> for Error {
    fn from(error: IdentityMismatch) -> Error {
        Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(error))))
    }
}

/// The trusted authorities and the signature algorithms.
#[derive(Debug)]
pub struct Verifier {
    anchors: Vec<TrustAnchor<'static>>,
    time: TimeFloor,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub fn new(
        trusted: &[CertificateDer<'static>],
        time: TimeFloor,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Verifier, webpki::Error> {
        let anchors = trusted
            .iter()
            .map(|certificate| {
                anchor_from_trusted_cert(certificate).map(|anchor| anchor.to_owned())
            })
            .collect::<Result<_, _>>()?;
        Ok(Verifier {
            anchors,
            time,
            algorithms,
        })
    }

    fn judge(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        usage: KeyUsage,
    ) -> Result<CertificateFacts, Error> {
        verify_chain(
            certificate,
            between,
            &self.anchors,
            &self.time,
            usage,
            self.algorithms,
        )
    }
}

/// Node certificates are signed by an authority directly. The only intermediate is a new authority's certificate
/// cross-signed by the previous one.
fn verify_chain(
    certificate: &CertificateDer<'_>,
    between: &[CertificateDer<'_>],
    anchors: &[TrustAnchor<'_>],
    time: &TimeFloor,
    usage: KeyUsage,
    algorithms: WebPkiSupportedAlgorithms,
) -> Result<CertificateFacts, Error> {
    let facts = read_facts(certificate)
        .map_err(|error| Error::from(IdentityMismatch::Unusable(error.to_string())))?;
    let at = time.now().min(facts.not_after);
    let parsed = EndEntityCert::try_from(certificate).map_err(cause)?;
    parsed
        .verify_for_usage(
            algorithms.all,
            anchors,
            between.get(..INTERMEDIATES_MAX).unwrap_or(between),
            UnixTime::since_unix_epoch(Duration::from_secs(at)),
            usage,
            None,
            None,
        )
        .map_err(cause)?;
    Ok(facts)
}

fn cause(error: webpki::Error) -> Error {
    Error::InvalidCertificate(match error {
        // Authorities of different clusters may have the same name, so a wrong signature also means another authority.
        webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey => {
            CertificateError::UnknownIssuer
        }
        webpki::Error::BadDer => CertificateError::BadEncoding,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}

/// QUIC uses TLS 1.3 only (RFC 9001, section 4.2).
pub fn never_tls12() -> Error {
    Error::General("TLS 1.2 in QUIC".to_owned())
}

/// The methods that rustls asks of the verifiers of both directions.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(never_tls12())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let found = self
            .judge(end_entity, intermediates, KeyUsage::server_auth())?
            .peer
            .id;
        let expected = server_name.to_str();
        if PeerId::from_dns_name(&expected) != Some(found) {
            return Err(IdentityMismatch::Other {
                wanted: expected.into_owned(),
                found,
            }
            .into());
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!();
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    /// Joining nodes have no certificate yet. Members without one are rejected after the handshake.
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.judge(end_entity, intermediates, KeyUsage::client_auth())
            .map(|_| ClientCertVerified::assertion())
    }

    signature_checks!();
}

/// For joining nodes, which know only the fingerprint in their token. The server sends its authority along.
/// It accepts every member: the caller must check that the peer is a server.
#[derive(Debug)]
pub struct PinnedVerifier {
    pub fingerprint: [u8; 32],
    pub time: TimeFloor,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let authority = intermediates
            .iter()
            .find(|certificate| fingerprint(certificate) == Some(self.fingerprint))
            .ok_or(IdentityMismatch::OtherAuthority)?;
        let anchor = anchor_from_trusted_cert(authority).map_err(cause)?;
        verify_chain(
            end_entity,
            intermediates,
            &[anchor],
            &self.time,
            KeyUsage::server_auth(),
            self.algorithms,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!();
}
