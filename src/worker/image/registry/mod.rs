//! Requests to registries (OCI distribution-spec 1.1).
//!
//! Inputs: an image reference and the endpoints that may have it, from `sources`. Outputs: the image's documents and the
//! layers' blobs as streams.

pub mod blob;
mod challenge;
mod login;
mod range;
mod remote;
mod retry;
mod session;
mod tls;
mod tokens;

pub use remote::RemoteImage;
pub use tokens::TokenCache;
