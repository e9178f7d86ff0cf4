//! A hub's present and former keys, and the request that adds one.

use super::succession::{FORMER_KEYS_MAX, SIGNATURES_MAX, Statement, Succession};
use crate::secrets::{self, HUB_KEY, NAMESPACE, NEXT_HUB_KEY, STATE_TYPE, StateError};
use crate::{Key, Site};
use coracle_channel::SigningKey;
use coracle_client::{Client, ClientError, DeleteParams};
use k8s_openapi::api::core::v1::Secret;

const FORMER_PREFIX: &str = "former-";
const SUCCESSION: &str = "succession";
const EXPOSED: &str = "exposed";
const PROOF: &str = "proof";

#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    #[error(transparent)]
    State(#[from] StateError),
    #[error("a hub's key can be replaced only {FORMER_KEYS_MAX} times")]
    TooManyKeys,
    #[error("at most {SIGNATURES_MAX} release keys can sign")]
    TooManySigners,
    #[error("another rotation is under way; `coracle site key status` shows its result")]
    UnderWay,
}

#[derive(Clone, PartialEq)]
pub struct HubKeys {
    pub current: Key,
    /// For the sites that have not pinned the current one yet.
    former: Vec<Key>,
    pub succession: Option<Succession>,
    /// A server that is no longer trusted has the current key.
    pub is_exposed: bool,
}

impl From<Key> for HubKeys {
    fn from(current: Key) -> HubKeys {
        HubKeys {
            current,
            former: Vec::new(),
            succession: None,
            is_exposed: false,
        }
    }
}

impl HubKeys {
    pub async fn fetch(client: &Client) -> Result<HubKeys, StateError> {
        HubKeys::read(
            &secrets::get(client, HUB_KEY)
                .await?
                .ok_or(StateError::NoHub)?,
        )
    }

    pub fn read(secret: &Secret) -> Result<HubKeys, StateError> {
        let damaged = || StateError::Damaged(secrets::name(secret).to_owned());
        let mut keys = HubKeys::from(secrets::key(secret)?);

        for (field, value) in secret.data.iter().flatten() {
            if field.starts_with(FORMER_PREFIX) {
                keys.former
                    .push(Key::from_pkcs8(&value.0).map_err(|_| damaged())?);
            } else if field == SUCCESSION {
                keys.succession = serde_json::from_slice(&value.0).map_err(|_| damaged())?;
            }
            keys.is_exposed |= field == EXPOSED;
        }
        Ok(keys)
    }

    pub fn to_secret(&self, name: &str) -> Result<Secret, StateError> {
        let mut secret = secrets::new(name, STATE_TYPE, self.current.pkcs8());
        for (number, key) in self.former.iter().enumerate() {
            secrets::set(
                &mut secret,
                &format!("{FORMER_PREFIX}{number:03}"),
                key.pkcs8(),
            );
        }

        if let Some(succession) = &self.succession {
            secrets::set(&mut secret, SUCCESSION, &serde_json::to_vec(succession)?);
        }
        if self.is_exposed {
            mark_exposed(&mut secret);
        }
        Ok(secret)
    }

    pub fn all(&self) -> impl Iterator<Item = &Key> {
        self.former.iter().chain([&self.current])
    }

    /// The names of the approved sites that have not reported with the current key.
    pub fn outdated<'a>(&self, sites: impl Iterator<Item = &'a Site>) -> Vec<&'a str> {
        if self.former.is_empty() {
            return Vec::new();
        }

        let current = Some(self.current.fingerprint());
        sites
            .filter(|site| site.was_approved() && site.status.hub_key != current)
            .map(Site::name)
            .collect()
    }

    fn rotated(&self, signers: &[SigningKey], unix_seconds: u64) -> Result<HubKeys, StateError> {
        let current = Key::generate()?;
        let last = self.succession.as_ref().and_then(Succession::statement);
        let statement = Statement {
            serial: unix_seconds.max(last.map_or(0, |last| last.serial).saturating_add(1)),
            key: current.fingerprint(),
            replaces: self.all().map(Key::fingerprint).collect(),
        };

        Ok(HubKeys {
            current,
            former: self.all().cloned().collect(),
            succession: Some(Succession::sign(&statement, signers)?),
            is_exposed: false,
        })
    }

    /// The right to create Secrets is not enough for a request, and a request counts only once.
    fn proof_for(&self, next: &HubKeys) -> [u8; 32] {
        self.current
            .derive(&format!("successor {}", next.current.fingerprint()))
    }
}

pub fn mark_exposed(secret: &mut Secret) {
    secrets::set(secret, EXPOSED, b"true");
}

/// Asks the hub's servers to change to a new key, and returns that. `unix_seconds` is the time of the signer.
pub async fn request(
    client: &Client,
    signers: &[SigningKey],
    unix_seconds: u64,
) -> Result<Key, RotationError> {
    let keys = HubKeys::fetch(client).await?;
    if keys.former.len() >= FORMER_KEYS_MAX {
        return Err(RotationError::TooManyKeys);
    }
    if signers.len() > SIGNATURES_MAX {
        return Err(RotationError::TooManySigners);
    }

    let next = keys.rotated(signers, unix_seconds)?;
    let mut secret = next.to_secret(NEXT_HUB_KEY)?;
    secrets::set(&mut secret, PROOF, &keys.proof_for(&next));
    match secrets::write(client, &secret).await {
        Ok(()) => Ok(next.current),
        Err(error) if error.is_conflict() => Err(RotationError::UnderWay),
        Err(error) => Err(StateError::Api(error).into()),
    }
}

/// Takes the keys of a valid request with one conditional write, and deletes any other request. Every server may do it.
pub async fn reconcile_request(
    client: &Client,
    stored: &Secret,
    request: &Secret,
) -> Result<(), StateError> {
    let keys = HubKeys::read(stored)?;
    let is_proven = |next: &HubKeys| secrets::field(request, PROOF) == Some(&keys.proof_for(next));
    let Some(next) = HubKeys::read(request).ok().filter(is_proven) else {
        return Ok(delete_request(client, request).await?);
    };

    let mut secret = stored.clone();
    secret.data = next.to_secret(HUB_KEY)?.data;
    secrets::write(client, &secret).await?;
    tracing::info!("hub: the key is now {}", next.current.fingerprint());
    Ok(())
}

async fn delete_request(client: &Client, request: &Secret) -> Result<(), ClientError> {
    let params = DeleteParams {
        precondition_uid: request.metadata.uid.clone(),
        ..DeleteParams::default()
    };
    match client
        .delete::<Secret>(Some(NAMESPACE), NEXT_HUB_KEY, &params)
        .await
    {
        Err(error) if error.is_not_found() => Ok(()),
        deleted => deleted,
    }
}
