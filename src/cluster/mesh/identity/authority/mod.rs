//! The cluster's certificate authority and the certificates it signs.
//!
//! Boards without a clock may start in 1970, so certificates are valid from then until 2199:
//! a wrong clock must never lock anyone out. Nodes' certificates expire after a year of the
//! signer's time, and are checked against the time floor instead of a clock.

mod api_tls;
mod approved;
mod root;
mod rotation;
mod subject;

pub use approved::ApprovedUsage;
pub use rotation::AUTHORITY_FILES;

use super::certificate::{
    CertificateSubject, NODE_PREFIX, NODES, SERVERS, WITNESS, has_authority_key_id, is_signed_by,
    members,
};
use super::files::{Credential, make_private_directory, read, read_text, write, write_private};
use super::signed_message::signed_text;
use super::{IdentityError, ServerNames};
use crate::identity::peer::PeerId;
use crate::identity::time_floor::UnixSeconds;
use coracle_tls::certificate::{certificates, fingerprint};
use parking_lot::RwLock;
use rcgen::{
    CertificateParams, CertificateSigningRequestParams, ExtendedKeyUsagePurpose, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, SigningKey,
};
use root::{distinguished_name, end_at, issue, make_root, set_validity, sign_error};
use rustls::pki_types::CertificateSigningRequestDer;
use sha2::{Digest, Sha256};
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

/// The cluster's authority, in a directory readable by root only.
///
/// It can be rotated ([`Authority::successor`], [`Authority::install`]). All clones then sign with the new authority
/// and trust the same set.
pub struct Authority {
    directory: PathBuf,
    signing: RwLock<Arc<Signing>>,
    changes: watch::Sender<()>,
}

/// The signing key and the trusted certificates, all PEM.
struct Signing {
    certificate_pem: String,
    /// The issuer's key, which rcgen does not give back.
    key: KeyPair,
    issuer: Issuer<'static, KeyPair>,
    /// Earlier authorities that are still trusted.
    previous_pem: String,
    /// This authority's certificate cross-signed by the previous one, presented along with the certificates it signs.
    cross_signed_pem: String,
}

/// Validity of a node's certificate: 365 days. Nodes renew it well before.
pub const NODE_VALIDITY_SECONDS: u64 = 365 * 24 * 3600;

/// The subject of a node's certificate, decided by the code that admits the node, not by its request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSubject {
    /// The node's name.
    pub name: String,
    /// Whether it may hold the cluster's keys and state.
    pub server: bool,
}

/// The holder of a certificate with this common name may act as any user towards extension API servers. Only the cluster's
/// servers get one.
pub const FRONT_PROXY: &str = "system:auth-proxy";

const AUTHORITY: &str = "ca";
/// Trusted authorities besides the signing one.
const PREVIOUS: &str = "ca.others.crt";
/// The signing authority's certificate, cross-signed by the previous one.
const CROSS_SIGNED: &str = "ca.crossed.crt";
const SERVER: &str = "server";
const SERVER_NAMES: &str = "server.names.json";
const FRONT_PROXY_FILE: &str = "front-proxy";

impl Authority {
    /// Opens the authority in `directory`, or creates it.
    pub fn open(directory: &Path) -> Result<Authority, IdentityError> {
        make_private_directory(directory)?;
        rotation::finish_installation(directory)?;
        if read(directory, AUTHORITY)?.is_none() {
            write(directory, AUTHORITY, &make_root()?)?;
        }
        Authority::open_existing(directory)
    }

    /// For a member of a cluster, which must never get another authority.
    pub fn open_existing(directory: &Path) -> Result<Authority, IdentityError> {
        rotation::finish_installation(directory)?;
        Ok(Authority {
            directory: directory.to_owned(),
            signing: RwLock::new(Arc::new(Signing::read(directory)?)),
            changes: watch::Sender::new(()),
        })
    }

    /// The certificate and key of a new authority, for [`Authority::create`].
    pub fn generate() -> Result<Credential, IdentityError> {
        make_root()
    }

    /// Puts an authority into a directory, unless it has one.
    pub fn create(directory: &Path, credential: &Credential) -> Result<(), IdentityError> {
        Signing::of(credential.clone(), String::new(), String::new())
            .map_err(IdentityError::Unusable)?;
        make_private_directory(directory)?;
        if read(directory, AUTHORITY)?.is_none() {
            write(directory, AUTHORITY, credential)?;
        }
        Ok(())
    }

    fn signing(&self) -> Arc<Signing> {
        self.signing.read().clone()
    }

    /// Notifies when the signing authority or the trusted ones change.
    pub fn changes(&self) -> watch::Receiver<()> {
        let mut changes = self.changes.subscribe();
        changes.mark_unchanged();
        changes
    }

