//! TLS 1.3 with raw public keys (RFC 7250). There are no certificates, so no clock matters and nothing expires.

use coracle_hub_api::Key;
use coracle_hub_api::hub_keys::HubKeys;
use coracle_hub_api::key::{digest_of, fingerprint_of};
use coracle_mesh::transport::never_tls12;
use coracle_tls::provider;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    AlertDescription, CertificateError, DigitallySignedStruct, DistinguishedName, Error,
    SignatureScheme,
};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::{fmt, io};

const ALPN: &[u8] = b"coracle-hub/1";

type Verified = Result<HandshakeSignatureValid, Error>;

pub fn hub_config(keys: &HubKeys) -> io::Result<quinn::ServerConfig> {
    let mut config = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .with_client_cert_verifier(Arc::new(AnySite))
        .with_cert_resolver(Arc::new(KeyByName(keys.clone())));
    coracle_tls::set_cipher_order(&mut config);
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;

    let config = QuicServerConfig::try_from(config).map_err(io::Error::other)?;
    Ok(quinn::ServerConfig::with_crypto(Arc::new(config)))
}

/// Without a digest, any key is accepted.
pub fn site_config(key: &Key, hub_digest: Option<[u8; 32]>) -> io::Result<quinn::ClientConfig> {
    let mut config = rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PinnedHub(hub_digest)))
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
            key.tls.clone(),
        )));
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();

    let config = QuicClientConfig::try_from(config).map_err(io::Error::other)?;
    Ok(quinn::ClientConfig::new(Arc::new(config)))
}

/// The fingerprint of the key that the other end has proven.
pub fn peer_fingerprint(connection: &quinn::Connection) -> Option<String> {
    let keys = connection
        .peer_identity()?
        .downcast::<Vec<CertificateDer<'static>>>()
        .ok()?;
    Some(fingerprint_of(&Sha256::digest(keys.first()?)))
}

/// Whether a handshake has failed because the hub's key is not the pinned one.
pub fn is_other_hub(error: &quinn::ConnectionError) -> bool {
    let code = quinn::TransportErrorCode::crypto(AlertDescription::UnknownCA.into());
    matches!(error, quinn::ConnectionError::TransportError(error) if error.code == code)
}

fn verify_signature(message: &[u8], key: &[u8], signature: &DigitallySignedStruct) -> Verified {
    let algorithms = provider().signature_verification_algorithms;
    verify_tls13_signature_with_raw_key(message, &key.into(), signature, &algorithms)
}

/// Presents the key whose fingerprint the site has sent as the server name, or else the current one.
struct KeyByName(HubKeys);

impl fmt::Debug for KeyByName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("KeyByName")
    }
}

impl ResolvesServerCert for KeyByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let digest = hello.server_name().and_then(digest_of);
        let named = self.0.all().find(|key| Some(key.digest()) == digest);
        Some(named.unwrap_or(&self.0.current).tls.clone())
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }
}

/// The methods that rustls asks of the verifiers of both directions.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Verified {
            Err(never_tls12())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Verified {
            verify_signature(message, key, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

#[derive(Debug)]
struct PinnedHub(Option<[u8; 32]>);

impl ServerCertVerifier for PinnedHub {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self
            .0
            .is_none_or(|pinned| <[u8; 32]>::from(Sha256::digest(key)) == pinned)
        {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }

    signature_checks!();
}

/// Accepts every key whose possession is proven. The hub decides after the hello what that key may do.
#[derive(Debug)]
struct AnySite;

impl ClientCertVerifier for AnySite {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    signature_checks!();
}
