//! The Secret that an Ingress or a Gateway names, and who keeps it.

use crate::certificate::Certificate;
use crate::store;
use coracle_client::{Client, ClientError, object_path};
use coracle_ingress_rules::tls_secret::{Leaf, SECRET_TYPE};
use coracle_object::json_fields::{Fields, boolean, list, map, text};
use serde_json::{Value, json};

/// A digest of the Secret's name and certificate. Coracle may overwrite the Secret while it matches, so not after
/// somebody has replaced or copied the certificate.
/// - On: TLS Secret
/// - Set by: The leader, `tls adopt`; editor
/// - Section: Names that Coracle sets
const FINGERPRINT: &str = "coracle.dev/tls-fingerprint";

/// Leaves room for the ending of a copy's name.
const COPY_BASE_CHARS_MAX: usize = 230;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The Secret does not exist.
    Nobody,
    Coracle,
    CertManager,
    Other,
}

pub(crate) struct Target {
    pub owner: Owner,
    pub leaf: Option<Leaf>,
    pub version: String,
    pub is_unchangeable: bool,
    /// A digest of certificate and key.
    content: String,
}

#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    #[error("Secret {0} does not exist; a missing Secret is filled without this command")]
    Missing(String),
    #[error(
        "Secret {0} is immutable or not of the type {SECRET_TYPE}; delete it, and a new one is created"
    )]
    Unchangeable(String),
    #[error(transparent)]
    Api(#[from] ClientError),
}

fn encoded<'a>(data: &'a Value, key: &str) -> &'a str {
    data.field(key).as_str().unwrap_or_default()
}

fn fingerprint(id: &str, data: &Value) -> String {
    store::digest(&[id, encoded(data, "tls.crt")])
}

fn content(data: &Value) -> String {
    store::digest(&[encoded(data, "tls.crt"), encoded(data, "tls.key")])
}

fn is_unchangeable(secret: &Value) -> bool {
    boolean(secret, "/immutable") || text(secret, "/type") != SECRET_TYPE
}

/// `id` is `NAMESPACE/NAME`, here and below.
pub(crate) fn collection(id: &str) -> String {
    object_path("", "v1", "secrets", id.split('/').next(), None, None)
}

pub(crate) fn name(id: &str) -> &str {
    id.split_once('/').map_or(id, |(_, name)| name)
}

impl Target {
    pub fn new(id: &str, secret: &Value) -> Target {
        let data = secret.field("data");
        let annotations = map(secret, "/metadata/annotations");
        let owner = match annotations.get(FINGERPRINT) {
            _ if secret.is_null() => Owner::Nobody,
            Some(noted) if *noted == fingerprint(id, data) => Owner::Coracle,
            _ if annotations
                .keys()
                .any(|key| key.starts_with("cert-manager.io/")) =>
            {
                Owner::CertManager
            }
            _ => Owner::Other,
        };

        Target {
            owner,
            leaf: Leaf::of(secret).ok(),
            version: text(secret, "/metadata/resourceVersion").to_owned(),
            is_unchangeable: is_unchangeable(secret),
            content: content(data),
        }
    }

    pub fn has(&self, certificate: &Certificate) -> bool {
        self.content == content(&certificate.secret_data())
    }

    /// The fields that put `certificate` into the Secret, unless it has changed since it was read.
    pub fn filled(&self, id: &str, certificate: &Certificate) -> Value {
        let data = certificate.secret_data();
        let annotations = json!({FINGERPRINT: fingerprint(id, &data)});
        json!({
            "metadata": {"name": name(id), "resourceVersion": self.version, "annotations": annotations},
            "type": SECRET_TYPE,
            "data": data,
        })
    }
}

/// Copies the certificate of the Secret `NAMESPACE/NAME` to a new one beside it, and returns that one's name.
pub async fn save_copy(client: &Client, id: &str) -> Result<Option<String>, ClientError> {
    let secret = store::get(client, &collection(id), name(id)).await?;
    let data = secret.field("data");
    if Leaf::of(&secret).is_err() {
        return Ok(None);
    }

    // The digest keeps a later change from overwriting this copy.
    let base: String = name(id).chars().take(COPY_BASE_CHARS_MAX).collect();
    let copy = format!(
        "{}-replaced-{:.6}",
        base.trim_end_matches('.'),
        content(data)
    );
    let object = json!({"metadata": {"name": copy}, "type": secret.field("type"), "data": data});
    let body = Some(("application/json", &object));
    match client
        .send_value(http::Method::POST, &collection(id), body)
        .await
    {
        Err(error) if !error.is_conflict() => Err(error),
        _ => Ok(Some(copy)),
    }
}

/// Hands the Secret `NAMESPACE/NAME` over. Its certificate stays until there is a new one.
pub async fn adopt(client: &Client, id: &str) -> Result<(), AdoptError> {
    let secret = store::get(client, &collection(id), name(id)).await?;
    if secret.is_null() {
        return Err(AdoptError::Missing(id.to_owned()));
    }
    if is_unchangeable(&secret) {
        return Err(AdoptError::Unchangeable(id.to_owned()));
    }

    // Otherwise it would be deleted with cert-manager's Certificate.
    let mut owners = list(&secret, "/metadata/ownerReferences").to_vec();
    owners.retain(|owner| !text(owner, "/apiVersion").starts_with("cert-manager.io/"));
    let metadata = json!({
        "name": name(id),
        "resourceVersion": text(&secret, "/metadata/resourceVersion"),
        "annotations": {FINGERPRINT: fingerprint(id, secret.field("data"))},
        "ownerReferences": owners,
    });
    store::patch(client, &collection(id), &json!({"metadata": metadata})).await?;
    Ok(())
}
