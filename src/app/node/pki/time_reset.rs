//! `coracle certs reset-time`: lowers the time floor of all nodes, after a wrong time has expired their certificates.
//!
//! It uses the one service that is open to a peer whose certificate seems expired, and needs no quorum.

use axum::body::Body;
use coracle_api::status::{ApiError, json_response};
use coracle_mesh::rpc::{self, Message, Router};
use coracle_mesh::{Mesh, Peer, Reason, Refusal, Service};
use http::{Response, Uri};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct LowerTimeFloor {
    unix_seconds: u64,
}

impl Message for LowerTimeFloor {
    const NUMBER: u16 = 7;
    type Answer = ();
}

/// Adds the handler for a server's request.
pub fn accept(router: Router, mesh: Mesh) -> Router {
    router.on(move |from: Peer, LowerTimeFloor { unix_seconds }| {
        let answer = if from.server {
            lower(mesh.clone(), unix_seconds);
            Ok(())
        } else {
            Err(Refusal::new(Reason::Forbidden, "only servers set the time"))
        };
        async { answer }
    })
}

fn lower(mesh: Mesh, unix_seconds: u64) {
    tracing::warn!("an operator has lowered the time floor to at most {unix_seconds}");
    mesh.time().lower(unix_seconds);
    coracle_containment::spawn(async move {
        // Until all have lowered theirs, two servers could raise this one again.
        tokio::time::sleep(DEADLINE).await;
        mesh.time()
            .lower(unix_seconds.saturating_add(DEADLINE.as_secs()));
        // A connection remembers that its certificate seemed expired.
        for peer in mesh.peers() {
            mesh.reconnect(peer.id);
        }
    });
}

/// Answers `POST /coracle/time?now=SECONDS` with the peers that have followed, and those that have not.
pub async fn answer(mesh: &Mesh, uri: &Uri) -> Response<Body> {
    let now = uri
        .query()
        .and_then(|query| query.strip_prefix("now=")?.parse().ok());
    let Some(unix_seconds) = now else {
        return ApiError::bad_request("the query must be now=SECONDS, counted from 1970")
            .into_response();
    };
    lower(mesh.clone(), unix_seconds);
    let (peers, request) = (mesh.peers(), LowerTimeFloor { unix_seconds });
    let calls = peers
        .iter()
        .map(|peer| rpc::call(mesh, peer.id, Service::Identity, &request, DEADLINE));
    let answers = futures::future::join_all(calls).await;
    let reached = answers.iter().filter(|answer| answer.is_ok()).count();
    json_response(
        200,
        json!({"nodes": reached + 1, "missed": answers.len() - reached}).to_string(),
    )
}
