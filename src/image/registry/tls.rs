//! Creates the HTTP client for one endpoint with its TLS settings.

use super::session::error_with_causes;
use crate::ImageError;
use crate::sources::{Endpoint, Tls};
use coracle_client::trusted_certificates::TrustedCertificates;
use reqwest::{Client, ClientBuilder, Identity, dns};
use rustls::ClientConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls_platform_verifier::Verifier;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Maximum redirects: registries redirect to their storage, which may redirect once more.
const REDIRECTS_MAX: usize = 5;

/// Idle connections are kept for the next layer, but not for the next pull.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates the client. It uses HTTP/1.1 only: one connection per layer with a small buffer, instead of HTTP/2's windows
/// of megabytes.
pub fn client(endpoint: &Endpoint, stall: Duration) -> Result<Client, ImageError> {
    // reqwest panics without a default provider.
    if CryptoProvider::get_default().is_none() {
        return Err(ImageError::NoCryptoProvider);
    }
    let built = builder(endpoint, stall)?.build();
    built.map_err(|error| ImageError::Unreachable {
        registry: endpoint.host.clone(),
        why: error_with_causes(&error),
    })
}

/// Also knows names below `.local`.
struct Resolver;

impl dns::Resolve for Resolver {
    fn resolve(&self, name: dns::Name) -> dns::Resolving {
        Box::pin(async move {
            let found = coracle_client::resolve::lookup(name.as_str(), 0).await?;
            Ok(Box::new(found.into_iter()) as dns::Addrs)
        })
    }
}

fn builder(endpoint: &Endpoint, stall: Duration) -> Result<ClientBuilder, ImageError> {
    let builder = Client::builder()
        .http1_only()
        .dns_resolver(Arc::new(Resolver))
        .user_agent(concat!("coracle/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(stall)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .redirect(reqwest::redirect::Policy::limited(REDIRECTS_MAX));
    let tls = endpoint.tls.clone().unwrap_or_default();
    let identity = read_client_certificate(&tls)?;
    if tls.insecure_skip_verify {
        let builder = builder.tls_danger_accept_invalid_certs(true);
        return Ok(match identity {
            Some(own) => builder.identity(own.to_identity()?),
            None => builder,
        });
    }
    Ok(match config(tls.ca_file.as_deref(), identity)? {
        Some(config) => builder.tls_backend_preconfigured(config),
        None => builder.tls_certs_only([]),
    })
}

/// A TLS configuration that trusts the certificates in `ca_file` in addition to the system's. `None`: there are none.
fn config(
    ca_file: Option<&Path>,
    identity: Option<ClientCertificate>,
) -> Result<Option<ClientConfig>, ImageError> {
    let named = ca_file
        .map(|path| parse_certificates(path, &read(path)?))
        .transpose()?
        .unwrap_or_default();
    let provider = CryptoProvider::get_default()
        .ok_or(ImageError::NoCryptoProvider)?
        .clone();
    let failed = |error: rustls::Error| {
        config_error(
            ca_file.unwrap_or(Path::new("registries.yaml")),
            &error.to_string(),
        )
    };
    let signed = Verifier::new_with_extra_roots(named.iter().cloned(), provider.clone());
    // A small system may have no certificates. It can still use HTTP, and other nodes once the registry has failed.
    if let (Err(error), None) = (&signed, ca_file) {
        tracing::warn!(
            "no registry's certificate can be verified ({error}); install the package ca-certificates"
        );
        return Ok(None);
    }
    let verifier = TrustedCertificates {
        signed: Arc::new(signed.map_err(failed)?),
        certificates: named,
        trusts_system: true,
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(failed)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some(own) => {
            let certificates = parse_certificates(&own.path, &own.pem)?;
            let key = PrivateKeyDer::from_pem_slice(&own.pem)
                .map_err(|error| config_error(&own.path, &format!("its key: {error}")))?;
            builder
                .with_client_auth_cert(certificates, key)
                .map_err(|error| config_error(&own.path, &error.to_string()))?
        }
    };
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Some(config))
}

fn parse_certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, ImageError> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|error| config_error(path, &error.to_string()))?;
    if found.is_empty() {
        return Err(config_error(path, "it has no certificate in PEM format"));
    }
    Ok(found)
}

/// This node's client certificate and its key.
struct ClientCertificate {
    /// Path of the certificate.
    path: PathBuf,
    pem: Vec<u8>,
}

impl ClientCertificate {
    fn to_identity(&self) -> Result<Identity, ImageError> {
        Identity::from_pem(&self.pem)
            .map_err(|error| config_error(&self.path, &error_with_causes(&error)))
    }
}

fn read_client_certificate(tls: &Tls) -> Result<Option<ClientCertificate>, ImageError> {
    let (certificate, key) = match (&tls.cert_file, &tls.key_file) {
        (None, None) => return Ok(None),
        (Some(certificate), Some(key)) => (certificate, key),
        (Some(one), None) | (None, Some(one)) => {
            return Err(config_error(
                one,
                "cert_file and key_file must be set together",
            ));
        }
    };
    let mut pem = read(certificate)?;
    pem.push(b'\n');
    pem.extend(read(key)?);
    Ok(Some(ClientCertificate {
        path: certificate.clone(),
        pem,
    }))
}

fn read(path: &Path) -> Result<Vec<u8>, ImageError> {
    fs::read(path).map_err(|error| ImageError::io("read", path, error))
}

fn config_error(path: &Path, why: &str) -> ImageError {
    ImageError::InvalidConfig {
        path: path.to_owned(),
        why: why.to_owned(),
    }
}
