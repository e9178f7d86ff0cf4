//! Serves the requests for operations, and lets the leader carry them out.

use crate::Node;
use axum::body::Body;
use coracle_api::User;
use coracle_api::status::{ApiError, ApiResult, json_response};
use coracle_client::ClientError;
use coracle_executor::{Clients, Error, Orders};
use coracle_orders::{PATH, PREVIEW_PATH, VERBS_PATH};
use http::{Method, Request, Response};
use serde::de::DeserializeOwned;
use serde_json::json;
use std::time::Duration;
use tokio::sync::watch;

/// Half of what the object of its record holds.
const ORDER_BYTES_MAX: usize = 512 << 10;
const READ_TIMEOUT: Duration = Duration::from_mins(1);

pub async fn answer(clients: &Clients, request: Request<Body>) -> ApiResult<Response<Body>> {
    let (head, body) = request.into_parts();
    let user: &User = head.extensions.get().ok_or_else(ApiError::unauthorized)?;
    let mut orders = Orders::of(clients, user);

    let path = head.uri.path();
    let id = (path
        .strip_prefix(PATH)
        .and_then(|rest| rest.strip_prefix('/')))
    .filter(|id| id.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    let parameter = |name: &str| {
        let mut pairs = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
        pairs.find_map(|(key, value)| (key == name).then_some(value))
    };

    let outcome = match (&head.method, path, id) {
        (&Method::GET, PATH, _) => orders.list().await.map(|all| json!(all)),
        (&Method::POST, PATH, _) => (orders.submit(&read(body).await?).await).map(|new| json!(new)),
        (&Method::POST, PREVIEW_PATH, _) => {
            let preview = orders.preview(&read(body).await?).await;
            preview.map(|preview| json!(preview))
        }
        (&Method::GET, VERBS_PATH, _) => {
            let (namespace, name) = (parameter("namespace"), parameter("name"));
            let namespace = namespace.unwrap_or_default();
            let verbs = orders.verbs(&namespace, name.as_deref()).await;
            verbs.map(|verbs| json!(verbs))
        }
        (&Method::GET, _, Some(id)) => orders.get(id).await.map(|found| json!(found)),
        (&Method::DELETE, _, Some(id)) => orders.end(id).await.map(|ended| json!(ended)),
        _ => return Err(ApiError::method_not_allowed()),
    };
    Ok(json_response(200, outcome.map_err(api_error)?.to_string()))
}

pub async fn read<T: DeserializeOwned>(body: Body) -> ApiResult<T> {
    let reading = tokio::time::timeout(READ_TIMEOUT, axum::body::to_bytes(body, ORDER_BYTES_MAX));
    let bytes = (reading
        .await
        .map_err(|_| ApiError::bad_request("the order is late"))?)
    .map_err(|_| ApiError::too_large("the order", ORDER_BYTES_MAX))?;
    serde_json::from_slice(&bytes)
        .map_err(|error| ApiError::bad_request(format!("the order is invalid: {error}")))
}

pub fn api_error(error: Error) -> ApiError {
    let message = error.to_string();
    match error {
        Error::Refused(_) => ApiError::bad_request(message),
        Error::Forbidden { .. } | Error::Api(ClientError::Status { code: 403, .. }) => {
            ApiError::forbidden(message)
        }
        Error::Unknown(_) => ApiError::expired(message),
        Error::Api(error) if error.is_transient() => ApiError::unavailable(message),
        Error::Api(_) | Error::Damaged { .. } => ApiError::internal(message),
    }
}

impl Node {
    pub(crate) fn start_operations(&mut self, leads: &watch::Receiver<bool>, clients: Clients) {
        self.run_leading("operations", leads, move |term| {
            let running = coracle_executor::run(clients.clone());
            async move {
                term.run_until_cancelled(running).await;
            }
        });
    }
}
