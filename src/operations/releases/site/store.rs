//! Keeps the state and the plan of a trial in Secrets, which the API lets only the follower write.

use super::error::SiteError;
use super::plan::Plan;
use super::state::State;
use crate::index::TrustedKeys;
use crate::keys::PublicKey;
use coracle_client::informer::{self, Scope};
use coracle_client::{Client, ClientError};
use coracle_object::json_fields::{Fields, FieldsMut, text};
use data_encoding::BASE64;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use futures::StreamExt;
use http::Method;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::io::{self, BufReader, Read, Write};

pub const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
const NAME: &str = "coracle-release-state";
/// The Secret has a site's state.
/// - On: Secret in `kube-system` (type)
/// - Set by: The server that follows a channel
/// - Section: Field values
const STATE_TYPE: &str = "coracle.dev/release-state";
/// The Secret has the record of a release's trial.
/// - On: Secret in `kube-system` (type)
/// - Set by: The server that follows a channel
/// - Section: Field values
const PLAN_TYPE: &str = "coracle.dev/release-plan";
/// Small enough for the write budget of the smallest board.
const CHUNK_BYTES: usize = 256 << 10;
/// Two releases of the largest size, with the owners of their fields.
const PLAN_BYTES_MAX: u64 = 128 << 20;

pub async fn get(client: &Client, path: &str) -> Result<Option<Value>, ClientError> {
    match client.send_value(Method::GET, path, None).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => found.map(Some),
    }
}

pub async fn send(
    client: &Client,
    method: Method,
    path: &str,
    object: &Value,
) -> Result<Value, ClientError> {
    client
        .send_value(method, path, Some(("application/json", object)))
        .await
}

pub async fn delete(client: &Client, path: &str) -> Result<(), ClientError> {
    match send(
        client,
        Method::DELETE,
        path,
        &json!({"propagationPolicy": "Background"}),
    )
    .await
    {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

/// The collection of the object at `path`.
pub fn collection(path: &str) -> &str {
    path.rsplit_once('/')
        .map_or(path, |(collection, _)| collection)
}

pub fn named(name: &str) -> Scope {
    Scope {
        field_selector: Some(format!("metadata.name={name}")),
        ..Scope::default()
    }
}

fn secret(name: &str, kind: &str, content: &[u8]) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "type": kind, "data": {"content": BASE64.encode(content)}})
}

fn content(secret: &Value) -> io::Result<Vec<u8>> {
    let encoded = secret
        .field(["data", "content"])
        .as_str()
        .unwrap_or_default();
    BASE64.decode(encoded.as_bytes()).map_err(io::Error::other)
}

/// The release keys that this cluster trusts now. `None`: it follows no channel.
pub async fn trusted_keys(client: &Client) -> Result<Option<Vec<PublicKey>>, SiteError> {
    let state = Stored::load(client).await?.state;
    let Some(settings) = &state.settings else {
        return Ok(None);
    };

    let mut keys = TrustedKeys::configured(&settings.access()?.keys);
    keys.follow(&state.seen.key_changes, &[])?;
    Ok(Some(keys.trusted))
}

/// The state at one version. Every write is conditional on that version.
pub struct Stored {
    client: Client,
    /// `None`: the cluster has no state.
    version: Option<String>,
    state: State,
}

impl Stored {
    pub async fn load(client: &Client) -> Result<Stored, SiteError> {
        let mut stored = Stored {
            client: client.clone(),
            version: None,
            state: State::default(),
        };
        if let Some(secret) = get(client, &format!("{SECRETS}/{NAME}")).await? {
            stored.state = serde_json::from_slice(&content(&secret)?).map_err(SiteError::State)?;
            stored.version = Some(text(&secret, "/metadata/resourceVersion").to_owned());
        }
        Ok(stored)
    }

    /// Waits until this server's copy of the state meets the condition, or cannot be read.
    pub async fn until(client: &Client, condition: impl Fn(&State) -> bool) {
        let client = client.clone().with_cached_reads();
        let mut changes =
            informer::informer_at::<IgnoredAny>(&client, SECRETS.to_owned(), named(NAME));
        while changes.next().await.is_some()
            && Stored::load(&client)
                .await
                .is_ok_and(|stored| !condition(&stored.state))
        {}
    }

    pub fn exists(&self) -> bool {
        self.version.is_some()
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// Writes only if something changes.
    pub async fn update<T>(
        &mut self,
        change: impl FnOnce(&mut State) -> T,
    ) -> Result<T, SiteError> {
        let mut state = self.state.clone();
        let result = change(&mut state);
        if state != self.state {
            self.write(state).await?;
        }
        Ok(result)
    }

    async fn write(&mut self, state: State) -> Result<(), SiteError> {
        let mut object = secret(
            NAME,
            STATE_TYPE,
            &serde_json::to_vec(&state).map_err(SiteError::State)?,
        );
        let written = if let Some(version) = &self.version {
            object.set(["metadata", "resourceVersion"], version.as_str());
            send(
                &self.client,
                Method::PUT,
                &format!("{SECRETS}/{NAME}"),
                &object,
            )
            .await
        } else {
            send(&self.client, Method::POST, SECRETS, &object).await
        };

        let written = written.map_err(|error| {
            if error.is_conflict() {
                SiteError::Outdated
            } else {
                error.into()
            }
        })?;
        self.version = Some(text(&written, "/metadata/resourceVersion").to_owned());
        self.state = state;
        Ok(())
    }

    /// Fails without a quorum, and after another server has changed the state. It precedes changes of objects.
    pub async fn confirm(&self) -> Result<(), SiteError> {
        let client = self.client.clone().with_metadata_only();
        let secret = get(&client, &format!("{SECRETS}/{NAME}")).await?;
        let version = secret
            .as_ref()
            .map(|secret| text(secret, "/metadata/resourceVersion"));
        if version == self.version.as_deref() {
            Ok(())
        } else {
            Err(SiteError::Outdated)
        }
    }

    /// Returns the names of its Secrets.
    pub async fn write_plan(&self, plan: &Plan) -> Result<Vec<String>, SiteError> {
        self.remove_plans().await?;

        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&serde_json::to_vec(plan).map_err(SiteError::State)?)?;
        let packed = encoder.finish()?;

        let mut names = Vec::new();
        for chunk in packed.chunks(CHUNK_BYTES) {
            let name = format!("{NAME}-{:016x}", rand::random::<u64>());
            send(
                &self.client,
                Method::POST,
                SECRETS,
                &secret(&name, PLAN_TYPE, chunk),
            )
            .await?;
            names.push(name);
        }
        Ok(names)
    }

    /// `None`: somebody has deleted or damaged it.
    pub async fn read_plan(&self, names: &[String]) -> Result<Option<Plan>, SiteError> {
        let mut packed = Vec::new();
        for name in names {
            let Some(secret) = get(&self.client, &format!("{SECRETS}/{name}")).await? else {
                return Ok(None);
            };
            packed.extend(content(&secret)?);
        }

        let json = GzDecoder::new(packed.as_slice()).take(PLAN_BYTES_MAX);
        Ok(serde_json::from_reader(BufReader::new(json)).ok())
    }

    /// For a state without a trial.
    pub async fn remove_plans(&self) -> Result<(), SiteError> {
        self.confirm().await?;
        Ok(delete(
            &self.client,
            &format!("{SECRETS}?fieldSelector=type%3D{PLAN_TYPE}"),
        )
        .await?)
    }
}
