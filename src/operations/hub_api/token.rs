//! Tokens with which sites ask for approval. They have the form of join tokens, and the hub stores only a verifier.

use crate::key::KeyError;
use crate::secrets::{self, NAMESPACE, StateError};
use coracle_client::{Client, ClientError, DeleteParams, ListParams};
use coracle_records::join_token::text::Token;
use k8s_openapi::api::core::v1::Secret;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The Secret verifies a token for sites.
/// - On: Secret in `kube-system` (type)
/// - Set by: `site token create`
/// - Section: Field values
pub const TYPE: &str = "coracle.dev/hub-token";
pub const PREFIX: &str = "coracle-hub-token-";
const VERIFIER: &str = "verifier";
/// The default of [`SiteToken::max_pending`].
pub const MAX_PENDING: u32 = 200;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteToken {
    /// How many of its sites may wait for approval. A leaked token fills only its own share.
    pub max_pending: u32,
    /// Counts from the creation of its Secret, so that only the hub's clock matters.
    pub ttl_seconds: Option<u32>,
    pub description: String,
}

impl Default for SiteToken {
    fn default() -> SiteToken {
        SiteToken {
            max_pending: MAX_PENDING,
            ttl_seconds: None,
            description: String::new(),
        }
    }
}

pub struct StoredToken {
    pub terms: SiteToken,
    pub expires: Option<jiff::Timestamp>,
}

impl StoredToken {
    fn read(secret: &Secret) -> Result<StoredToken, StateError> {
        let terms: SiteToken = secrets::json(secret)?;
        let created = secret
            .metadata
            .creation_timestamp
            .as_ref()
            .map_or_default(|time| time.0);
        let expires = terms.ttl_seconds.map(|seconds| {
            created
                .checked_add(jiff::SignedDuration::from_secs(seconds.into()))
                .unwrap_or(created)
        });
        Ok(StoredToken { terms, expires })
    }
}

pub async fn create(client: &Client, terms: SiteToken) -> Result<Token, StateError> {
    let key = secrets::read_key(client, secrets::HUB_KEY)
        .await?
        .ok_or(StateError::NoHub)?;
    let token = Token::generate(key.digest()).map_err(|_| KeyError::Random)?;

    let mut secret = secrets::new(
        &format!("{PREFIX}{}", token.id()),
        TYPE,
        &serde_json::to_vec(&terms)?,
    );
    secrets::set(&mut secret, VERIFIER, &token.stored().0);
    secrets::write(client, &secret).await?;
    Ok(token)
}

/// By ID, with the expired ones.
pub async fn list(client: &Client) -> Result<BTreeMap<String, StoredToken>, StateError> {
    let params = ListParams {
        field_selector: Some(format!("type={TYPE}")),
        ..ListParams::default()
    };
    let (found, _) = client.list::<Secret>(Some(NAMESPACE), &params).await?;

    let read = |secret: &Secret| {
        let id = secrets::name(secret).trim_start_matches(PREFIX);
        Ok((id.to_owned(), StoredToken::read(secret)?))
    };
    found.iter().map(read).collect()
}

pub async fn remove(client: &Client, id: &str) -> Result<(), ClientError> {
    client
        .delete::<Secret>(
            Some(NAMESPACE),
            &format!("{PREFIX}{id}"),
            &DeleteParams::default(),
        )
        .await
}

/// The terms of a token, if it is valid now.
pub async fn verify(client: &Client, token: &Token) -> Result<Option<SiteToken>, StateError> {
    let secret = secrets::get(client, &format!("{PREFIX}{}", token.id())).await?;
    let is_genuine = |secret: &Secret| {
        secret.type_.as_deref() == Some(TYPE)
            && secrets::field(secret, VERIFIER) == Some(&token.stored().0)
    };
    let Some(secret) = secret.filter(is_genuine) else {
        return Ok(None);
    };

    let stored = StoredToken::read(&secret)?;
    let is_valid = stored
        .expires
        .is_none_or(|expires| coracle_object::clock::now() < expires);
    Ok(is_valid.then_some(stored.terms))
}
