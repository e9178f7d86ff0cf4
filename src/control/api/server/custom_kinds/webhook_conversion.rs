//! Converts objects of custom kinds by the webhook that their definition names.
//!
//! Objects are converted when they have been read from the store, and again before they are written. In between
//! everything works with the client's version. Objects that are in the right version already are not sent.

use super::CustomKinds;
use crate::Api;
use crate::kinds::custom::CustomVersion;
use crate::kinds::custom::conversion::{
    header, is_normalized, lacks_default_status, normalize_stored,
};
use crate::kinds::objects::managed_fields;
use crate::kinds::{Kind, qualified};
use crate::server::encoding::encode::{self, encode};
use crate::server::outbound::{Endpoint, JsonClient, Outbound, OutboundError};
use crate::server::webhook_health::ConfiguredWebhook;
use crate::status::{ApiError, ApiResult};
use crate::stored::decode_stored;
use bytes::Bytes;
use coracle_custom_resources::Definition;
use coracle_object::json_fields::Fields;
use coracle_store::{Body, Revision};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;
use uuid::Uuid;

/// Upstream's time limit for an answer.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Size of the objects in a request, unless a single one is larger. Decoded, they take several times as much memory.
const BATCH_BYTES: usize = 512 * 1024;

/// Requests that the webhook of a definition handles at the same time. Further ones wait.
pub const CONCURRENT_REQUESTS: usize = 8;

/// Converts between the versions of a kind.
pub struct Converter<'k> {
    kind: &'k Kind,
    custom: &'k CustomVersion,
    definition: Arc<Definition>,
    revision: Revision,
    outbound: Outbound,
    clients: Arc<WebhookClients>,
}

impl Api {
    /// `None`: objects of this kind are converted without a webhook, or not at all.
    pub(crate) fn converter<'k>(&self, kind: &'k Kind) -> Option<Converter<'k>> {
        let custom = kind
            .strategy
            .custom()
            .filter(|custom| custom.has_webhook())?;
        let (revision, definition) = custom.definition()?;
        definition.webhook.is_some().then(|| Converter {
            kind,
            custom,
            definition,
            revision,
            outbound: self.inner.outbound.clone(),
            clients: self.inner.custom_kinds.clients.clone(),
        })
    }

    /// A stored object in the version of `kind`, unless that takes no webhook: then readers convert it.
    pub(crate) async fn converted(&self, kind: &Kind, mut json: Bytes) -> ApiResult<Bytes> {
        if let Some(converter) = self.converter(kind) {
            converter.convert_stored(vec![&mut json]).await?;
        }
        Ok(json)
    }

    /// Encodes an object for the store, in the version in which it is stored.
    pub(crate) async fn encode(&self, kind: &Kind, object: &Value) -> ApiResult<Body> {
        let Some(custom) = kind.strategy.custom() else {
            return encode(object);
        };
        match self.converter(kind) {
            Some(converter) => encode(&converter.to_stored(object.clone()).await?),
            None => encode(&custom.to_stored(object.clone())),
        }
    }
}

