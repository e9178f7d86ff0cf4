//! Verifies a server's certificate: it must be signed by a trusted certificate, or be trusted itself.
//!
//! Registries at home and webhooks often have a self-signed certificate, which openssl marks as a CA. webpki rejects a CA
//! certificate as a server's own; Go, and so containerd and Kubernetes, accepts it if it is trusted or signed by
//! a trusted one.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use std::sync::Arc;
use std::time::Duration;
use x509_parser::certificate::X509Certificate;
use x509_parser::time::ASN1Time;

#[derive(Debug)]
pub struct TrustedCertificates {
    pub certificates: Vec<CertificateDer<'static>>,
    /// Requires a signature by one of `certificates`, or by other authorities.
    pub signed: Arc<dyn ServerCertVerifier>,
    /// Whether these other authorities are the system's.
    pub trusts_system: bool,
}

/// Checks the validity period and purpose of a certificate that is explicitly trusted.
fn check_trusted_certificate(
    certificate: &CertificateDer<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate)
        .map_err(|_| CertificateError::BadEncoding)?;
    let validity = parsed.validity();
    let unix = |time: ASN1Time| {
        let seconds = u64::try_from(time.timestamp()).unwrap_or_default();
        UnixTime::since_unix_epoch(Duration::from_secs(seconds))
    };
    let (not_before, not_after) = (unix(validity.not_before), unix(validity.not_after));
    if now < not_before {
        return Err(CertificateError::NotValidYetContext {
            time: now,
            not_before,
        });
    }
    if now > not_after {
        return Err(CertificateError::ExpiredContext {
            time: now,
            not_after,
        });
    }
    match parsed.extended_key_usage() {
        Ok(Some(usage)) if !usage.value.server_auth && !usage.value.any => {
            Err(CertificateError::InvalidPurpose)
        }
        Ok(_) => Ok(()),
        Err(_) => Err(CertificateError::BadEncoding),
    }
}

impl TrustedCertificates {
    /// Whether the certificate is marked as a CA, and is trusted or signed by a trusted one.
    fn is_trusted_authority(&self, certificate: &CertificateDer<'_>) -> bool {
        let Some(own) = parse(certificate).filter(|own| own.is_ca()) else {
            return false;
        };
        let system = if self.trusts_system {
            rustls_native_certs::load_native_certs().certs
        } else {
            Vec::new()
        };
        let has_signed = |issuer: X509Certificate<'_>| {
            issuer.subject() == own.issuer()
                && issuer.is_ca()
                // They would have to be checked.
                && matches!(issuer.name_constraints(), Ok(None))
                && own.verify_signature(Some(issuer.public_key())).is_ok()
        };
        let mut trusted = self.certificates.iter().chain(&system);
        trusted.any(|trusted| trusted == certificate || parse(trusted).is_some_and(has_signed))
    }
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    x509_parser::parse_x509_certificate(certificate)
        .ok()
        .map(|(_, parsed)| parsed)
}

/// rustls shows an unknown algorithm as a list of bytes, and prints other causes with `Debug`.
#[derive(thiserror::Error)]
#[error(
    "it is signed with an algorithm that Coracle cannot verify, such as ECDSA with P-521; use P-256, P-384 or RSA"
)]
struct UnsupportedAlgorithm;

impl std::fmt::Debug for UnsupportedAlgorithm {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{self}")
    }
}

fn in_plain_words(error: Error) -> Error {
    match error {
        Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => Error::InvalidCertificate(CertificateError::Other(rustls::OtherError(Arc::new(
            UnsupportedAlgorithm,
        )))),
        other => other,
    }
}

impl ServerCertVerifier for TrustedCertificates {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.certificates.contains(end_entity) && !self.is_trusted_authority(end_entity) {
            let verified = self.signed.verify_server_cert(
                end_entity,
                intermediates,
                server_name,
                ocsp_response,
                now,
            );
            return verified.map_err(in_plain_words);
        }
        check_trusted_certificate(end_entity, now).map_err(Error::InvalidCertificate)?;
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signed.supported_verify_schemes()
    }
}
