//! A node's identity on disk: its permanent key, its certificate for a year, and the authorities it trusts.

use super::IdentityError;
use super::authority::NODE_VALIDITY_SECONDS;
use super::certificate::{CertificateFacts, read_facts};
use super::files::{Credential, make_private_directory, read_text, write_private};
use crate::identity::peer::PeerId;
use crate::identity::time_floor::UnixSeconds;
use coracle_tls::certificate::{certificates, fingerprint};
use rcgen::{CertificateParams, KeyPair, PublicKeyData};
use rustls::pki_types::CertificateDer;
use std::path::{Path, PathBuf};

const KEY: &str = "node.key";
const CERTIFICATE: &str = "node.crt";
const TRUSTED: &str = "trusted.crt";

/// A certificate is renewed in the last third of its validity: that leaves four months to reach a server.
const RENEW_WITHIN_SECONDS: u64 = NODE_VALIDITY_SECONDS / 3;

/// A node's identity files, in a directory readable by root only.
#[derive(Debug, Clone)]
pub struct NodeIdentity {
    directory: PathBuf,
    key_pem: String,
    id: PeerId,
}

impl NodeIdentity {
    /// Opens the identity in `directory`. The key is created at the first call and never replaced.
    pub fn open(directory: &Path) -> Result<NodeIdentity, IdentityError> {
        make_private_directory(directory)?;
        let path = directory.join(KEY);
        let broken = |cause: rcgen::Error| IdentityError::Broken {
            path: directory.join(KEY),
            cause: cause.to_string(),
        };
        let (key_pem, pair) = if let Some(pem) = read_text(&path)? {
            let pair = KeyPair::from_pem(&pem).map_err(broken)?;
            (pem, pair)
        } else {
            let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(broken)?;
            let pem = pair.serialize_pem();
            write_private(&path, pem.as_bytes())?;
            (pem, pair)
        };
        Ok(NodeIdentity {
            directory: directory.to_owned(),
            key_pem,
            id: PeerId::of_key(&pair.subject_public_key_info()),
        })
    }

    /// Checks that `directory` has a key, a certificate for it, and trusted authorities. Creates nothing.
    pub fn check(directory: &Path) -> Result<(), IdentityError> {
        let broken = |name: &str, cause: String| IdentityError::Broken {
            path: directory.join(name),
            cause,
        };
        let text = |name| {
            read_text(&directory.join(name))?
                .ok_or_else(|| broken(name, "it is missing".to_owned()))
        };
        let key = KeyPair::from_pem(&text(KEY)?).map_err(|cause| broken(KEY, cause.to_string()))?;
        let facts = read_facts_pem(&text(CERTIFICATE)?)
            .map_err(|cause| broken(CERTIFICATE, cause.to_string()))?;
        if facts.peer.id != PeerId::of_key(&key.subject_public_key_info()) {
            return Err(broken(CERTIFICATE, format!("it is not for {KEY}")));
        }
        match certificates(&text(TRUSTED)?) {
            Ok(all) if !all.is_empty() && all.iter().all(|one| fingerprint(one).is_some()) => {
                Ok(())
            }
            _ => Err(broken(TRUSTED, "it has no certificate".to_owned())),
        }
    }

    /// This node's ID.
    pub fn id(&self) -> PeerId {
        self.id
    }

    /// A certificate request (PKCS #10, DER). It proves possession of the key; the signer decides on the names.
    pub fn request(&self) -> Result<Vec<u8>, IdentityError> {
        let failed = |cause: rcgen::Error| IdentityError::Sign {
            name: self.id.to_string(),
            cause: cause.to_string(),
        };
        let pair = KeyPair::from_pem(&self.key_pem).map_err(failed)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        let request = params.serialize_request(&pair).map_err(failed)?;
        Ok(request.der().to_vec())
    }

