//! The state of all sites, as a hub shows it.

pub mod problems;
pub mod summary;

use coracle_client::{Client, ClientError};
use coracle_diagnosis::gather::fetch;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// It answers with a [`LiveState`].
pub const PATH: &str = "/coracle/sites";

/// What the Site objects do not say. The maps are by the sites' names.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LiveState {
    /// The approved sites that are not connected, with the time of the last contact if a server knows it.
    pub offline: BTreeMap<String, Option<String>>,
    /// The sites whose problems are all silenced at the hub.
    pub silenced_until: BTreeMap<String, String>,
    /// The progress of the releases that sites should run, without the lists of sites.
    pub rollouts: Vec<Value>,
    pub is_paused: bool,
    /// The problems of the rollouts and of the channel.
    pub problems: Vec<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout_error: Option<String>,
}

impl LiveState {
    /// `None` if the user may not read it.
    pub async fn fetch(client: &Client) -> Result<Option<LiveState>, ClientError> {
        match fetch(client, PATH, &[]).await {
            Err(error) if matches!(error.code(), Some(403 | 404)) => Ok(None),
            answer => serde_json::from_value(answer?)
                .map_err(|error| ClientError::Decode(error.to_string())),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum OverviewError {
    #[error("this cluster is no hub: start one of its servers with `coracle up --hub`")]
    NoHub,
    #[error("the hub has not started on this server")]
    NotStarted,
}
