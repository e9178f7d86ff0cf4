//! Creates the HTTP client for one endpoint with its TLS settings.

use crate::sources::{Endpoint, Tls};
use coracle_client::outside::{Client, Options, Trust};
use coracle_client::verified_tls;
use coracle_oci::ImageError;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub fn client(endpoint: &Endpoint, stall: Duration) -> Result<Client, ImageError> {
    let tls = endpoint.tls.clone().unwrap_or_default();
    let trust = match &tls.ca_file {
        _ if tls.insecure_skip_verify => Trust::Any,
        Some(path) => Trust::System(read_certificates(path)?),
        None => Trust::System(Vec::new()),
    };

    let options = Options {
        certificate: read_client_certificate(&tls)?.map(Arc::new),
        ..Options::new(trust, stall)
    };
    options.client().map_err(|error| ImageError::Unreachable {
        registry: endpoint.host.clone(),
        why: error.to_string(),
    })
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, ImageError> {
    verified_tls::certificates(&read(path)?).map_err(|why| config_error(path, &why))
}

fn read_client_certificate(tls: &Tls) -> Result<Option<CertifiedKey>, ImageError> {
    let (path, key_path) = match (&tls.cert_file, &tls.key_file) {
        (None, None) => return Ok(None),
        (Some(certificate), Some(key)) => (certificate, key),
        (Some(one), None) | (None, Some(one)) => {
            return Err(config_error(
                one,
                "cert_file and key_file must be set together",
            ));
        }
    };

    let chain = read_certificates(path)?;
    let key = PrivateKeyDer::from_pem_slice(&read(key_path)?)
        .map_err(|error| config_error(path, &format!("its key: {error}")))?;
    CertifiedKey::from_der(chain, key, &coracle_tls::provider())
        .map(Some)
        .map_err(|error| config_error(path, &error.to_string()))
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
