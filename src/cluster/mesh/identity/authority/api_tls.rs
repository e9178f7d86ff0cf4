//! The TLS configuration of the API server.

use super::{Authority, SERVER};
use crate::identity::IdentityError;
use crate::identity::certificate::not_after;
use crate::identity::files::Credential;
use crate::identity::time_floor::TimeFloor;
use coracle_tls::certificate::certificates;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::time_provider::TimeProvider;
use std::sync::Arc;
use std::time::Duration;

impl Authority {
    /// TLS for the API. Clients may present a certificate of a trusted authority; without one they are anonymous.
    /// Expiry is checked against the time floor `time`, as in the mesh.
    pub fn server_config(
        &self,
        credential: &Credential,
        time: &TimeFloor,
    ) -> Result<rustls::ServerConfig, IdentityError> {
        let broken = |cause: String| IdentityError::Broken {
            path: self.directory.join(SERVER),
            cause,
        };
        let provider = coracle_tls::public_server_provider();
        let mut roots = rustls::RootCertStore::empty();
        let mut last_valid = u64::MAX;
        for certificate in certificates(&self.trusted_pem()).map_err(broken)? {
            let end = not_after(&certificate).and_then(|end| u64::try_from(end).ok());
            last_valid = last_valid.min(end.unwrap_or(u64::MAX));
            roots
                .add(certificate)
                .map_err(|error| broken(error.to_string()))?;
        }
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone())
                .allow_unauthenticated()
                .build()
                .map_err(|error| broken(error.to_string()))?;
        let key = PrivateKeyDer::from_pem_slice(credential.key_pem.as_bytes())
            .map_err(|error| broken(error.to_string()))?;
        let mut config = rustls::ServerConfig::builder_with_details(
            provider,
            Arc::new(FloorTimeProvider {
                floor: time.clone(),
                last_valid,
            }),
        )
        .with_safe_default_protocol_versions()
        .map_err(|error| broken(error.to_string()))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(
            certificates(&credential.certificate_pem).map_err(broken)?,
            key,
        )
        .map_err(|error| broken(error.to_string()))?;
        coracle_tls::set_cipher_order(&mut config);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(config)
    }
}

/// A clock for rustls that returns the time floor.
#[derive(Debug)]
struct FloorTimeProvider {
    floor: TimeFloor,
    /// The end of the authority. A floor beyond it must not lock out the administrator who corrects it.
    last_valid: u64,
}

impl TimeProvider for FloorTimeProvider {
    fn current_time(&self) -> Option<UnixTime> {
        let now = Duration::from_secs(self.floor.now().min(self.last_valid));
        Some(UnixTime::since_unix_epoch(now))
    }
}
