//! Keeps the state and the plan of a trial in Secrets, which the API lets only the follower write.

use super::error::SiteError;
use super::plan::Plan;
use super::state::State;
use coracle_channel::PublicKey;
use coracle_channel::index::TrustedKeys;
use coracle_channel::site_objects::send;
use coracle_client::informer::{self, Scope};
use coracle_client::stored::{self, DataObject, Document, NAMESPACE};
use coracle_client::{Client, ClientError, optional};
use data_encoding::BASE64;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use futures::StreamExt;
use http::Method;
use k8s_openapi::api::core::v1::Secret;
use serde::de::IgnoredAny;
use serde_json::json;
use std::io::{BufReader, Read, Write};

const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
const NAME: &str = "coracle-release-state";
const KEY: &str = "content";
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

pub async fn delete(client: &Client, path: &str) -> Result<(), ClientError> {
    let options = json!({"propagationPolicy": "Background"});
    optional(send(client, Method::DELETE, path, &options).await).map(drop)
}

/// The collection of the object at `path`.
pub fn collection(path: &str) -> &str {
    path.rsplit_once('/')
        .map_or(path, |(collection, _)| collection)
}

/// The release keys that this cluster trusts now. `None`: it follows no channel.
pub async fn trusted_keys(client: &Client) -> Result<Option<Vec<PublicKey>>, SiteError> {
    let state = Stored::load(client).await?.into_state();
    let Some(settings) = &state.settings else {
        return Ok(None);
    };

    let mut keys = TrustedKeys::configured(&settings.access()?.keys);
    keys.follow(&state.seen.key_changes, &[])?;
    Ok(Some(keys.trusted))
}

/// The follower calls `confirm` before it changes objects.
pub type Stored = stored::Stored<State>;

impl Document for State {
    type Object = Secret;
    type Error = SiteError;

    const NAME: &str = NAME;
    const KEY: &str = KEY;
    const SECRET_TYPE: &str = STATE_TYPE;

    fn damaged(cause: serde_json::Error) -> SiteError {
        SiteError::State(cause)
    }

    fn outdated(_: ClientError) -> SiteError {
        SiteError::Outdated
    }
}

/// Waits until this server's copy of the state meets the condition, or cannot be read.
pub async fn until(client: &Client, condition: impl Fn(&State) -> bool) {
    let client = client.clone().with_cached_reads();
    let mut changes =
        informer::informer_at::<IgnoredAny>(&client, SECRETS.to_owned(), Scope::named(NAME));
    while changes.next().await.is_some()
        && Stored::load(&client)
            .await
            .is_ok_and(|stored| !condition(stored.state()))
    {}
}

/// Returns the names of its Secrets.
pub async fn write_plan(stored: &Stored, plan: &Plan) -> Result<Vec<String>, SiteError> {
    remove_plans(stored).await?;

    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(2));
    encoder.write_all(&serde_json::to_vec(plan).map_err(SiteError::State)?)?;
    let packed = encoder.finish()?;

    let mut names = Vec::new();
    for chunk in packed.chunks(CHUNK_BYTES) {
        let name = format!("{NAME}-{:016x}", rand::random::<u64>());
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name},
            "type": PLAN_TYPE, "data": {KEY: BASE64.encode(chunk)},
        });
        send(stored.client(), Method::POST, SECRETS, &secret).await?;
        names.push(name);
    }
    Ok(names)
}

/// `None`: somebody has deleted or damaged it.
pub async fn read_plan(stored: &Stored, names: &[String]) -> Result<Option<Plan>, SiteError> {
    let mut packed = Vec::new();
    for name in names {
        let found = stored.client().get::<Secret>(Some(NAMESPACE), name).await;
        let Some(secret) = optional(found)? else {
            return Ok(None);
        };
        packed.extend(secret.value(KEY).unwrap_or_default());
    }

    let json = GzDecoder::new(packed.as_slice()).take(PLAN_BYTES_MAX);
    Ok(serde_json::from_reader(BufReader::new(json)).ok())
}

/// For a state without a trial.
pub async fn remove_plans(stored: &Stored) -> Result<(), SiteError> {
    stored.confirm().await?;
    Ok(delete(
        stored.client(),
        &format!("{SECRETS}?fieldSelector=type%3D{PLAN_TYPE}"),
    )
    .await?)
}
