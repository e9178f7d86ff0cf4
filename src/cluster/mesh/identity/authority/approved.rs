//! Signs approved certificate requests, for others than nodes and servers.

use super::root::{end_at, issue, set_validity, sign_error};
use super::subject::replace_subject;
use super::{Authority, FRONT_PROXY, NODE_VALIDITY_SECONDS};
use crate::identity::peer::PeerId;
use crate::identity::time_floor::UnixSeconds;
use crate::identity::{AlternativeName, CertificateRequest, IdentityError, ServerNames};
use rcgen::{
    CertificateParams, ExtendedKeyUsagePurpose, KeyUsagePurpose, SanType, SubjectPublicKeyInfo,
};

/// The approved usages of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApprovedUsage {
    /// `true`: a server certificate for the requested names. `false`: a client certificate, with the subject as its
    /// only name.
    pub is_server: bool,
    /// `key encipherment` beside `digital signature`, for RSA keys of old clients.
    pub key_encipherment: bool,
    /// Requested validity, limited to that of a node's certificate.
    pub seconds: Option<u64>,
}

impl Authority {
    /// Signs an approved request and returns the certificate as PEM. `now` is the best known time.
    pub fn sign_approved(
        &self,
        request: &CertificateRequest,
        grant: ApprovedUsage,
        now: UnixSeconds,
    ) -> Result<String, IdentityError> {
        let name = &request.holder.common_name;
        let failed = |cause: rcgen::Error| sign_error(name, &cause);
        let refused = |cause: &str| IdentityError::Sign {
            name: name.clone(),
            cause: cause.to_owned(),
        };
        if name == FRONT_PROXY {
            return Err(refused(
                "it could act as any user towards extension API servers",
            ));
        }
        let mut params = CertificateParams::default();
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        if grant.key_encipherment {
            params.key_usages.push(KeyUsagePurpose::KeyEncipherment);
        }
        if grant.is_server {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
            // Clients of the API trust this authority, so no one else may get a certificate for the API's names.
            if let Some(own) = self.server_names()
                && request.names.iter().any(|name| is_one_of(name, &own))
            {
                return Err(refused("it contains a name of the API server"));
            }
            for name in &request.names {
                params.subject_alt_names.push(match name {
                    // Names of node IDs identify members of the mesh and appear only in nodes' own certificates.
                    AlternativeName::Dns(dns) if PeerId::from_dns_name(dns).is_some() => {
                        return Err(refused("it contains the name of a node ID"));
                    }
                    AlternativeName::Dns(dns) => {
                        SanType::DnsName(dns.as_str().try_into().map_err(failed)?)
                    }
                    AlternativeName::Address(address) => SanType::IpAddress(*address),
                    AlternativeName::Email | AlternativeName::Other => {
                        return Err(refused(
                            "a server certificate may only contain DNS names and IP addresses",
                        ));
                    }
                });
            }
        } else {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        }
        set_validity(&mut params);
        let seconds = grant.seconds.unwrap_or(NODE_VALIDITY_SECONDS);
        end_at(
            &mut params,
            now.saturating_add(seconds.min(NODE_VALIDITY_SECONDS)),
        );
        let key = SubjectPublicKeyInfo::from_der(&request.key).map_err(failed)?;
        let signing = self.signing();
        let certificate = issue(params, &key, &signing.issuer).map_err(failed)?;
        let pem = replace_subject(certificate.der(), &request.holder, &signing.key)
            .map_err(|cause| refused(&cause))?;
        Ok(format!("{pem}{}", signing.cross_signed_pem))
    }
}

/// Whether a certificate for `name` would be valid for one of the `own` names.
fn is_one_of(name: &AlternativeName, own: &ServerNames) -> bool {
    match name {
        AlternativeName::Dns(name) => own.dns.iter().any(|own| covers(name, own)),
        AlternativeName::Address(address) => own.addresses.contains(address),
        AlternativeName::Email | AlternativeName::Other => false,
    }
}

