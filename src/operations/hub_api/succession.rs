//! The statement that names a hub's new key.

use crate::key::digest_of;
use coracle_channel::{PublicKey, Purpose, Signed, SigningKey};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// With these two limits, a [`Succession`] fits into one frame.
pub const FORMER_KEYS_MAX: usize = 100;
pub const SIGNATURES_MAX: usize = 16;

/// Keys are given by their fingerprints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// It grows with each rotation, and is at least the Unix time, so that it also grows after a restore of the hub.
    pub serial: u64,
    pub key: String,
    /// All former keys. They also tell this hub from others whose sites have the same release key.
    pub replaces: BTreeSet<String>,
}

/// A statement with the signatures of any number of release keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    /// JSON as text, because the signatures are of its bytes.
    text: String,
    signatures: Vec<String>,
}

impl Succession {
    pub fn sign(
        statement: &Statement,
        signers: &[SigningKey],
    ) -> Result<Succession, serde_json::Error> {
        let mut signatures = Vec::new();
        for signer in signers {
            signatures.push(signer.sign(Purpose::HubKey, statement)?.signature);
        }
        Ok(Succession {
            text: serde_json::to_string(statement)?,
            signatures,
        })
    }

    /// Verifies no signature. `None`: it is malformed.
    pub fn statement(&self) -> Option<Statement> {
        let statement: Statement = serde_json::from_slice(self.text.as_bytes()).ok()?;
        digest_of(&statement.key).map(|_| statement)
    }

    pub fn is_from(&self, keys: &[PublicKey]) -> bool {
        self.signatures
            .iter()
            .take(SIGNATURES_MAX)
            .any(|signature| {
                let signed = Signed {
                    text: self.text.clone(),
                    signature: signature.clone(),
                };
                signed.is_from(keys, Purpose::HubKey)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_largest_one_is_read_whole_or_not_at_all(serial: u64, key in "[a-z2-7]{51}a", cut: prop::sample::Index) {
            let replaces = (0..FORMER_KEYS_MAX).map(|number| format!("{number:052}")).collect();
            let statement = Statement { serial, key, replaces };
            let mut succession = Succession::sign(&statement, &[]).unwrap();
            succession.signatures = vec!["A".repeat(88); SIGNATURES_MAX];

            prop_assert_eq!(succession.statement(), Some(statement));

            succession.text.truncate(cut.index(succession.text.len()));
            prop_assert_eq!(succession.statement(), None);
        }
    }
}
