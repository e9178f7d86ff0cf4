//! The hub's key that a site trusts: the one in its token, or a successor of that.

use coracle_channel::PublicKey;
use coracle_client::Client;
use coracle_client::back_off::BackOff;
use coracle_hub_api::key::{digest_of, fingerprint_of};
use coracle_hub_api::secrets::{self, PINNED_HUB_KEY, STATE_TYPE, StateError};
use coracle_hub_api::succession::{FORMER_KEYS_MAX, Succession};
use coracle_records::join_token::text::Token;
use k8s_openapi::api::core::v1::Secret;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// A refused offer is checked again, because the site may have got a quorum or another release key.
const RECHECK_INTERVAL: Duration = Duration::from_mins(1);
const OFFER_PAUSE: Duration = Duration::from_secs(1);
/// The pause before each write doubles, so that a hub cannot wear out SD cards.
const WRITE_PAUSE_MIN: Duration = Duration::from_millis(250);
const WRITE_PAUSE_MAX: Duration = Duration::from_mins(10);
/// Leaves room for the keys that restored hubs have forgotten.
const REPLACED_MAX: usize = 2 * FORMER_KEYS_MAX;

#[derive(Clone, PartialEq, Eq)]
pub struct Offer {
    pub succession: Succession,
    /// The fingerprint of the key that its sender has proven.
    pub sender: Option<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Rejection {
    #[error("the statement is malformed")]
    Malformed,
    #[error("none of this site's release keys has signed it")]
    Unsigned,
    #[error("it is not from this site's hub")]
    OtherHub,
    #[error("this site knows a newer one")]
    Replayed,
    #[error("the key was replaced too often")]
    TooMany,
}

#[derive(Debug, thiserror::Error)]
enum OfferError {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    State(#[from] StateError),
    #[error("cannot read the release keys: {0}")]
    ReleaseKeys(#[from] coracle_releases::site::SiteError),
}

/// Keys are given by their fingerprints. Servers of other versions read it, so fields may only be added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    key: String,
    replaced: BTreeSet<String>,
    /// Of the last signed statement.
    serial: u64,
}

impl Pin {
    fn new(key: String) -> Pin {
        Pin {
            key,
            replaced: BTreeSet::new(),
            serial: 0,
        }
    }

    /// The stored pin holds for all tokens of its hub. Any other token starts afresh.
    fn of(token: &Token, stored: Option<&Secret>) -> Result<Pin, StateError> {
        let key = fingerprint_of(&token.fingerprint);
        let pin: Option<Pin> = stored.map(secrets::json).transpose()?;
        Ok(pin
            .filter(|pin| pin.knows(&key))
            .unwrap_or_else(|| Pin::new(key)))
    }

    /// Puts the pinned key into a token. A missing token is reported when the site dials.
    pub fn apply(text: &mut String, stored: Option<&Secret>) -> Result<(), StateError> {
        if let Ok(mut token) = text.parse::<Token>() {
            let digest = digest_of(&Pin::of(&token, stored)?.key);
            token.fingerprint =
                digest.ok_or_else(|| StateError::Damaged(PINNED_HUB_KEY.to_owned()))?;
            *text = token.to_string();
        }
        Ok(())
    }

    fn knows(&self, key: &str) -> bool {
        self.key == key || self.replaced.contains(key)
    }

    /// `release_keys` is `None` at a site that follows no channel. There the pinned key names its own successor.
    fn after(&self, offer: &Offer, release_keys: Option<&[PublicKey]>) -> Result<Pin, Rejection> {
        let statement = offer.succession.statement().ok_or(Rejection::Malformed)?;
        let is_same_key = statement.key == self.key;
        let mut next = self.clone();

        if release_keys.is_some_and(|keys| offer.succession.is_from(keys)) {
            if !is_same_key && !statement.replaces.iter().any(|key| self.knows(key)) {
                return Err(Rejection::OtherHub);
            }
            // The serial orders only the branches that a restore of the hub makes.
            if !is_same_key
                && !statement.replaces.contains(&self.key)
                && statement.serial <= self.serial
            {
                return Err(Rejection::Replayed);
            }
            next.serial = statement.serial.max(self.serial);
            next.replaced.extend(statement.replaces);
        } else if !is_same_key && release_keys.is_some() {
            return Err(Rejection::Unsigned);
        } else if offer.sender.as_ref() != Some(&self.key) {
            return Err(Rejection::OtherHub);
        }

        if !is_same_key {
            next.replaced.insert(self.key.clone());
            next.key = statement.key;
        }
        if next.replaced.contains(&next.key) {
            return Err(Rejection::Replayed);
        }
        if next.replaced.len() > REPLACED_MAX {
            return Err(Rejection::TooMany);
        }
        Ok(next)
    }