impl Converter<'_> {
    /// Brings objects from the store into the version of the kind.
    pub async fn convert_stored(&self, objects: Vec<&mut Bytes>) -> ApiResult<()> {
        let version = self.custom.version;
        let (mut permit, mut batch, mut bytes) = (None, Vec::new(), 0);
        for json in objects {
            let has_version = header(json).is_some_and(|(found, _)| found == version);
            if has_version && is_normalized(&self.definition, self.revision, json) {
                continue;
            }
            if permit.is_none() && !has_version {
                permit = Some(self.permit().await?);
            }
            if bytes + json.len() > BATCH_BYTES {
                self.convert_batch(std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
            bytes += json.len();
            // Skip objects that cannot be decoded; the error is reported when the response is encoded.
            let Ok(mut object) = decode_stored(json) else {
                continue;
            };
            normalize_stored(&self.definition, self.revision, &mut object);
            batch.push((json, object));
        }
        self.convert_batch(batch).await
    }

    async fn convert_batch(&self, batch: Vec<(&mut Bytes, Value)>) -> ApiResult<()> {
        let (places, objects): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let converted = self.convert(objects, self.custom.version).await?;
        for (json, object) in places.into_iter().zip(&converted) {
            *json = encode::as_stored(object);
        }
        Ok(())
    }

    /// The object in the version in which it is stored.
    pub async fn to_stored(&self, mut object: Value) -> ApiResult<Value> {
        let Some(stored) = self.definition.stored_version() else {
            return Ok(object);
        };
        if *object.field("apiVersion") == format!("{}/{}", self.definition.group, stored.name) {
            if lacks_default_status(stored, &object) {
                stored.default(&mut object);
            }
            return Ok(object);
        }
        let _permit = self.permit().await?;
        let mut converted = self.convert(vec![object], &stored.name).await?.remove(0);
        // Readers of this version copy it.
        stored.default(&mut converted);
        Ok(converted)
    }

    /// Objects in another version, from a webhook that may be busy with other requests.
    pub async fn to_version(&self, objects: Vec<Value>, version: &str) -> ApiResult<Vec<Value>> {
        let _permit = self.permit().await?;
        self.convert(objects, version).await
    }

    async fn permit(&self) -> ApiResult<SemaphorePermit<'_>> {
        let permit = timeout(TIMEOUT, self.custom.slot.conversions.acquire()).await;
        permit.ok().and_then(Result::ok).ok_or_else(|| {
            ApiError::unavailable(format!(
                "the conversion webhook of {} has too many requests: try again",
                qualified(self.kind)
            ))
        })
    }

    async fn convert(&self, mut objects: Vec<Value>, version: &str) -> ApiResult<Vec<Value>> {
        let api_version = format!("{}/{version}", self.definition.group);
        let others = objects.iter_mut();
        let others = others.filter(|object| object["apiVersion"] != api_version);
        let mut others: Vec<&mut Value> = others.collect();
        let Some(webhook) = self
            .definition
            .webhook
            .as_ref()
            .filter(|_| !others.is_empty())
        else {
            return Ok(objects);
        };
        // They are as large as the rest of an object, and would only come back.
        let owners = others
            .iter_mut()
            .map(|object| managed_fields::detach(object));
        let owners: Vec<_> = owners.collect();
        let sent = others.iter_mut().map(|object| object.take()).collect();
        let request = webhook.request(&Uuid::new_v4().to_string(), &api_version, sent);
        let failed =
            |error: OutboundError| ApiError::unclassified(webhook.failure(&request, error));
        let client = self
            .clients
            .get(
                &self.custom.slot.name,
                self.revision,
                &webhook.client_config,
                &self.outbound,
            )
            .map_err(failed)?;
        let answer = client.post(&request, TIMEOUT).await.map_err(failed)?;
        let converted = webhook.accept(&request, answer);
        client.history.answered(&converted);
        let converted = converted.map_err(ApiError::unclassified)?;
        for ((place, mut object), owners) in others.into_iter().zip(converted).zip(owners) {
            if let Some(version) = self.definition.version(version) {
                let _ = version.prune(&mut object);
            }
            managed_fields::attach(owners, &mut object);
            *place = object;
        }
        Ok(objects)
    }
}

/// The clients of conversion webhooks, which keep their connections: by the definition's name, with its revision.
#[derive(Default)]
pub(super) struct WebhookClients(Mutex<BTreeMap<String, (Revision, Arc<JsonClient>)>>);

impl WebhookClients {
    fn get(
        &self,
        name: &str,
        revision: Revision,
        config: &Value,
        outbound: &Outbound,
    ) -> Result<Arc<JsonClient>, OutboundError> {
        let mut clients = self.0.lock();
        if let Some((created, client)) = clients.get(name)
            && *created == revision
        {
            return Ok(client.clone());
        }

        let client = Arc::new(JsonClient::new(
            outbound.clone(),
            Endpoint::from_client_config(config)?,
        )?);
        clients.insert(name.to_owned(), (revision, client.clone()));
        Ok(client)
    }

    pub(super) fn remove(&self, name: &str) {
        self.0.lock().remove(name);
    }
}

impl CustomKinds {
    /// Compiles no schema.
    pub(crate) fn conversion_webhooks(
        &self,
        outbound: &Outbound,
    ) -> ApiResult<Vec<ConfiguredWebhook>> {
        let state = self.current()?;
        let webhooks = state.definitions.iter().filter_map(|(name, served)| {
            let revision = Revision(served.slot.revision.load(Ordering::Relaxed));
            let client = self
                .clients
                .get(name, revision, served.webhook.as_ref()?, outbound);
            Some(ConfiguredWebhook {
                kind: "CustomResourceDefinition",
                name: name.clone(),
                webhook: String::new(),
                client: client.map_err(|error| error.to_string()),
            })
        });
        Ok(webhooks.collect())
    }
}