    /// The signing authority's certificate.
    pub fn certificate_pem(&self) -> String {
        self.signing().certificate_pem.clone()
    }

    /// All trusted authorities (PEM): the signing one, then earlier ones.
    pub fn trusted_pem(&self) -> String {
        let signing = self.signing();
        format!("{}{}", signing.certificate_pem, signing.previous_pem)
    }

    /// Whether the first certificate of a PEM text is signed by the current authority.
    pub fn has_signed(&self, certificate_pem: &str) -> bool {
        is_signed_by(certificate_pem, &self.signing().certificate_pem)
    }

    /// Signs a message that is no certificate; [`is_signed_message`](super::is_signed_message) verifies it.
    pub fn sign_message(&self, purpose: &str, message: &str) -> Result<Vec<u8>, IdentityError> {
        let signature = self.signing().key.sign(&signed_text(purpose, message));
        signature.map_err(|cause| IdentityError::Sign {
            name: purpose.to_owned(),
            cause: cause.to_string(),
        })
    }

    /// SHA-256 of the authority's public key, which join tokens pin.
    pub fn fingerprint(&self) -> Result<[u8; 32], IdentityError> {
        certificates(&self.certificate_pem())
            .ok()
            .and_then(|all| all.first().and_then(fingerprint))
            .ok_or_else(|| IdentityError::Broken {
                path: self.directory.join(AUTHORITY),
                cause: "its key cannot be read".to_owned(),
            })
    }

    /// Signs a node's request (PKCS #10, DER) for `subject`. Only the request's key is used, after its proof of
    /// possession.
    ///
    /// `now` is the best known time: the time floor where clocks are unreliable.
    pub fn sign_request(
        &self,
        request: &[u8],
        subject: &NodeSubject,
        now: UnixSeconds,
    ) -> Result<String, IdentityError> {
        self.sign_node(request, subject, None, now)
    }

    /// Like [`Authority::sign_request`], for a witness.
    pub fn sign_witness(
        &self,
        request: &[u8],
        name: &str,
        now: UnixSeconds,
    ) -> Result<String, IdentityError> {
        let subject = NodeSubject {
            name: name.to_owned(),
            server: true,
        };
        self.sign_node(request, &subject, Some(WITNESS), now)
    }

