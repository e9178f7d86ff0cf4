//! The text form of a join token: `K<fingerprint>::<id>.<secret>`.
//!
//! The fingerprint is SHA-256 of the authority's public key, in base32 (RFC 4648), which can be read aloud. The ID
//! identifies the token in lists and logs; the secret is shown only once.

use super::proof::StoredSecret;
use data_encoding::BASE32_NOPAD;
use ring::rand::SecureRandom;
use std::fmt;
use std::str::FromStr;

/// ID and secret use the same characters as Kubernetes' bootstrap tokens:
/// <https://kubernetes.io/docs/reference/access-authn-authz/bootstrap-tokens/#token-format>
const ID_LENGTH: usize = 6;
/// 130 random bits, five per character.
const SECRET_LENGTH: usize = 26;
const SECRET_LENGTH_MAX: usize = 64;
const FINGERPRINT_LENGTH: usize = 52;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("not a join token; expected K…::abc123.… as printed by `coracle token create`")]
    Form,
    #[error(
        "the token's fingerprint (the part between K and ::) is incomplete; copy the token again"
    )]
    Fingerprint,
    #[error("the kernel returned no random numbers")]
    Random,
}

/// A join token with its secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// SHA-256 of the authority's SubjectPublicKeyInfo.
    pub fingerprint: [u8; 32],
    id: String,
    secret: String,
}

impl Token {
    /// Creates a token for the cluster whose authority has this fingerprint.
    pub fn generate(fingerprint: [u8; 32]) -> Result<Token, TokenError> {
        Ok(Token {
            fingerprint,
            id: random_text(ID_LENGTH)?,
            secret: random_text(SECRET_LENGTH)?,
        })
    }

    /// The public part, for lists and logs.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The form the cluster stores: enough to check a proof, not to make one.
    pub fn stored(&self) -> StoredSecret {
        StoredSecret::of(&self.secret)
    }

    pub fn secret(&self) -> &str {
        &self.secret
    }
}

/// Lower-case base32 of random bytes.
fn random_text(length: usize) -> Result<String, TokenError> {
    let mut bytes = vec![0; length];
    ring::rand::SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| TokenError::Random)?;
    let mut text = BASE32_NOPAD.encode(&bytes).to_ascii_lowercase();
    text.truncate(length);
    Ok(text)
}

impl FromStr for Token {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Token, TokenError> {
        let (fingerprint, rest) = text
            .trim()
            .strip_prefix('K')
            .and_then(|rest| rest.split_once("::"))
            .ok_or(TokenError::Form)?;
        let (id, secret) = rest.split_once('.').ok_or(TokenError::Form)?;
        let plain = |part: &str| {
            part.bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
        };
        let lengths =
            id.len() == ID_LENGTH && (SECRET_LENGTH..=SECRET_LENGTH_MAX).contains(&secret.len());
        if !lengths || !plain(id) || !plain(secret) {
            return Err(TokenError::Form);
        }
        if fingerprint.len() != FINGERPRINT_LENGTH {
            return Err(TokenError::Fingerprint);
        }
        let fingerprint = BASE32_NOPAD
            .decode(fingerprint.to_ascii_uppercase().as_bytes())
            .ok()
            .and_then(|bytes| <[u8; 32]>::try_from(bytes).ok())
            .ok_or(TokenError::Fingerprint)?;
        Ok(Token {
            fingerprint,
            id: id.to_owned(),
            secret: secret.to_owned(),
        })
    }
}

/// The whole text with the secret, for its one display.
impl fmt::Display for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fingerprint = BASE32_NOPAD.encode(&self.fingerprint).to_ascii_lowercase();
        write!(formatter, "K{fingerprint}::{}.{}", self.id, self.secret)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Token({})", self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_token_is_read_as_it_was_printed() {
        let token = Token::generate([7; 32]).unwrap();
        let text = token.to_string();
        assert_eq!(text.parse(), Ok(token.clone()));
        assert_eq!(format!("  {text}\n").parse(), Ok(token.clone()));
        assert_ne!(Token::generate([7; 32]).unwrap(), token);
        assert!(!format!("{token:?}").contains(token.secret()));
    }

    #[test]
    fn what_is_not_a_token_is_refused() {
        let good = Token::generate([7; 32]).unwrap().to_string();
        let cut = good.get(..good.len() - 1).unwrap();
        let table = [
            ("", TokenError::Form),
            ("K::a.b", TokenError::Form),
            ("kabc::abcdef.0123456789abcdef", TokenError::Form),
            (cut, TokenError::Form),
            (&good.replace("::", ":"), TokenError::Form),
            (&good.replacen('.', "", 1), TokenError::Form),
            (&good.replacen("::", "a::", 1), TokenError::Fingerprint),
            (&good.replacen('K', "K1", 1), TokenError::Fingerprint),
        ];
        for (text, error) in table {
            assert_eq!(text.parse::<Token>(), Err(error), "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "K?[a-z2-7]{0,60}\\PC{0,2}(::)?[a-z0-9]{0,8}\\PC?\\.?[a-z0-9]{0,70}\\PC?") {
            if let Ok(token) = text.parse::<Token>() {
                prop_assert_eq!(token.to_string().parse(), Ok(token));
            }
        }
    }
}
