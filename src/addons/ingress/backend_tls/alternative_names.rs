//! Verifies a backend's certificate by the `subjectAltNames` of its BackendTLSPolicy, such as a SPIFFE identity.

use coracle_ingress_rules::gateway::objects::SubjectAltName;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

#[derive(Debug)]
pub struct AlternativeNames {
    names: Vec<SubjectAltName>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl AlternativeNames {
    /// Without `authorities`, those of the node's system count.
    pub fn new(
        names: &[SubjectAltName],
        authorities: &[CertificateDer<'static>],
    ) -> AlternativeNames {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match authorities {
            [] => rustls_native_certs::load_native_certs().certs,
            own => own.to_vec(),
        });
        AlternativeNames {
            names: names.to_vec(),
            roots,
            algorithms: coracle_tls::provider().signature_verification_algorithms,
        }
    }
}

impl ServerCertVerifier for AlternativeNames {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        )?;

        let leaf = webpki::EndEntityCert::try_from(end_entity)
            .map_err(|_| CertificateError::BadEncoding)?;
        let has_host = |host: &str| {
            leaf.valid_dns_names().any(|own| own == host)
                || ServerName::try_from(host)
                    .is_ok_and(|name| verify_server_name(&parsed, &name).is_ok())
        };
        let has_uri = |uri: &str| leaf.valid_uri_names().any(|own| own == uri);
        let is_present = |name: &SubjectAltName| {
            name.hostname.as_deref().is_some_and(has_host)
                || name.uri.as_deref().is_some_and(has_uri)
        };
        if self.names.iter().any(is_present) {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::NotValidForName.into())
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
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
}
