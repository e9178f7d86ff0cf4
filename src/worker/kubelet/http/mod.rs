//! The kubelet's HTTP interface, called by the API server for `pods/log`, `pods/exec`, `pods/attach`,
//! `pods/portforward` and `nodes/proxy`, and for requests to the kubelet's own port.
//!
//! Errors are `Status` objects with upstream's messages, so that the API server can return them unchanged.

mod board;
mod claims;
mod covered_files;
mod history;
mod host;
mod host_logs;
mod images;
mod info;
mod log_query;
mod logs;
mod ping;
mod pod_check;
mod port_forward;
mod remote;
mod run;
mod service_control;
mod stats;

use crate::inventory::{PodView, Pods};
use crate::resources::stats::Stats;
use crate::sync::context::Context;
use ::http::{Response, StatusCode};
use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use std::sync::Arc;
use tokio::sync::watch;

#[derive(Clone)]
struct Server {
    ctx: Arc<Context>,
    pods: Arc<Pods>,
    stats: Arc<Stats>,
}

pub fn router(ctx: Arc<Context>, pods: Arc<Pods>, stats: Arc<Stats>) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "ok" }))
        .route(
            "/containerLogs/{namespace}/{pod}/{container}",
            get(logs::container_logs),
        )
        .route(
            "/exec/{namespace}/{pod}/{container}",
            get(remote::exec).post(remote::exec),
        )
        .route(
            "/attach/{namespace}/{pod}/{container}",
            get(remote::attach).post(remote::attach),
        )
        .route("/run/{namespace}/{pod}/{container}", post(run::run))
        .route(
            "/portForward/{namespace}/{pod}",
            get(port_forward::port_forward).post(port_forward::port_forward),
        )
        .route("/images", get(images::list).delete(images::remove))
        .route("/images/export", post(images::export))
        .route("/images/pull", post(images::pull))
        .route("/images/import", post(images::import))
        .route("/volumes/{volume}/accept-loss", post(claims::accept_loss))
        .route(
            coracle_replication::deleted::PATH,
            get(claims::list_deleted),
        )
        .route(
            "/deleted-claims/{name}",
            axum::routing::delete(claims::discard_deleted),
        )
        .route("/deleted-claims/{name}/hold", post(claims::hold_deleted))
        .route(
            "/deleted-claims/{name}/adoption/{volume}",
            get(claims::adoption),
        )
        .route("/network/ping", get(ping::echo))
        .route("/network/listeners", get(info::listeners))
        .route("/pods", get(info::pods))
        .route(coracle_records::compose::CHECK_PATH, post(pod_check::check))
        .route("/runningpods", get(info::running_pods))
        .route("/runningpods/", get(info::running_pods))
        .route("/configz", get(info::configuration))
        .route(coracle_records::host_step::PATH, post(host::perform))
        .route(coracle_history::NODE_PATH, get(history::read))
        .route("/logs/", get(host_logs::serve))
        .route("/logs/{*path}", get(host_logs::serve))
        .route("/stats/summary", get(stats::stats_summary))
        .route("/stats/board", get(board::report))
        .route("/metrics", get(stats::metrics))
        .route("/metrics/cadvisor", get(stats::cadvisor))
        .route("/metrics/resource", get(stats::resource))
        .route("/metrics/probes", get(stats::probes))
        .with_state(Server { ctx, pods, stats })
}

/// An error response.
struct HttpError {
    code: StatusCode,
    reason: &'static str,
    message: String,
}

impl HttpError {
    fn bad_request(message: String) -> HttpError {
        HttpError {
            code: StatusCode::BAD_REQUEST,
            reason: "BadRequest",
            message,
        }
    }
    fn not_found(message: String) -> HttpError {
        HttpError {
            code: StatusCode::NOT_FOUND,
            reason: "NotFound",
            message,
        }
    }
    fn internal(message: String) -> HttpError {
        HttpError {
            code: StatusCode::INTERNAL_SERVER_ERROR,
            reason: "InternalError",
            message,
        }
    }
}

impl axum::response::IntoResponse for HttpError {
    fn into_response(self) -> Response<Body> {
        let status = Status {
            status: Some("Failure".to_string()),
            message: Some(self.message),
            reason: Some(self.reason.to_string()),
            code: Some(i32::from(self.code.as_u16())),
            ..Status::default()
        };
        let bytes = serde_json::to_vec(&status).unwrap_or_default();
        let mut response = Response::new(Body::from(bytes));
        *response.status_mut() = self.code;
        response.headers_mut().insert(
            ::http::header::CONTENT_TYPE,
            ::http::HeaderValue::from_static("application/json"),
        );
        response
    }
}

impl Server {
    async fn pod(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<watch::Receiver<PodView>, HttpError> {
        let found = self.pods.find_recovered(namespace, name).await;
        found.ok_or_else(|| {
            HttpError::not_found(format!(
                "pod \"{name}\" does not exist in namespace \"{namespace}\" on this node"
            ))
        })
    }
}

/// The decoded query parameters, in order. Bounded by the HTTP server's limit for the request line.
fn query(uri: &::http::Uri) -> Vec<(String, String)> {
    form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes())
        .into_owned()
        .collect()
}

fn value<'a>(query: &'a [(String, String)], name: &str) -> Option<&'a str> {
    query
        .iter()
        .find(|(k, _)| k == name)
        .map(|(_, v)| v.as_str())
}

/// Parses a boolean parameter like the API server: false if absent.
fn flag(query: &[(String, String)], name: &str) -> bool {
    value(query, name).is_some_and(coracle_object::url::is_true)
}
