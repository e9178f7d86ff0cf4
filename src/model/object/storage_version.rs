//! The `storageVersionHash` in API discovery, by which clients recognize the version in which a kind is stored.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};

/// The hash of a kind that is stored in this version, as upstream computes it.
pub fn hash(group: &str, version: &str, kind: &str) -> String {
    let identity = format!("{group}/{version}/{kind}");
    let digest: [u8; 32] = Sha256::digest(identity).into();
    STANDARD.encode(&digest[..8])
}

#[cfg(test)]
mod tests {
    #[test]
    fn hashes_are_those_of_upstream() {
        // From the discovery of a Kubernetes cluster.
        assert_eq!(super::hash("", "v1", "ConfigMap"), "qFsyl6wFWjQ=");
    }
}
