//! Reads and writes this crate's Secrets and ConfigMaps. A missing object is null.

use crate::Error;
use crate::gateways::Gateways;
use crate::settings::Settings;
use crate::wanted::{self, Wanted};
use coracle_client::{Client, ClientError, ListParams, PatchType, encode_segment, optional};
use coracle_ingress_rules::issuance::{REPORT_KEY, REPORT_NAME, Report};
use coracle_object::json_fields::{Fields, text};
use data_encoding::{BASE64, HEXLOWER};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub const OWN_SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
pub(crate) const OWN_CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
pub(crate) const INGRESSES: &str = "/apis/networking.k8s.io/v1/ingresses";
pub(crate) const CLASSES: &str = "/apis/networking.k8s.io/v1/ingressclasses";

fn path(collection: &str, name: &str) -> String {
    format!("{collection}/{}", encode_segment(name))
}

pub async fn get(client: &Client, collection: &str, name: &str) -> Result<Value, ClientError> {
    let path = path(collection, name);
    Ok(optional(client.send_value(Method::GET, &path, None).await)?.unwrap_or_default())
}

pub(crate) async fn list(
    client: &Client,
    collection: &str,
    label: Option<&str>,
) -> Result<Vec<Value>, ClientError> {
    let params = ListParams {
        label_selector: label.map(str::to_owned),
        ..ListParams::default()
    };
    Ok(client.list_at(collection, &params).await?.0)
}

pub(crate) async fn create(
    client: &Client,
    collection: &str,
    object: &Value,
) -> Result<Value, ClientError> {
    client
        .send_value(Method::POST, collection, Some(("application/json", object)))
        .await
}

pub(crate) async fn patch(
    client: &Client,
    collection: &str,
    object: &Value,
) -> Result<Value, ClientError> {
    let path = path(collection, text(object, "/metadata/name"));
    client
        .send_value(
            Method::PATCH,
            &path,
            Some((PatchType::Merge.content_type(), object)),
        )
        .await
}

/// Writes the fields of `object`, if it still has its `resourceVersion`. With an empty one it must not exist yet.
pub(crate) async fn write_if_unchanged(
    client: &Client,
    collection: &str,
    object: &Value,
) -> Result<Value, ClientError> {
    match text(object, "/metadata/resourceVersion") {
        "" => create(client, collection, object).await,
        _ => patch(client, collection, object).await,
    }
}

/// Sets keys of an object's `data`, and creates the object if necessary.
pub(crate) async fn set_keys(
    client: &Client,
    collection: &str,
    name: &str,
    data: Value,
) -> Result<(), ClientError> {
    let object = json!({"metadata": {"name": name}, "data": data});
    match patch(client, collection, &object).await {
        Err(error) if error.is_not_found() => {}
        patched => return patched.map(drop),
    }
    match create(client, collection, &object).await {
        Err(error) if error.is_conflict() => patch(client, collection, &object).await.map(drop),
        created => created.map(drop),
    }
}

/// Removes keys from one of our own Secrets.
pub async fn remove_keys(client: &Client, name: &str, keys: &[&str]) -> Result<(), ClientError> {
    let data: Value = keys.iter().map(|key| (*key, Value::Null)).collect();
    let object = json!({"metadata": {"name": name}, "data": data});
    optional(patch(client, OWN_SECRETS, &object).await).map(drop)
}

pub(crate) async fn delete(
    client: &Client,
    collection: &str,
    name: &str,
) -> Result<(), ClientError> {
    let path = path(collection, name);
    optional(client.send_value(Method::DELETE, &path, None).await).map(drop)
}

/// The Secrets that Ingresses and Gateways ask for, by `NAMESPACE/NAME`.
pub(crate) async fn wanted_secrets(
    client: &Client,
    settings: &Settings,
) -> Result<BTreeMap<String, Wanted>, ClientError> {
    let classes = list(client, CLASSES, None).await?;
    let mut all = wanted::secrets(&list(client, INGRESSES, None).await?, &classes);
    Gateways::read(client)
        .await?
        .add_secrets(settings, &mut all);
    Ok(all)
}

/// `None` until the leader has written a readable one.
pub async fn report(client: &Client) -> Result<Option<Report>, ClientError> {
    let object = get(client, OWN_CONFIG_MAPS, REPORT_NAME).await?;
    let json = object.field(["data", REPORT_KEY]).as_str();
    Ok(json.and_then(|json| serde_json::from_str(json).ok()))
}

/// A value of a Secret, if it is text.
pub(crate) fn data(secret: &Value, key: &str) -> Option<String> {
    let encoded = secret.field(["data", key]).as_str()?;
    String::from_utf8(BASE64.decode(encoded.as_bytes()).ok()?).ok()
}

/// A JSON document in a Secret.
pub(crate) fn decode<T: DeserializeOwned>(
    secret: &Value,
    key: &'static str,
) -> Result<Option<T>, Error> {
    if secret.field(["data", key]).is_null() {
        return Ok(None);
    }
    let decoded = data(secret, key).and_then(|json| serde_json::from_str(&json).ok());
    decoded.ok_or_else(|| Error::Damaged {
        secret: text(secret, "/metadata/name").to_owned(),
        key,
    })
}

pub(crate) fn encode(document: &impl serde::Serialize) -> Result<String, Error> {
    Ok(BASE64.encode(&serde_json::to_vec(document)?))
}

/// The first 128 bits of a SHA-256, in hexadecimal.
pub(crate) fn digest(parts: &[&str]) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, parts.join("\n").as_bytes());
    let mut digits = HEXLOWER.encode(hash.as_ref());
    digits.truncate(32);
    digits
}
