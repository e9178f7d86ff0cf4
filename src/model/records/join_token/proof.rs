//! Proves knowledge of a token's secret for one connection and one request, without sending the secret.
//!
//! This is SCRAM's exchange (RFC 5802, section 3) without the slow password hash: a secret of 130 random bits needs
//! none.
//! ```text
//! client key    = HMAC(secret, "coracle join client key")
//! stored        = SHA-256(client key)                    kept by the cluster
//! signature     = HMAC(stored, connection, request)      known to both sides
//! proof         = client key XOR signature               sent
//! ```
//! A stolen stored value cannot produce a proof, and a proof is useless on another connection: `connection` is keying
//! material of its TLS session (RFC 8446, section 7.5).

use ring::hmac;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

const CLIENT_KEY: &[u8] = b"coracle join client key";

/// The stored form of a token's secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSecret(pub [u8; 32]);

impl std::fmt::Debug for StoredSecret {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("StoredSecret")
    }
}

pub type Proof = [u8; 32];

/// The context that a proof is bound to.
pub struct Binding<'a> {
    /// Keying material of the TLS session.
    pub connection: [u8; 32],
    /// The encoded request, as sent.
    pub request: &'a [u8],
}

impl StoredSecret {
    pub fn of(secret: &str) -> StoredSecret {
        StoredSecret(Sha256::digest(client_key(secret)).into())
    }

    fn signature(&self, binding: &Binding<'_>) -> [u8; 32] {
        mac(&self.0, &[&binding.connection, binding.request])
    }

    /// Whether the proof was made from the same secret and for this binding.
    pub fn accepts(&self, proof: &Proof, binding: &Binding<'_>) -> bool {
        let client_key = xor(proof, &self.signature(binding));
        let found: [u8; 32] = Sha256::digest(client_key).into();
        // This compares hashes of the client's input, so timing reveals nothing about the secret; constant time is
        // cheap all the same.
        let difference = found
            .iter()
            .zip(&self.0)
            .fold(0, |difference, (one, other)| difference | (one ^ other));
        difference == 0
    }
}

pub fn prove(secret: &str, binding: &Binding<'_>) -> Proof {
    xor(
        &client_key(secret),
        &StoredSecret::of(secret).signature(binding),
    )
}

fn client_key(secret: &str) -> [u8; 32] {
    mac(secret.as_bytes(), &[CLIENT_KEY])
}

/// With two parts the first has a fixed length, so different lists of parts never produce the same bytes.
fn mac(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    for part in parts {
        context.update(part);
    }
    let mut out = [0; 32];
    out.copy_from_slice(context.sign().as_ref());
    out
}

fn xor(one: &[u8; 32], other: &[u8; 32]) -> [u8; 32] {
    let mut result = *one;
    for (byte, other) in result.iter_mut().zip(other) {
        *byte ^= other;
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_holds_for_its_secret_connection_and_request_only() {
        let binding = |connection: u8, request| Binding {
            connection: [connection; 32],
            request,
        };
        let stored = StoredSecret::of("secret");
        let proof = prove("secret", &binding(1, b"agent one"));
        assert!(stored.accepts(&proof, &binding(1, b"agent one")));
        assert!(!stored.accepts(&proof, &binding(2, b"agent one")));
        assert!(!stored.accepts(&proof, &binding(1, b"server one")));
        assert!(!StoredSecret::of("other").accepts(&proof, &binding(1, b"agent one")));
        // The stored value is not enough to make a proof.
        let stolen = xor(&stored.0, &stored.signature(&binding(1, b"agent one")));
        assert!(!stored.accepts(&stolen, &binding(1, b"agent one")));
    }
}