/// Matches a wildcard: `*` stands for one label.
fn covers(name: &str, own: &str) -> bool {
    let below = name.strip_prefix("*.").zip(own.split_once('.'));
    name.eq_ignore_ascii_case(own)
        || below.is_some_and(|(rest, (_, parent))| rest.eq_ignore_ascii_case(parent))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::authority::root::distinguished_name;
    use crate::identity::{CertificateSubject, read_facts, read_subject};
    use coracle_tls::certificate::certificates;
    use rcgen::KeyPair;

    const GRANT: ApprovedUsage = ApprovedUsage {
        is_server: false,
        key_encipherment: true,
        seconds: Some(600),
    };

    fn request(names: &[String], subject: (&str, &str), key: &KeyPair) -> CertificateRequest {
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name = distinguished_name(&CertificateSubject {
            common_name: subject.0.into(),
            organisations: vec![subject.1.into()],
        })
        .unwrap();
        let pem = params.serialize_request(key).unwrap().pem().unwrap();
        CertificateRequest::read(pem.as_bytes()).unwrap()
    }

    #[test]
    fn a_client_is_whom_its_request_names_and_never_a_member_of_the_mesh() {
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::open(&directory.path().join("pki")).unwrap();
        let now = 1_800_000_000;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let own_name =
            PeerId::of_key(&rcgen::PublicKeyData::subject_public_key_info(&key)).dns_name();
        let certificate_request = request(&[own_name], ("system:node:n", "system:nodes"), &key);
        let signed = authority
            .sign_approved(&certificate_request, GRANT, now)
            .unwrap();
        assert!(authority.has_signed(&signed));
        let certificate = &certificates(&signed).unwrap()[0];
        assert_eq!(
            read_subject(certificate),
            Some(certificate_request.holder.clone())
        );
        assert!(read_facts(certificate).is_err());
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).unwrap();
        assert_eq!(parsed.validity().not_after.timestamp(), now as i64 + 600);

        let mut in_many_groups = certificate_request.clone();
        in_many_groups.holder = CertificateSubject {
            common_name: "jo".into(),
            organisations: (0..20).map(|n| format!("group {n}")).collect(),
        };
        let signed = authority
            .sign_approved(&in_many_groups, GRANT, now)
            .unwrap();
        assert!(authority.has_signed(&signed));
        let certificate = &certificates(&signed).unwrap()[0];
        assert_eq!(read_subject(certificate), Some(in_many_groups.holder));
        let front_proxy = request(&[], (FRONT_PROXY, "system:masters"), &key);
        assert!(authority.sign_approved(&front_proxy, GRANT, now).is_err());

        let serving = ApprovedUsage {
            is_server: true,
            ..GRANT
        };
        assert!(
            authority
                .sign_approved(&certificate_request, serving, now)
                .is_err()
        );
        let asked = request(&["web.example".into()], ("web", "crew"), &key);
        let signed = authority.sign_approved(&asked, serving, now).unwrap();
        let certificate = &certificates(&signed).unwrap()[0];
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).unwrap();
        let names = parsed.subject_alternative_name().unwrap().unwrap();
        assert_eq!(names.value.general_names.len(), 1);

        let own = ServerNames {
            dns: vec!["kubernetes.default.svc".into()],
            addresses: vec!["192.0.2.1".parse().unwrap()],
        };
        authority.server(&own).unwrap();
        for (name, is_signed) in [
            ("Kubernetes.default.svc", false),
            ("*.default.svc", false),
            ("192.0.2.1", false),
            ("web.default.svc", true),
            ("192.0.2.2", true),
        ] {
            let asked = request(&[name.into()], ("web", "crew"), &key);
            let signed = authority.sign_approved(&asked, serving, now);
            assert_eq!(signed.is_ok(), is_signed, "{name}");
        }
    }
}
