//! TLS to servers that the cluster's users run, such as webhooks. Their certificates are verified with a bundle of the
//! user's, or else with the authorities that this machine trusts.

use super::trusted_certificates::TrustedCertificates;
use super::unverified_tls::HTTP_1;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use rustls_platform_verifier::Verifier;
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Does the TLS handshake for HTTP/1.1. `ca_bundle` is PEM; empty: the authorities that this machine trusts.
/// `certificate`: this client's, for servers that ask for one.
pub async fn connect(
    host: &str,
    stream: TcpStream,
    ca_bundle: &[u8],
    certificate: Option<Arc<CertifiedKey>>,
) -> io::Result<TlsStream<TcpStream>> {
    let mut config = config(ca_bundle).map_err(io::Error::other)?;
    if let Some(certificate) = certificate {
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certificate));
    }
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await
}

/// The certificates of a bundle.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let found = found.map_err(|error| error.to_string())?;
    if found.is_empty() {
        return Err("it has no certificate in PEM format".to_owned());
    }
    Ok(found)
}

fn config(ca_bundle: &[u8]) -> Result<ClientConfig, String> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let failed = |error: rustls::Error| error.to_string();
    let verifier: Arc<dyn ServerCertVerifier> = if ca_bundle.is_empty() {
        Arc::new(Verifier::new(provider.clone()).map_err(failed)?)
    } else {
        let certificates = certificates(ca_bundle)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        let signed = WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone());
        Arc::new(TrustedCertificates {
            certificates,
            trusts_system: false,
            signed: signed.build().map_err(|error| error.to_string())?,
        })
    };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(failed)?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.alpn_protocols = vec![HTTP_1.to_vec()];
    // Connections are reused, sessions are not: a configuration is dropped after its handshake.
    config.resumption = Resumption::disabled();
    Ok(config)
}
