//! The TLS configuration of the API server.

use super::{Authority, SERVER};
use crate::identity::IdentityError;
use crate::identity::certificate::certificates;
use crate::identity::files::Credential;
use crate::time_floor::TimeFloor;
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
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut roots = rustls::RootCertStore::empty();
        for certificate in certificates(&self.trusted_pem()).map_err(broken)? {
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
            Arc::new(FloorTimeProvider(time.clone())),
        )
        .with_safe_default_protocol_versions()
        .map_err(|error| broken(error.to_string()))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(
            certificates(&credential.certificate_pem).map_err(broken)?,
            key,
        )
        .map_err(|error| broken(error.to_string()))?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(config)
    }
}

/// 2049-12-30. A floor after the end of all certificates must not lock out the administrator who corrects it.
const LAST_VALID_SECONDS: u64 = 2_524_435_200;

/// A clock for rustls that returns the time floor.
#[derive(Debug)]
struct FloorTimeProvider(TimeFloor);

impl TimeProvider for FloorTimeProvider {
    fn current_time(&self) -> Option<UnixTime> {
        let now = Duration::from_secs(self.0.now().min(LAST_VALID_SECONDS));
        Some(UnixTime::since_unix_epoch(now))
    }
}
