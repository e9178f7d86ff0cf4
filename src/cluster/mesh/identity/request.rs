//! Reads certificate requests (PKCS #10): the subject, the names and the key. Reading one only proves that its sender
//! has the key.

use super::certificate::{CertificateSubject, parse_subject};
use rustls::pki_types::CertificateSigningRequestDer;
use rustls::pki_types::pem::{PemObject, SectionKind};
use std::net::IpAddr;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::FromDer;

/// A subject alternative name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlternativeName {
    Dns(String),
    Address(IpAddr),
    Email,
    /// A URI or a rarer type.
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateRequest {
    /// The common name is empty if the request has none.
    pub holder: CertificateSubject,
    pub names: Vec<AlternativeName>,
    /// SubjectPublicKeyInfo, DER.
    pub(super) key: Vec<u8>,
}

impl CertificateRequest {
    /// Reads the first block of a PEM text.
    pub fn read(pem: &[u8]) -> Result<CertificateRequest, String> {
        let der = match <(SectionKind, Vec<u8>)>::from_pem_slice(pem) {
            Ok((SectionKind::Csr, der)) => CertificateSigningRequestDer::from(der),
            _ => return Err("PEM block type must be CERTIFICATE REQUEST".to_owned()),
        };
        CertificateRequest::from_der(&der)
    }

    /// The start and end of a certificate's validity in Unix seconds, if it is for this request's key.
    pub fn validity_of(&self, certificate: &[u8]) -> Option<(i64, i64)> {
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let validity = certificate.validity();
        (certificate.public_key().raw == self.key).then(|| {
            (
                validity.not_before.timestamp(),
                validity.not_after.timestamp(),
            )
        })
    }

    pub fn from_der(der: &[u8]) -> Result<CertificateRequest, String> {
        let (rest, request) =
            X509CertificationRequest::from_der(der).map_err(|error| error.to_string())?;
        if !rest.is_empty() {
            return Err("unexpected data after the request".to_owned());
        }
        request.verify_signature().map_err(|_| {
            "its signature does not match its key, or the algorithm is not supported".to_owned()
        })?;
        let info = &request.certification_request_info;
        let extensions = request.requested_extensions().into_iter().flatten();
        let names = extensions.flat_map(|extension| match extension {
            ParsedExtension::SubjectAlternativeName(names) => {
                names.general_names.iter().map(alternative_name).collect()
            }
            _ => Vec::new(),
        });
        Ok(CertificateRequest {
            holder: parse_subject(&info.subject),
            names: names.collect(),
            key: info.subject_pki.raw.to_vec(),
        })
    }
}

fn alternative_name(name: &GeneralName<'_>) -> AlternativeName {
    match name {
        GeneralName::DNSName(name) => AlternativeName::Dns((*name).to_owned()),
        GeneralName::RFC822Name(_) => AlternativeName::Email,
        GeneralName::IPAddress(bytes) => {
            match (<[u8; 4]>::try_from(*bytes), <[u8; 16]>::try_from(*bytes)) {
                (Ok(v4), _) => AlternativeName::Address(v4.into()),
                (_, Ok(v6)) => AlternativeName::Address(v6.into()),
                _ => AlternativeName::Other,
            }
        }
        _ => AlternativeName::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair};

    #[test]
    fn a_request_says_who_asks() {
        let mut params =
            CertificateParams::new(vec!["web.example".to_owned(), "192.0.2.1".to_owned()]).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, "jo");
        params
            .distinguished_name
            .push(DnType::OrganizationName, "crew");
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let pem = params.serialize_request(&key).unwrap().pem().unwrap();
        let read = CertificateRequest::read(pem.as_bytes()).unwrap();
        assert_eq!(read.holder.common_name, "jo");
        assert_eq!(read.holder.organisations, ["crew"]);
        let address = AlternativeName::Address("192.0.2.1".parse().unwrap());
        assert_eq!(
            read.names,
            [AlternativeName::Dns("web.example".into()), address]
        );
        for (text, why) in [
            (String::new(), "PEM block type"),
            (key.serialize_pem(), "PEM block type"),
            (pem.replacen("MII", "AII", 1), ""),
        ] {
            let error = CertificateRequest::read(text.as_bytes()).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