    /// `mark`: a further DNS name.
    fn sign_node(
        &self,
        request: &[u8],
        subject: &NodeSubject,
        mark: Option<&str>,
        now: UnixSeconds,
    ) -> Result<String, IdentityError> {
        let failed = |cause: rcgen::Error| sign_error(&subject.name, &cause);
        let request =
            CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(request))
                .map_err(failed)?;
        let id = PeerId::of_key(&request.public_key.subject_public_key_info());
        // Only the node ID: clients of the API check DNS names, and a node's name could be one that they connect to.
        let mut names = vec![id.dns_name()];
        names.extend(mark.map(str::to_owned));
        let mut params = CertificateParams::new(names).map_err(failed)?;
        let mut organisations = vec![NODES.to_owned()];
        if subject.server {
            organisations.push(SERVERS.to_owned());
        }
        params.distinguished_name = distinguished_name(&CertificateSubject {
            common_name: format!("{NODE_PREFIX}{}", subject.name),
            organisations,
        })?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ClientAuth,
            ExtendedKeyUsagePurpose::ServerAuth,
        ];
        set_validity(&mut params);
        end_at(&mut params, now.saturating_add(NODE_VALIDITY_SECONDS));
        let signing = self.signing();
        let certificate = issue(params, &request.public_key, &signing.issuer).map_err(failed)?;
        Ok(format!("{}{}", certificate.pem(), signing.cross_signed_pem))
    }

    /// The server's certificate and key, renewed when the names or the authority change.
    pub fn server(&self, names: &ServerNames) -> Result<Credential, IdentityError> {
        let names_path = self.directory.join(SERVER_NAMES);
        if self.server_names().as_ref() == Some(names)
            && let Some(credential) = read(&self.directory, SERVER)?
            && self.is_current(&credential)
        {
            return Ok(credential);
        }
        let mut texts = names.dns.clone();
        texts.extend(names.addresses.iter().map(IpAddr::to_string));
        let mut params =
            CertificateParams::new(texts).map_err(|cause| sign_error(SERVER, &cause))?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let holder = CertificateSubject {
            common_name: "kube-apiserver".into(),
            organisations: Vec::new(),
        };
        let credential = self.sign(params, &holder)?;
        write(&self.directory, SERVER, &credential)?;
        let text = serde_json::to_vec(names).unwrap_or_default();
        write_private(&names_path, &text)?;
        Ok(credential)
    }

    /// Whether a credential is whole, is signed by the current authority, has that authority's key identifier, and
    /// includes the current cross-signed certificate, if any.
    fn is_current(&self, credential: &Credential) -> bool {
        let crossed = &self.signing().cross_signed_pem;
        let key = KeyPair::from_pem(&credential.key_pem).ok();
        let key = key.map(|key| <[u8; 32]>::from(Sha256::digest(key.subject_public_key_info())));
        let certified = certificates(&credential.certificate_pem).ok();
        key.is_some()
            && key == certified.and_then(|all| fingerprint(all.first()?))
            && self.has_signed(&credential.certificate_pem)
            && has_authority_key_id(&credential.certificate_pem)
            && credential.certificate_pem.ends_with(crossed.as_str())
            && certificates(&credential.certificate_pem)
                .is_ok_and(|all| all.len() == 1 + usize::from(!crossed.is_empty()))
    }

    /// The names in the newest server certificate; `None` if there is none yet.
    pub fn server_names(&self) -> Option<ServerNames> {
        let text = fs::read(self.directory.join(SERVER_NAMES)).ok()?;
        serde_json::from_slice(&text).ok()
    }

    /// A client's credential, stored as `file_name`; created at the first call and when the authority changes. It is
    /// valid as long as `member`, on whose disk it is stored, belongs to the cluster.
    pub fn client(
        &self,
        file_name: &str,
        holder: &CertificateSubject,
        member: PeerId,
    ) -> Result<Credential, IdentityError> {
        if let Some(credential) = read(&self.directory, file_name)?
            && self.is_current(&credential)
            && certificates(&credential.certificate_pem).is_ok_and(|all| {
                all.first()
                    .is_some_and(|entry| members(entry).contains(&member))
            })
        {
            return Ok(credential);
        }
        let mut params = CertificateParams::new(vec![member.dns_name()])
            .map_err(|cause| sign_error(&holder.common_name, &cause))?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let credential = self.sign(params, holder)?;
        write(&self.directory, file_name, &credential)?;
        Ok(credential)
    }

    /// The credential with which a server forwards users' requests to extension API servers. It is stored on the disk of
    /// `member`, this server.
    pub fn front_proxy(&self, member: PeerId) -> Result<Credential, IdentityError> {
        let holder = CertificateSubject {
            common_name: FRONT_PROXY.to_owned(),
            organisations: Vec::new(),
        };
        self.client(FRONT_PROXY_FILE, &holder, member)
    }

    fn sign(
        &self,
        mut params: CertificateParams,
        holder: &CertificateSubject,
    ) -> Result<Credential, IdentityError> {
        let failed = |cause: rcgen::Error| sign_error(&holder.common_name, &cause);
        params.distinguished_name = distinguished_name(holder)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        set_validity(&mut params);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let signing = self.signing();
        let certificate = issue(params, &key, &signing.issuer).map_err(failed)?;
        Ok(Credential {
            certificate_pem: format!("{}{}", certificate.pem(), signing.cross_signed_pem),
            key_pem: key.serialize_pem(),
        })
    }
}

impl Signing {
    fn read(directory: &Path) -> Result<Signing, IdentityError> {
        let broken = |cause: String| IdentityError::Broken {
            path: directory.join(AUTHORITY),
            cause,
        };
        let credential = read(directory, AUTHORITY)?
            .ok_or_else(|| broken("the key or the certificate is missing".to_owned()))?;
        let text = |name| Ok(read_text(&directory.join(name))?.unwrap_or_default());
        Signing::of(credential, text(PREVIOUS)?, text(CROSS_SIGNED)?).map_err(broken)
    }

    /// Checks that the certificate matches the key.
    fn of(
        credential: Credential,
        others_pem: String,
        crossed_pem: String,
    ) -> Result<Signing, String> {
        let to_text = |cause: rcgen::Error| cause.to_string();
        let key = KeyPair::from_pem(&credential.key_pem).map_err(to_text)?;
        let own: [u8; 32] = Sha256::digest(key.subject_public_key_info()).into();
        let keys = |pem: &str| -> Result<Vec<[u8; 32]>, String> {
            let all = certificates(pem)?.into_iter();
            all.map(|certificate| fingerprint(&certificate).ok_or_else(|| "not X.509".to_owned()))
                .collect()
        };
        if keys(&credential.certificate_pem)? != [own] {
            return Err("the certificate does not match the key".to_owned());
        }
        keys(&others_pem)?;
        if keys(&crossed_pem)?.iter().any(|found| *found != own) {
            return Err("the cross-signed certificate does not match the key".to_owned());
        }
        let issuer = Issuer::from_ca_cert_pem(&credential.certificate_pem, key).map_err(to_text)?;
        Ok(Signing {
            key: KeyPair::from_pem(&credential.key_pem).map_err(to_text)?,
            certificate_pem: credential.certificate_pem,
            issuer,
            previous_pem: others_pem,
            cross_signed_pem: crossed_pem,
        })
    }
}

#[cfg(test)]
mod tests;
