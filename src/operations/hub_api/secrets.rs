//! The Secrets with a cluster's options and keys. The API lets only the servers write them, and snapshots have them.

use crate::Key;
use crate::key::KeyError;
use coracle_client::stored::{self, DataObject};
use coracle_client::{Client, ClientError, optional};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

pub use stored::NAMESPACE;

/// The Secret has the flags and keys of a hub or site.
/// - On: Secret in `kube-system` (type)
/// - Set by: Servers
/// - Section: Field values
pub const STATE_TYPE: &str = "coracle.dev/hub-state";
pub const OPTIONS: &str = "coracle-hub-state-options";
pub const HUB_KEY: &str = "coracle-hub-state-hub";
/// The servers make a new key when it is deleted.
pub const SITE_KEY: &str = "coracle-hub-state-site";
/// At a site: the successor of the key in its token.
pub const PINNED_HUB_KEY: &str = "coracle-hub-state-pin";
/// A request for a rotation. It is the only one of these Secrets that users write.
pub const NEXT_HUB_KEY: &str = "coracle-hub-next-key";

pub const CONTENT: &str = "content";
pub const RECEIPT: &str = "receipt";

#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error(transparent)]
    Api(#[from] ClientError),
    #[error("the Secret {NAMESPACE}/{0} is damaged")]
    Damaged(String),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Encode(#[from] serde_json::Error),
    #[error("the data directory: {0}")]
    Disk(#[from] std::io::Error),
    #[error("this cluster is not a hub; start one of its servers with --hub")]
    NoHub,
}

pub fn new(name: &str, kind: &str, content: &[u8]) -> Secret {
    let mut secret = Secret::default();
    secret.metadata.name = Some(name.to_owned());
    secret.type_ = Some(kind.to_owned());
    set(&mut secret, CONTENT, content);
    secret
}

pub fn name(secret: &Secret) -> &str {
    secret.metadata.name.as_deref().unwrap_or_default()
}

pub fn field<'a>(secret: &'a Secret, field: &str) -> Option<&'a [u8]> {
    secret.value(field)
}

pub fn set(secret: &mut Secret, field: &str, value: &[u8]) {
    secret
        .data
        .get_or_insert_default()
        .insert(field.to_owned(), ByteString(value.to_vec()));
}

pub fn json<T: serde::de::DeserializeOwned>(secret: &Secret) -> Result<T, StateError> {
    let content = field(secret, CONTENT).unwrap_or_default();
    serde_json::from_slice(content).map_err(|_| StateError::Damaged(name(secret).to_owned()))
}

pub fn key(secret: &Secret) -> Result<Key, StateError> {
    let content = field(secret, CONTENT).unwrap_or_default();
    Key::from_pkcs8(content).map_err(|_| StateError::Damaged(name(secret).to_owned()))
}

pub async fn get(client: &Client, name: &str) -> Result<Option<Secret>, ClientError> {
    optional(client.get(Some(NAMESPACE), name).await)
}

/// Creates the Secret, or replaces the version that was read.
pub async fn write(client: &Client, secret: &Secret) -> Result<(), ClientError> {
    stored::write(client, secret).await.map(drop)
}

/// Reads [`HUB_KEY`] or [`SITE_KEY`].
pub async fn read_key(client: &Client, name: &str) -> Result<Option<Key>, StateError> {
    get(client, name).await?.as_ref().map(key).transpose()
}
