//! Has a node perform a step on its host.

use coracle_client::codecs::from_value;
use coracle_client::{Client, ClientError, encode_segment};
use coracle_records::host_step::{HostAnswer, HostStep, PATH};
use http::Method;
use serde_json::json;
use std::time::Duration;
use tokio::time::timeout;

/// A reboot's checks take a moment, and a dead board must not hold the other turns up.
const REBOOT_ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, thiserror::Error)]
pub enum HostError {
    #[error("it is not there, or its Coracle is too old ({0})")]
    Unknown(ClientError),
    #[error(transparent)]
    Api(ClientError),
}

pub async fn perform(
    client: &Client,
    node: &str,
    step: &HostStep,
) -> Result<HostAnswer, HostError> {
    let path = format!("/api/v1/nodes/{}/proxy{PATH}", encode_segment(node));
    let step = json!(step);
    let content = Some(("application/json", &step));
    match client.send_value(Method::POST, &path, content).await {
        Ok(answer) => from_value(&answer)
            .map_err(|error| HostError::Api(ClientError::Decode(error.to_string()))),
        Err(error) if error.is_not_found() => Err(HostError::Unknown(error)),
        Err(error) => Err(HostError::Api(error)),
    }
}

/// Why an action has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Failure {
    pub sentence: String,
    /// The host has answered, so nothing has begun there.
    pub is_refusal: bool,
}

/// For a reboot or its check.
pub async fn ask_for_reboot(client: &Client, node: &str, step: &HostStep) -> Result<(), Failure> {
    let (cause, is_refusal) =
        match timeout(REBOOT_ANSWER_TIMEOUT, perform(client, node, step)).await {
            Ok(Ok(answer)) if answer.has_succeeded => return Ok(()),
            // A step that the shutdown has killed says nothing.
            Ok(Ok(answer)) if !answer.errors.is_empty() => (answer.errors.trim().to_owned(), true),
            Ok(Err(error)) => (error.to_string(), false),
            Ok(Ok(_)) | Err(_) => ("it does not answer".to_owned(), false),
        };
    let sentence = format!("Node {node} cannot reboot now: {cause}.");
    Err(Failure {
        sentence,
        is_refusal,
    })
}
