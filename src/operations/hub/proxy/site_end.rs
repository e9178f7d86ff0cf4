//! Answers the hub's requests at a site, within the site's ceiling.

use super::headers::{self, Caller};
use super::paths::stays_inside;
use super::relay::{BUFFER_BYTES, relay};
use crate::{Agent, Stream, StreamKind};
use axum::body::Body;
use coracle_api::Api;
use coracle_api::server::sites::Access;
use coracle_api::status::ApiError;
use coracle_hub_api::Access as Ceiling;
use coracle_streaming::http_tunnel::serve_requests;
use http::{Request, Response};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Time for the end of a response to cross a slow link. The hub closes the stream when it has all of it.
const LINGER: Duration = Duration::from_mins(5);

struct SiteEnd {
    api: Api,
    agent: Agent,
}

/// Lets the hub of `agent` reach `api` until `stop`. A change of the ceiling ends the link, and with it all open
/// requests.
pub fn serve(api: Api, agent: &Agent, stop: CancellationToken) -> impl Future<Output = ()> + use<> {
    let end = Arc::new(SiteEnd {
        api,
        agent: agent.clone(),
    });

    // The agent's own handler must not keep the agent and the store alive.
    let weak = Arc::downgrade(&end);
    agent.serve(StreamKind::Api, move |stream| {
        Box::pin(serve_stream(weak.clone(), stream))
    });

    async move {
        stop.cancelled().await;
        drop(end);
    }
}

async fn serve_stream(end: Weak<SiteEnd>, stream: Stream) {
    let Some(end) = end.upgrade() else {
        return;
    };

    let (http, local) = tokio::io::duplex(BUFFER_BYTES);
    let serving = serve_requests(http, |request| Box::pin(end.answer(request)));
    tokio::join!(serving, relay(local, stream, LINGER));
}

impl SiteEnd {
    async fn answer(&self, mut request: Request<Body>) -> Response<Body> {
        let Some(caller) = Caller::read(request.headers()) else {
            return ApiError::bad_request("the hub has named no user and access").into_response();
        };
        if !stays_inside(request.uri().path()) {
            return ApiError::bad_request("the hub has sent a path that is not in normal form")
                .into_response();
        }

        let access = match self.agent.access() {
            Ceiling::None => None,
            Ceiling::View => Some(Access::View),
            Ceiling::Admin => Some(caller.access),
        };
        *request.headers_mut() = headers::to_site(request.headers());
        self.api
            .handle_from_hub(&caller.person, access, request)
            .await
    }
}