    async fn store(&self, client: &Client, stored: Option<Secret>) -> Result<(), StateError> {
        let mut secret = secrets::new(PINNED_HUB_KEY, STATE_TYPE, &serde_json::to_vec(self)?);
        secret.metadata.resource_version = stored.and_then(|old| old.metadata.resource_version);
        Ok(secrets::write(client, &secret).await?)
    }
}

/// Stores the keys that the site accepts. The supervisor then dials again.
pub async fn follow_offers(
    client: &Client,
    token: &str,
    mut offers: watch::Receiver<Option<Offer>>,
    writes: &Mutex<BackOff>,
) {
    let Ok(token) = token.parse::<Token>() else {
        return;
    };

    let mut has_warned = false;
    loop {
        let offer = offers.borrow_and_update().clone();
        let mut recheck_after = Duration::MAX;
        if let Some(offer) = offer
            && let Err(error) = Box::pin(consider(client, &token, &offer, writes)).await
        {
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!("hub: cannot accept a new key of the hub: {error}");
            }
            recheck_after = RECHECK_INTERVAL;
        }

        sleep(OFFER_PAUSE).await;
        drop(timeout(recheck_after, offers.changed()).await);
    }
}

async fn consider(
    client: &Client,
    token: &Token,
    offer: &Offer,
    writes: &Mutex<BackOff>,
) -> Result<(), OfferError> {
    let stored = secrets::get(client, PINNED_HUB_KEY)
        .await
        .map_err(StateError::Api)?;
    let pin = Pin::of(token, stored.as_ref())?;
    let release_keys = coracle_releases::site::trusted_keys(client).await?;
    let next = pin.after(offer, release_keys.as_deref())?;
    if next == pin {
        return Ok(());
    }

    let pause = writes.lock().next_between(WRITE_PAUSE_MIN, WRITE_PAUSE_MAX);
    sleep(pause).await;
    tracing::info!("hub: pinning the hub's key {}", next.key);
    Ok(next.store(client, stored).await?)
}

#[cfg(test)]
mod tests {
    use super::Rejection::{OtherHub, Replayed, Unsigned};
    use super::*;
    use coracle_channel::SigningKey;
    use coracle_hub_api::succession::Statement;

    fn key(number: u8) -> String {
        fingerprint_of(&[number; 32])
    }

    fn signer() -> SigningKey {
        SigningKey::create(&tempfile::tempdir().unwrap().path().join("key")).unwrap()
    }

    fn offer(serial: u64, new: u8, replaces: &[u8], sender: u8, signers: &[SigningKey]) -> Offer {
        let statement = Statement {
            serial,
            key: key(new),
            replaces: replaces.iter().copied().map(key).collect(),
        };
        Offer {
            succession: Succession::sign(&statement, signers).unwrap(),
            sender: Some(key(sender)),
        }
    }

    #[test]
    fn only_a_release_key_moves_a_site_that_has_one() {
        let owner = [signer(), signer()];
        let trusted = [owner[1].public()];
        // The site has enrolled after the first rotation.
        let pin = Pin::new(key(2))
            .after(&offer(10, 2, &[1], 2, &owner), Some(&trusted))
            .unwrap();

        for (case, offer, expected) in [
            ("the same again", offer(10, 2, &[1], 2, &owner), Ok(2)),
            ("two rotations", offer(12, 4, &[1, 2, 3], 2, &owner), Ok(4)),
            ("a restored hub", offer(11, 3, &[1], 3, &owner), Ok(3)),
            ("a thief", offer(11, 3, &[1, 2], 2, &[]), Err(Unsigned)),
            (
                "a thief's own signature",
                offer(11, 3, &[1, 2], 2, &[signer()]),
                Err(Unsigned),
            ),
            (
                "an older branch",
                offer(9, 3, &[1], 3, &owner),
                Err(Replayed),
            ),
            ("a way back", offer(11, 1, &[2], 2, &owner), Err(Replayed)),
            (
                "the owner's other hub",
                offer(11, 8, &[7], 8, &owner),
                Err(OtherHub),
            ),
        ] {
            let found = pin.after(&offer, Some(&trusted)).map(|next| next.key);
            assert_eq!(found, expected.map(key), "{case}");
        }
    }

    #[test]
    fn without_release_keys_only_the_pinned_key_names_a_successor() {
        let pin = Pin::new(key(1))
            .after(&offer(u64::MAX, 2, &[1, 9], 1, &[]), None)
            .unwrap();

        // An unsigned statement can block neither a later signed one, nor a token of another key.
        assert_eq!(
            pin,
            Pin {
                key: key(2),
                replaced: [key(1)].into(),
                serial: 0
            }
        );
        assert_eq!(
            pin.after(&offer(5, 3, &[1, 2], 1, &[]), None),
            Err(OtherHub)
        );
        assert_eq!(pin.after(&offer(5, 1, &[2], 2, &[]), None), Err(Replayed));
    }

    #[test]
    fn an_old_token_does_not_bring_its_key_back() {
        let pin = Pin::new(key(1))
            .after(&offer(1, 2, &[1], 1, &[]), None)
            .unwrap();
        let stored = secrets::new(
            PINNED_HUB_KEY,
            STATE_TYPE,
            &serde_json::to_vec(&pin).unwrap(),
        );
        let damaged = secrets::new(PINNED_HUB_KEY, STATE_TYPE, b"{");

        for (in_token, expected) in [(1, 2), (2, 2), (7, 7)] {
            let mut token = Token::generate([in_token; 32]).unwrap().to_string();
            assert!(Pin::apply(&mut token, Some(&damaged)).is_err());

            Pin::apply(&mut token, Some(&stored)).unwrap();
            assert_eq!(token.parse::<Token>().unwrap().fingerprint, [expected; 32]);
        }
    }
}