    /// Checks and stores a certificate and the trusted authorities. The certificate must be for this node's key.
    pub fn install(&self, certificate_pem: &str, trusted_pem: &str) -> Result<(), IdentityError> {
        if read_facts_pem(certificate_pem)?.peer.id != self.id {
            return Err(IdentityError::Unusable(
                "it is for a different key".to_owned(),
            ));
        }
        let trusted = certificates(trusted_pem).map_err(IdentityError::Unusable)?;
        if trusted.is_empty()
            || trusted
                .iter()
                .any(|certificate| fingerprint(certificate).is_none())
        {
            return Err(IdentityError::Unusable(
                "no trusted authority came with it".to_owned(),
            ));
        }
        write_private(&self.directory.join(TRUSTED), trusted_pem.as_bytes())?;
        write_private(
            &self.directory.join(CERTIFICATE),
            certificate_pem.as_bytes(),
        )
    }

    /// The certificate and key, and the trusted authorities (PEM); `None` before the first installation.
    pub fn credential(&self) -> Result<Option<(Credential, String)>, IdentityError> {
        let certificate = read_text(&self.directory.join(CERTIFICATE))?;
        let trusted = read_text(&self.directory.join(TRUSTED))?;
        Ok(certificate
            .zip(trusted)
            .map(|(certificate_pem, trusted_pem)| {
                let credential = Credential {
                    certificate_pem,
                    key_pem: self.key_pem.clone(),
                };
                (credential, trusted_pem)
            }))
    }
}

/// Reads the first certificate of a PEM text.
pub fn read_facts_pem(certificate_pem: &str) -> Result<CertificateFacts, IdentityError> {
    let all = certificates(certificate_pem).map_err(IdentityError::Unusable)?;
    let first: &CertificateDer<'_> = all
        .first()
        .ok_or_else(|| IdentityError::Unusable("no certificate found".to_owned()))?;
    read_facts(first)
}

/// Whether a node's certificate is due for renewal. An unreadable one is.
pub fn is_renewal_due(certificate_pem: &str, now: UnixSeconds) -> bool {
    read_facts_pem(certificate_pem).map_or(true, |facts| {
        facts.not_after <= now.saturating_add(RENEW_WITHIN_SECONDS)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::time_floor::EPOCH_SECONDS;
    use crate::identity::{Authority, NodeSubject};

    #[test]
    fn the_key_stays_when_the_certificate_is_renewed() {
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::open(&directory.path().join("pki")).unwrap();
        let node = NodeIdentity::open(&directory.path().join("node")).unwrap();
        assert!(node.credential().unwrap().is_none());
        let subject = NodeSubject {
            name: "one".into(),
            server: true,
        };
        let sign = |now| {
            authority
                .sign_request(&node.request().unwrap(), &subject, now)
                .unwrap()
        };
        let first = sign(EPOCH_SECONDS);
        node.install(&first, &authority.trusted_pem()).unwrap();
        let again = NodeIdentity::open(&directory.path().join("node")).unwrap();
        assert_eq!(again.id(), node.id());
        let (credential, _) = again.credential().unwrap().unwrap();
        assert_eq!(credential.certificate_pem, first);
        let facts = read_facts_pem(&first).unwrap();
        assert_eq!(facts.peer.id, node.id());
        assert_eq!(facts.peer.name, "one");
        assert!(facts.peer.server);
        assert!(!is_renewal_due(&first, EPOCH_SECONDS));
        let late = EPOCH_SECONDS + NODE_VALIDITY_SECONDS - RENEW_WITHIN_SECONDS;
        assert!(is_renewal_due(&first, late));
        assert!(!is_renewal_due(&sign(late), late));
        assert!(is_renewal_due("nonsense", 0));

        let other = NodeIdentity::open(&directory.path().join("other")).unwrap();
        let trusted = authority.trusted_pem();
        assert!(other.install(&first, &trusted).is_err());
        assert!(node.install(&first, "").is_err());
        assert!(node.install("", &trusted).is_err());
    }
}
