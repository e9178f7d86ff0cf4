//! The cluster's certificate authority, the certificates it signs, a node's own key and certificate, and how TLS
//! verifies them.
//!
//! Names in certificate requests are ignored: the signer decides on the subject. A node's key outlives its
//! certificates; a node that loses its key loses its identity. This module knows nothing of Kubernetes objects,
//! connections, or who may join.

mod authority;
mod certificate;
mod files;
mod key_files;
mod node;
pub(crate) mod peer;
mod request;
pub(crate) mod role;
mod signed_message;
pub mod signing;
pub mod time_floor;
pub(crate) mod tls;
pub mod token_keys;

pub use authority::{
    AUTHORITY_FILES, ApprovedUsage, Authority, FRONT_PROXY, NODE_VALIDITY_SECONDS, NodeSubject,
};
pub use certificate::{
    CertificateFacts, CertificateSubject, has_authority_key_id, is_authority, is_signed_by,
    is_trusted, members, not_after, read_facts, read_subject,
};
pub use files::{Credential, write_private};
pub use key_files::{KeyFiles, collect_keys, install_keys};
pub use node::{NodeIdentity, is_renewal_due, read_facts_pem};
pub use request::{AlternativeName, CertificateRequest};
pub use signed_message::is_signed_message;

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{path}: {cause}", path = path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error("{path}: not a usable certificate or key ({cause})", path = path.display())]
    Broken { path: PathBuf, cause: String },
    #[error("cannot make a certificate for {name}: {cause}")]
    Sign { name: String, cause: String },
    #[error("unusable certificate: {0}")]
    Unusable(String),
}

/// The DNS names and addresses of a server.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ServerNames {
    pub dns: Vec<String>,
    pub addresses: Vec<IpAddr>,
}

/// The directory of the cluster's authority and keys.
pub fn pki_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("pki")
}
