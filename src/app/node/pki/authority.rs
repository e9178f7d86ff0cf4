//! The cluster's authority, shared by all servers, and its rotation.

use super::shared_keys::SharedKeys;
use coracle_client::{Client, ClientError, DeleteParams, ListParams};
use coracle_mesh::identity::{AUTHORITY_FILES, Authority, IdentityError};
use k8s_openapi::api::core::v1::Secret;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

pub const AUTHORITY: SharedKeys = SharedKeys {
    description: "authority",
    name: "coracle-authority",
    kind: "coracle.dev/authority",
    files: &AUTHORITY_FILES,
};

/// Why the authority was not changed.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    #[error("{0}")]
    Identity(#[from] IdentityError),
    #[error("cannot read or write the cluster's state: {0}")]
    Client(#[from] ClientError),
    #[error(
        "the previous authority is still trusted; first finish its rotation with `coracle certs rotate-ca --finish`"
    )]
    UnderWay,
    #[error("no rotation is in progress; start one with `coracle certs rotate-ca`")]
    Nothing,
    #[error("this server does not use the cluster's newest authority yet; try again in a moment")]
    Behind,
}

/// Field of the authority's Secret during a rotation: names of the join tokens' Secrets from before it, separated by
/// commas. Those tokens pin the previous authority.
const PREVIOUS_TOKENS: &str = "previous-join-tokens";

/// Creates a new authority for all servers.
pub async fn rotate(client: &Client, authority: &Authority) -> Result<(), RotationError> {
    let stored = stored(client, authority).await?;
    if authority.trusts_previous() {
        return Err(RotationError::UnderWay);
    }
    let tokens = ListParams {
        field_selector: Some(format!("type={}", coracle_records::join_token::TYPE)),
        ..ListParams::default()
    };
    let (tokens, _) = client
        .list::<Secret>(Some(coracle_records::join_token::NAMESPACE), &tokens)
        .await?;
    let names = tokens.into_iter().filter_map(|token| token.metadata.name);
    let names = names.collect::<Vec<_>>().join(",");
    let mut files = authority.successor()?;
    files.insert(PREVIOUS_TOKENS.to_owned(), names.into_bytes());
    Ok(AUTHORITY.publish(client, stored, files).await?)
}

/// Stops trusting the previous authorities, on all nodes. Revokes the join tokens from before the rotation, because
/// nodes could no longer join with them.
pub async fn finish_rotation(client: &Client, authority: &Authority) -> Result<(), RotationError> {
    let stored = stored(client, authority).await?;
    if !authority.trusts_previous() {
        return Err(RotationError::Nothing);
    }
    for name in stored.iter().flat_map(previous_tokens) {
        let params = DeleteParams::default();
        let deleted =
            client.delete::<Secret>(Some(coracle_records::join_token::NAMESPACE), &name, &params);
        if let Err(error) = deleted.await
            && !error.is_not_found()
        {
            return Err(error.into());
        }
    }
    Ok(AUTHORITY
        .publish(client, stored, authority.without_previous()?)
        .await?)
}

fn previous_tokens(secret: &Secret) -> Vec<String> {
    let names = secret
        .data
        .as_ref()
        .and_then(|data| data.get(PREVIOUS_TOKENS));
    let names = names.map(|names| String::from_utf8_lossy(&names.0));
    let names = names.iter().flat_map(|names| names.split_terminator(','));
    names.map(str::to_owned).collect()
}

/// The stored Secret, if this server already uses it.
async fn stored(client: &Client, authority: &Authority) -> Result<Option<Secret>, RotationError> {
    let stored = AUTHORITY.get(client).await?;
    match &stored {
        Some(secret) if AUTHORITY.read(secret) != authority.files()? => Err(RotationError::Behind),
        _ => Ok(stored),
    }
}

/// Switches this server to the cluster's current authority whenever it changes.
pub async fn follow(client: Client, authority: Arc<Authority>, stop: CancellationToken) {
    let take_over = |files: &_| authority.install(files);
    AUTHORITY.follow(client, take_over, stop).await;
}
