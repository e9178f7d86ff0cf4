//! Serves the orders for nodes' maintenance, and lets the leader carry them through.

use crate::{Node, operations};
use axum::body::Body;
use coracle_api::User;
use coracle_api::status::{ApiError, ApiResult, json_response};
use coracle_client::Client;
use coracle_executor::Rights;
use coracle_maintenance::Error;
use coracle_orders::plan::Right;
use coracle_records::maintenance::{Order, PATH, PREVIEW_PATH, Purpose};
use http::{Method, Request, Response};
use serde_json::json;
use tokio::sync::watch;

/// A verb and a resource, in all namespaces.
type Step = (&'static str, &'static str);
const CORDON: Step = ("patch", "nodes");
const SEE_PODS: Step = ("list", "pods");
const EVICT: Step = ("create", "pods/eviction");
const REACH_HOST: Step = ("create", "nodes/proxy");

/// `client` has all rights.
pub async fn answer(client: &Client, request: Request<Body>) -> ApiResult<Response<Body>> {
    let (head, body) = request.into_parts();
    let user: &User = head.extensions.get().ok_or_else(ApiError::unauthorized)?;
    let path = head.uri.path();
    let node = path
        .strip_prefix(PATH)
        .and_then(|rest| rest.strip_prefix('/'));

    let outcome = match (&head.method, path, node) {
        (&Method::GET, PATH, _) => coracle_maintenance::read(client)
            .await
            .map(|record| json!(record)),
        (&Method::POST, PREVIEW_PATH, _) => {
            let order = authorized_order(client, user, body).await?;
            coracle_maintenance::preview(client, &order)
                .await
                .map(|preview| json!(preview))
        }
        (&Method::POST, PATH, _) => {
            let order = authorized_order(client, user, body).await?;
            coracle_maintenance::submit(client, &order)
                .await
                .map(|record| json!(record))
        }
        (&Method::DELETE, _, Some(node)) => {
            authorize(client, user, &[CORDON]).await?;
            coracle_maintenance::end(client, node)
                .await
                .map(|record| json!(record))
        }
        _ => return Err(ApiError::method_not_allowed()),
    };
    Ok(json_response(200, outcome.map_err(api_error)?.to_string()))
}

fn api_error(error: Error) -> ApiError {
    match error {
        Error::Refused(reasons) => ApiError::bad_request(reasons),
        Error::Api(error) if error.is_transient() => ApiError::unavailable(error.to_string()),
        other => ApiError::internal(other.to_string()),
    }
}

async fn authorized_order(client: &Client, user: &User, body: Body) -> ApiResult<Order> {
    let order: Order = operations::read(body).await?;
    let steps: &[Step] = match order.purpose {
        Purpose::SwitchOff => &[CORDON, SEE_PODS, EVICT],
        Purpose::Reboot => &[CORDON, SEE_PODS, EVICT, REACH_HOST],
    };
    authorize(client, user, steps).await?;
    Ok(order)
}

/// The leader lends nobody its rights.
async fn authorize(client: &Client, user: &User, steps: &[Step]) -> ApiResult<()> {
    let rights = steps
        .iter()
        .map(|(verb, resource)| Right::new(verb, resource, ""));
    let checked = Rights::of(client, user).require(&rights.collect()).await;
    checked.map_err(operations::api_error)
}

impl Node {
    pub(crate) fn start_node_maintenance(&mut self, leads: &watch::Receiver<bool>, client: Client) {
        self.run_leading("maintenance of nodes", leads, move |term| {
            let running = coracle_maintenance::run(client.clone());
            async move {
                term.run_until_cancelled(running).await;
            }
        });
    }
}
