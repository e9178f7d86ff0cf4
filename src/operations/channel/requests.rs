//! What an operator asks of one site. The verbs write it to a ConfigMap, which the follower only reads.

use crate::site_objects::{CONFIG_MAPS, get};
use coracle_client::{Client, ClientError, PatchType};
use coracle_object::json_fields::map;
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub const NAME: &str = "coracle-release-requests";
const VALUE_PREFIX: &str = "value.";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Requests {
    /// A release's number. Text that is no number pins the site to 0, so that it stays where it is and says so.
    pub pin: Option<u64>,
    pub values: BTreeMap<String, String>,
    pub inputs: Inputs,
}

/// The requests under which a release was tried. A change makes it worth another trial.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Inputs {
    /// A checksum; empty without values.
    pub values: String,
    pub retry: String,
    pub repair: String,
}

pub enum Request {
    Retry,
    Repair,
    Pin(Option<u64>),
    /// `None` removes a value.
    Values(BTreeMap<String, Option<String>>),
}

impl Requests {
    pub async fn read(client: &Client) -> Result<Requests, ClientError> {
        let found = get(client, &format!("{CONFIG_MAPS}/{NAME}")).await?;
        Ok(Requests::of(&found.unwrap_or_default()))
    }

    pub fn of(config_map: &Value) -> Requests {
        let mut requests = Requests::default();
        for (key, value) in map(config_map, "/data") {
            let value = value.as_str().unwrap_or_default().to_owned();
            match key.as_str() {
                "pin" => requests.pin = Some(value.parse().unwrap_or(0)),
                "retry" => requests.inputs.retry = value,
                "repair" => requests.inputs.repair = value,
                _ => requests.values.extend(
                    key.strip_prefix(VALUE_PREFIX)
                        .map(|name| (name.to_owned(), value)),
                ),
            }
        }

        if !requests.values.is_empty() {
            requests.inputs.values = super::pod_specs::checksum(&json!(requests.values));
        }
        requests
    }
}

impl Request {
    pub async fn send(self, client: &Client) -> Result<(), ClientError> {
        let token = format!("{:016x}", rand::random::<u64>());
        let data = match self {
            Request::Retry => json!({"retry": token}),
            Request::Repair => json!({"repair": token}),
            Request::Pin(number) => json!({"pin": number.map(|number| number.to_string())}),
            Request::Values(values) => values
                .into_iter()
                .map(|(name, value)| (format!("{VALUE_PREFIX}{name}"), value))
                .collect(),
        };

        let empty = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}});
        match crate::site_objects::send(client, Method::POST, CONFIG_MAPS, &empty).await {
            Err(error) if !error.is_conflict() => return Err(error),
            _ => {}
        }

        let patch = json!({"data": data});
        let content = Some((PatchType::Merge.content_type(), &patch));
        client
            .send_value(Method::PATCH, &format!("{CONFIG_MAPS}/{NAME}"), content)
            .await
            .map(drop)
    }
}
