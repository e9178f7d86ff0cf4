//! Lists, cancels and forgets operations.

use super::watch::POLL;
use coracle_client::{Client, ClientError, encode_segment};
use coracle_kubectl::connect::Session;
use coracle_orders::{Operation, PATH};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub fn path(id: &str) -> String {
    format!("{PATH}/{}", encode_segment(id))
}

pub async fn call<T: DeserializeOwned>(
    client: &Client,
    method: Method,
    path: &str,
    body: Option<&Value>,
) -> Result<T, ClientError> {
    let content = body.map(|body| ("application/json", body));
    let answer = client.send_value(method, path, content).await?;
    serde_json::from_value(answer).map_err(|error| ClientError::Decode(error.to_string()))
}

pub async fn list(client: &Client) -> Result<Vec<Operation>, ClientError> {
    call(client, Method::GET, PATH, None).await
}

/// A server of 0.4.0 has none.
pub async fn known(client: &Client) -> Result<Vec<Operation>, ClientError> {
    match list(client).await {
        Err(error) if matches!(error.code(), Some(403 | 404)) => Ok(Vec::new()),
        listed => listed,
    }
}

/// Cancels an open operation, and returns when it has ended. Its own client still has to learn of that, so the record stays.
async fn cancel(client: &Client, id: &str) -> Result<(), ClientError> {
    match call::<Operation>(client, Method::DELETE, &path(id), None).await {
        Err(error) if error.code() == Some(410) => return Ok(()),
        cancelled => drop(cancelled?),
    }

    let is_open = |other: &Operation| other.id == id && !other.state.has_ended();
    while list(client).await?.iter().any(is_open) {
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

pub async fn dismiss(client: &Client, id: &str) -> Result<(), ClientError> {
    cancel(client, id).await?;
    forget(client, id).await;
    Ok(())
}

/// Returns when these operations have ended.
pub async fn cancel_all(
    session: &Session,
    is_meant: impl Fn(&Operation) -> bool,
) -> Result<(), anyhow::Error> {
    for operation in known(&session.client).await? {
        if is_meant(&operation) && !operation.state.has_ended() {
            anyhow::ensure!(!operation.is_exclusive, "{}", operation.refusal());
            eprintln!("This cancels the {}, which has not ended.", operation.title);
            cancel(&session.client, &operation.id).await?;
        }
    }
    Ok(())
}

/// Tells `status` that somebody has seen the end. A later order removes a record that stays.
pub async fn forget(client: &Client, id: &str) {
    let _ = client.send_value(Method::DELETE, &path(id), None).await;
}
