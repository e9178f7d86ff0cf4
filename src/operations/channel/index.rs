//! Verifies `channel.json`: its signature, the changes of keys that lead to it, and that it undoes nothing.

use crate::channel::Channel;
use crate::history::{History, Regression};
use crate::{PublicKey, Purpose, Signed};
use serde::{Deserialize, Serialize};

/// Bounds the signatures that an unverified file can make a site check.
pub const KEY_CHANGES_MAX: usize = 100;

#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    #[error("it is no channel: {0}")]
    Malformed(serde_json::Error),
    #[error("none of its keys has signed it")]
    Untrusted,
    #[error("it is older than one that this site has seen")]
    Replayed,
    #[error(transparent)]
    Regression(#[from] Regression),
}

/// The content of `channel.json`.
#[derive(Serialize, Deserialize)]
pub struct Envelope {
    /// The index in its first format. 0.4.0 reads no channel without this and `signature`, so both are written empty.
    #[serde(default)]
    channel: String,
    #[serde(default)]
    signature: String,
    /// A [`Channel`].
    index: Option<Signed>,
}

impl Envelope {
    pub fn new(index: Signed) -> Envelope {
        Envelope {
            channel: String::new(),
            signature: String::new(),
            index: Some(index),
        }
    }

    pub fn parse(text: &[u8]) -> Result<Envelope, IndexError> {
        serde_json::from_slice(text).map_err(IndexError::Malformed)
    }

    /// Does not verify anything.
    pub fn parse_channel(&self) -> Result<Channel, IndexError> {
        match &self.index {
            Some(index) => parse(&index.text),
            None => parse(&self.channel),
        }
    }

    pub fn is_from(&self, keys: &[PublicKey]) -> bool {
        match &self.index {
            Some(index) => index.is_from(keys, Purpose::Index),
            None => {
                crate::migration::index::is_first_index_from(&self.channel, &self.signature, keys)
            }
        }
    }
}

/// A statement by a trusted key. A revoked key can never be trusted again.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeyChange {
    pub trust: Vec<PublicKey>,
    pub revoke: Vec<PublicKey>,
}

/// A site's memory of its channel.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Seen {
    pub serial: u64,
    /// They are verified against the configured keys at each use, so write access to them cannot add a key.
    pub key_changes: Vec<Signed>,
    pub history: History,
}

#[derive(Debug)]
pub struct Verified {
    pub channel: Channel,
    /// For the next call.
    pub seen: Seen,
    /// The keys that the site trusts now.
    pub keys: Vec<PublicKey>,
}

#[derive(Debug, Default)]
pub struct TrustedKeys {
    pub trusted: Vec<PublicKey>,
    pub revoked: Vec<PublicKey>,
}

impl TrustedKeys {
    pub fn configured(keys: &[PublicKey]) -> TrustedKeys {
        TrustedKeys {
            trusted: keys.to_vec(),
            revoked: Vec::new(),
        }
    }

    /// Applies the statements that a trusted key has signed, and returns them. Known ones come first, so that a revoked
    /// key cannot offer another history.
    pub fn follow(
        &mut self,
        known: &[Signed],
        offered: &[Signed],
    ) -> Result<Vec<Signed>, IndexError> {
        let mut applied = Vec::new();
        for statement in known.iter().chain(offered).take(2 * KEY_CHANGES_MAX) {
            if !applied.contains(statement) && statement.is_from(&self.trusted, Purpose::KeyChange)
            {
                self.apply(statement)?;
                applied.push(statement.clone());
            }
        }
        Ok(applied)
    }

    /// The caller has verified the statement.
    pub fn apply(&mut self, statement: &Signed) -> Result<(), IndexError> {
        let change: KeyChange = parse(&statement.text)?;
        self.trusted.retain(|key| !change.trust.contains(key));
        self.trusted.extend(change.trust);
        self.revoked.extend(change.revoke);
        self.trusted.retain(|key| !self.revoked.contains(key));
        Ok(())
    }
}

