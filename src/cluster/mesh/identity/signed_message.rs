//! Messages signed with the authority's key: any node can verify them without asking a server, whatever its clock shows.

use coracle_tls::certificate::certificates;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};

/// The signed message. The key also signs certificates; those begin with another byte, so neither can stand for the other.
pub(super) fn signed_text(purpose: &str, message: &str) -> Vec<u8> {
    format!("coracle {purpose}\n{message}").into_bytes()
}

/// Whether one of the trusted authorities (PEM) signed the message for this purpose.
pub fn is_signed_message(
    trusted_pem: &str,
    purpose: &str,
    message: &str,
    signature: &[u8],
) -> bool {
    let text = signed_text(purpose, message);
    let trusted = certificates(trusted_pem).unwrap_or_default();
    trusted.iter().any(|authority| {
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(authority) else {
            return false;
        };
        let key = parsed.public_key().subject_public_key.data.as_ref();
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key)
            .verify(&text, signature)
            .is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Authority;

    #[test]
    fn only_the_signed_message_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::open(&dir.path().join("a")).unwrap();
        let stranger = Authority::open(&dir.path().join("b")).unwrap();
        let signature = authority.sign_message("upgrade", "a").unwrap();
        let own = authority.trusted_pem();
        for (trusted, purpose, message, signature, accepted) in [
            (&own, "upgrade", "a", &signature[..], true),
            (&own, "upgrade", "b", &signature, false),
            (&own, "other", "a", &signature, false),
            (&own, "upgrade", "a", &[], false),
            (&stranger.trusted_pem(), "upgrade", "a", &signature, false),
            (&String::new(), "upgrade", "a", &signature, false),
        ] {
            let found = is_signed_message(trusted, purpose, message, signature);
            assert_eq!(found, accepted, "{purpose} {message}");
        }
        // Also after a rotation of the authority, until the old one is no longer trusted.
        authority.install(&authority.successor().unwrap()).unwrap();
        let both = authority.trusted_pem();
        assert!(is_signed_message(&both, "upgrade", "a", &signature));
        authority
            .install(&authority.without_previous().unwrap())
            .unwrap();
        let new = authority.trusted_pem();
        assert!(!is_signed_message(&new, "upgrade", "a", &signature));
    }
}
