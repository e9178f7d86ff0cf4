//! Serves `POST /coracle/apply?namespace=NAME&dryRun=All`: applies the manifests in the body as `coracle apply` does,
//! and reports the outcome for each object. Every read and write is the user's own request.

mod applier;
mod changes;
mod manifests;
mod prerequisites;
mod problems;
mod report;

use crate::user_client::Factory;
use applier::Applier;
use axum::body::Body;
use coracle_api::User;
use coracle_api::status::{ApiError, ApiResult, json_response};
use coracle_client::Client;
use coracle_object::names;
use coracle_shares::{Pool, Resource};
use futures::StreamExt;
use http::{HeaderMap, Method, Request, Response, header};
use report::{Entry, Report};
use serde_json::json;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

pub const PATH: &str = "/coracle/apply";

/// Enough for an operator with its definitions.
const TEXT_BYTES_MAX: usize = 2 << 20;
/// A stalled upload must not keep its permit.
const UPLOAD_TIMEOUT: Duration = Duration::from_mins(1);
/// Each request holds its objects in memory. The pool has one more for other users.
const REQUESTS_PER_USER: usize = 2;
const REQUESTS: Resource = Resource {
    name: "requests that apply manifests",
    remedy: "send one after the other; further ones get 429",
};

#[derive(Clone)]
pub struct ApplyApi {
    requests: Pool,
}

impl Default for ApplyApi {
    fn default() -> ApplyApi {
        ApplyApi {
            requests: Pool::for_share(REQUESTS, REQUESTS_PER_USER),
        }
    }
}

impl ApplyApi {
    pub async fn answer(
        self,
        client_of: Factory,
        request: Request<Body>,
    ) -> ApiResult<Response<Body>> {
        let (head, body) = request.into_parts();
        let user: &User = head.extensions.get().ok_or_else(ApiError::unauthorized)?;
        if head.method != Method::POST {
            return Err(ApiError::method_not_allowed());
        }
        check_content_type(&head.headers)?;
        let options = Options::parse(head.uri.query().unwrap_or_default())?;

        let permit = self.requests.try_acquire(&user.share_name());
        let permit = permit.ok_or_else(|| {
            ApiError::too_many_requests(
                "this server is busy with other manifests: try again when they are done",
            )
        })?;
        let text = tokio::time::timeout(UPLOAD_TIMEOUT, read_text(body)).await;
        let text =
            text.map_err(|_| ApiError::bad_request("the text took too long to arrive"))??;

        // A task of its own, so that an apply outlives its client. A preview ends with it.
        let client = client_of(user.clone());
        let abandoned = CancellationToken::new();
        let _guard = options.is_dry_run.then(|| abandoned.clone().drop_guard());
        let work = async move {
            let _permit = permit;
            run(client, text, options, &abandoned).await
        };
        let report = coracle_containment::spawn(coracle_containment::inherit(work)).await;

        let report = report.flatten();
        let report = report.map_err(|error| ApiError::internal(error.to_string()))?;
        Ok(json_response(200, json!(report).to_string()))
    }
}

async fn run(
    client: Client,
    text: String,
    options: Options,
    abandoned: &CancellationToken,
) -> Result<Report, tokio::task::JoinError> {
    let manifests = coracle_containment::spawn_blocking(move || manifests::parse(&text)).await?;
    let entries = match manifests {
        Ok(manifests) => {
            let applying = Applier::new(&client, options).apply_all(manifests);
            let entries = abandoned.run_until_cancelled(Box::pin(applying)).await;
            entries.unwrap_or_default()
        }
        Err(problem) => vec![Entry::of_text(problem)],
    };
    Ok(Report { entries })
}

struct Options {
    /// For objects that name none.
    namespace: String,
    is_dry_run: bool,
}

impl Options {
    /// Refuses unknown parameters, because a misspelled `dryRun` would write.
    fn parse(query: &str) -> ApiResult<Options> {
        let mut options = Options {
            namespace: "default".to_owned(),
            is_dry_run: false,
        };
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            match (&*name, &*value) {
                ("namespace", namespace) => namespace.clone_into(&mut options.namespace),
                ("dryRun", "All") => options.is_dry_run = true,
                _ => {
                    return Err(ApiError::bad_request(format!(
                        "unknown parameter {name}={value}: use namespace=NAME and dryRun=All"
                    )));
                }
            }
        }

        names::check_label(&options.namespace).map_err(|why| {
            let namespace = &options.namespace;
            ApiError::bad_request(format!("the namespace {namespace:?} is invalid: {why}"))
        })?;
        Ok(options)
    }
}

/// Another site's page could post plain text with the browser's client certificate, but not these types.
fn check_content_type(headers: &HeaderMap) -> ApiResult<()> {
    let value = headers.get(header::CONTENT_TYPE);
    let value = value.and_then(|value| value.to_str().ok());
    match value.and_then(|value| value.split(';').next()) {
        Some("application/yaml" | "application/json") => Ok(()),
        _ => Err(ApiError::unsupported_media_type(
            "send the manifests as application/yaml or application/json",
        )),
    }
}

async fn read_text(body: Body) -> ApiResult<String> {
    let mut bytes = Vec::new();
    let mut chunks = body.into_data_stream();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(unreadable)?;
        if bytes.len() + chunk.len() > TEXT_BYTES_MAX {
            return Err(ApiError::too_large("the text", TEXT_BYTES_MAX));
        }
        bytes.extend_from_slice(&chunk);
    }
    coracle_object::text::decode(bytes).map_err(unreadable)
}

fn unreadable(error: impl std::fmt::Display) -> ApiError {
    ApiError::bad_request(format!("cannot read the text: {error}"))
}
