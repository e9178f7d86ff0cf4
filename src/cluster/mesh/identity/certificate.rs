//! Reads the fields of certificates. The caller must have verified the chain.

use super::IdentityError;
use crate::identity::peer::{Peer, PeerId};
use crate::identity::time_floor::UnixSeconds;
use coracle_tls::certificate::certificates;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use std::time::Duration;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// A certificate's subject: common name and organisations, which are user and groups in Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateSubject {
    pub common_name: String,
    pub organisations: Vec<String>,
}

/// Kubernetes' names for nodes, see <https://kubernetes.io/docs/reference/access-authn-authz/node/>
pub(super) const NODE_PREFIX: &str = "system:node:";
pub(super) const NODES: &str = "system:nodes";
pub(super) const SERVERS: &str = "coracle:servers";
/// A DNS name that marks a witness's certificate. It also has the servers' group, which lets it vote.
pub(super) const WITNESS: &str = "witness.coracle";

/// The fields of a member's certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFacts {
    pub peer: Peer,
    /// The last second of its validity.
    pub not_after: UnixSeconds,
}

/// The subject of a verified certificate; `None` if it cannot be read.
pub fn read_subject(certificate: &CertificateDer<'_>) -> Option<CertificateSubject> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    subject_of(&parsed)
}

fn subject_of(parsed: &X509Certificate<'_>) -> Option<CertificateSubject> {
    Some(parse_subject(parsed.subject())).filter(|holder| !holder.common_name.is_empty())
}

/// Reads a subject; without a readable common name, that is empty.
pub(super) fn parse_subject(subject: &X509Name<'_>) -> CertificateSubject {
    let text = |one: &AttributeTypeAndValue<'_>| one.as_str().ok().map(str::to_owned);
    CertificateSubject {
        common_name: subject
            .iter_common_name()
            .next()
            .and_then(text)
            .unwrap_or_default(),
        organisations: subject.iter_organization().filter_map(text).collect(),
    }
}

/// The members a certificate depends on: the owner of its key, and those in its names. It becomes invalid when one of
/// them is removed.
pub fn members(certificate: &CertificateDer<'_>) -> Vec<PeerId> {
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else {
        return Vec::new();
    };
    let mut members = vec![PeerId::of_key(parsed.public_key().raw)];
    members.extend(dns_names(&parsed).filter_map(PeerId::from_dns_name));
    members
}

fn dns_names<'a>(parsed: &'a X509Certificate<'_>) -> impl Iterator<Item = &'a str> {
    let names = parsed.subject_alternative_name().ok().flatten();
    let names = names
        .into_iter()
        .flat_map(|names| &names.value.general_names);
    names.filter_map(|name| match name {
        GeneralName::DNSName(dns) => Some(*dns),
        _ => None,
    })
}

/// Reads a node's certificate and checks that the node ID in it matches its key.
pub fn read_facts(certificate: &CertificateDer<'_>) -> Result<CertificateFacts, IdentityError> {
    let unusable = |problem: &str| IdentityError::Unusable(problem.to_owned());
    let (_, parsed) =
        x509_parser::parse_x509_certificate(certificate).map_err(|_| unusable("not X.509"))?;
    let holder = subject_of(&parsed).ok_or_else(|| unusable("it has no subject"))?;
    let belongs = |group: &str| {
        holder
            .organisations
            .iter()
            .any(|organisation| organisation == group)
    };
    let name = holder
        .common_name
        .strip_prefix(NODE_PREFIX)
        .filter(|name| !name.is_empty() && belongs(NODES))
        .ok_or_else(|| unusable("not a node's certificate"))?;
    let id = PeerId::of_key(parsed.public_key().raw);
    let own_name = id.dns_name();
    if !dns_names(&parsed).any(|dns| dns == own_name) {
        return Err(unusable("the node ID in it does not match its key"));
    }
    let witness = dns_names(&parsed).any(|dns| dns == WITNESS);
    Ok(CertificateFacts {
        peer: Peer {
            id,
            name: name.to_owned(),
            server: belongs(SERVERS) && !witness,
            witness,
        },
        not_after: u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0),
    })
}

/// Whether the first certificate of a PEM text is signed by the first one of another, regardless of expiry.
pub fn is_signed_by(certificate_pem: &str, authority_pem: &str) -> bool {
    let first = |pem: &str| {
        certificates(pem)
            .ok()
            .and_then(|all| all.into_iter().next())
    };
    let (Some(certificate), Some(authority)) = (first(certificate_pem), first(authority_pem))
    else {
        return false;
    };
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(&certificate) else {
        return false;
    };
    let Ok((_, by)) = x509_parser::parse_x509_certificate(&authority) else {
        return false;
    };
    let signature = parsed.signature_value.data.as_ref();
    let signed = parsed.tbs_certificate.as_ref();
    // All keys here are P-256, rcgen's default.
    let key = UnparsedPublicKey::new(
        &ECDSA_P256_SHA256_ASN1,
        by.public_key().subject_public_key.data.as_ref(),
    );
    key.verify(signed, signature).is_ok()
}

/// Whether the first certificate of a PEM text is readable and has an authority key identifier. Strict verifiers
/// refuse a certificate without one, so it is renewed.
pub fn has_authority_key_id(certificate_pem: &str) -> bool {
    let Ok(certificate) = CertificateDer::from_pem_slice(certificate_pem.as_bytes()) else {
        return false;
    };
    x509_parser::parse_x509_certificate(&certificate).is_ok_and(|(_, parsed)| {
        let mut extensions = parsed.iter_extensions();
        extensions.any(|extension| extension.oid == OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER)
    })
}

/// The last second of a certificate's validity, in Unix seconds.
pub fn not_after(certificate: &CertificateDer<'_>) -> Option<i64> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(parsed.validity().not_after.timestamp())
}

/// Whether a client's certificate chain leads to one of the authorities in `trusted_pem`, regardless of expiry.
pub fn is_trusted(chain: &[CertificateDer<'_>], trusted_pem: &str) -> bool {
    let verified = || {
        let (certificate, intermediates) = chain.split_first()?;
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let start = u64::try_from(parsed.validity().not_before.timestamp()).unwrap_or(0);
        let start = UnixTime::since_unix_epoch(Duration::from_secs(start));
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(certificates(trusted_pem).ok()?);
        let provider = coracle_tls::provider();
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
        let verifier = verifier.build().ok()?;
        verifier
            .verify_client_cert(certificate, intermediates, start)
            .ok()
    };
    verified().is_some()
}

/// Whether a certificate may sign others. `None`: it cannot be read.
pub fn is_authority(certificate: &[u8]) -> Option<bool> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(parsed.is_ca())
}
