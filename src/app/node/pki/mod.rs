//! Renews the certificates of a node, its API and the cluster's authority while the node runs: before they expire, and
//! when names or the authority change.
//!
//! The authority's files are shared as a Secret. This module produces the API's TLS configuration, the mesh's
//! certificates and the report for `coracle certs`. [`coracle_mesh::identity`] creates and signs the certificates.

mod api_certificate;
mod authority;
pub(crate) mod kubeconfig;
mod lost_keys;
mod renewal;
mod report;
mod shared_keys;
pub(crate) mod time_reset;
mod token_keys;

pub use api_certificate::ApiCertificate;
pub use authority::{AUTHORITY, RotationError, finish_rotation, follow, rotate};
pub use lost_keys::{open_authority, serve_keys};
pub use renewal::{on_authority_change, renew_in_time, serve};
pub use report::{CertificatesApi, serve_own_certificate};
pub use token_keys::{KEYS as TOKEN_KEYS, follow_token_keys, rotate_compromised_keys};