fn parse<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, IndexError> {
    serde_json::from_str(text).map_err(IndexError::Malformed)
}

/// `configured` are the keys in the site's options.
pub fn verify(text: &[u8], configured: &[PublicKey], seen: &Seen) -> Result<Verified, IndexError> {
    let envelope = Envelope::parse(text)?;
    let channel = envelope.parse_channel()?;

    let mut keys = TrustedKeys::configured(configured);
    let key_changes = keys.follow(&seen.key_changes, &channel.key_changes)?;

    let is_old = channel.serial < seen.serial;
    if !envelope.is_from(&keys.trusted) {
        // A cache may still serve the channel from before a key change.
        let is_stale = is_old && envelope.is_from(&keys.revoked);
        return Err(if is_stale {
            IndexError::Replayed
        } else {
            IndexError::Untrusted
        });
    }
    if is_old {
        return Err(IndexError::Replayed);
    }
    seen.history.check(&channel)?;
    seen.history.check_keys(&envelope, &channel)?;

    Ok(Verified {
        seen: Seen {
            serial: channel.serial,
            key_changes,
            history: seen.history.clone().merged(&History::of(&channel)),
        },
        channel,
        keys: keys.trusted,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SigningKey;
    use proptest::prelude::*;

    fn public(seed: u8) -> PublicKey {
        SigningKey::from_seed(&[seed; 32]).unwrap().public()
    }

    fn change(from: u8, to: u8) -> Signed {
        let change = KeyChange {
            trust: vec![public(to)],
            revoke: vec![public(from)],
        };
        SigningKey::from_seed(&[from; 32])
            .unwrap()
            .sign(Purpose::KeyChange, &change)
            .unwrap()
    }

    fn index(signer: u8, serial: u64, key_changes: &[Signed]) -> Vec<u8> {
        let key = SigningKey::from_seed(&[signer; 32]).unwrap();
        let channel = Channel {
            serial,
            key_changes: key_changes.to_vec(),
            ..Channel::default()
        };
        let envelope = Envelope::new(key.sign(Purpose::Index, &channel).unwrap());
        serde_json::to_vec(&envelope).unwrap()
    }

    #[test]
    fn a_site_follows_several_key_changes_and_forgets_the_old_keys() {
        let chain = [change(1, 2), change(2, 3)];
        let current = index(3, 10, &chain);
        for configured in 1..=3 {
            let verified = verify(&current, &[public(configured)], &Seen::default()).unwrap();
            assert_eq!(verified.keys, [public(3)]);
        }

        let seen = verify(&current, &[public(1)], &Seen::default())
            .unwrap()
            .seen;
        let check = |text: &[u8]| verify(text, &[public(1)], &seen);
        assert_eq!(check(&current).unwrap().seen, seen);
        for text in [
            index(1, 11, &[]),
            index(2, 11, &chain[..1]),
            index(4, 11, &[change(1, 4)]),
            index(1, 11, &[change(3, 1)]),
        ] {
            assert!(matches!(check(&text), Err(IndexError::Untrusted)));
        }
        for text in [index(3, 9, &chain), index(1, 9, &[])] {
            assert!(matches!(check(&text), Err(IndexError::Replayed)));
        }

        // Stored statements count only if they lead back to the options.
        assert!(verify(&current, &[public(9)], &seen).is_err());
    }

    #[test]
    fn the_fields_that_0_4_0_requires_are_written() {
        let envelope: serde_json::Value = serde_json::from_slice(&index(1, 1, &[])).unwrap();
        assert_eq!([&envelope["channel"], &envelope["signature"]], ["", ""]);
    }

    proptest! {
        #[test]
        fn only_what_was_signed_is_read(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let mut text = index(2, 7, &[change(1, 2)]);
            let signed = verify(&text, &[public(1)], &Seen::default()).unwrap().channel;

            *at.get_mut(&mut text) = byte;
            let read = verify(&text, &[public(1)], &Seen::default());
            prop_assert!(read.ok().is_none_or(|read| read.channel == signed));
        }
    }
}
