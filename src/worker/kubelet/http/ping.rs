//! Sends ICMP echo requests from this node or one of its pods, for `coracle net ping` and `trace`.

use super::{HttpError, Server, query, value};
use ::http::{HeaderValue, Request, Response, header};
use axum::body::Body;
use axum::extract::State;
use coracle_network::ping::ping;
use std::fs::File;
use std::sync::Arc;

/// `?to=ADDRESS[&namespace=NAMESPACE&pod=POD][&bytes=BYTES]`
pub async fn echo(
    State(server): State<Server>,
    request: Request<Body>,
) -> Result<Response<Body>, HttpError> {
    let query = query(request.uri());
    let number = |name| value(&query, name).map(str::parse::<usize>).transpose();
    let to = value(&query, "to").and_then(|to| to.parse().ok());
    let (Some(to), Ok(bytes)) = (to, number("bytes")) else {
        return Err(HttpError::bad_request(
            "to must be an IP address, and bytes a number".to_owned(),
        ));
    };
    let network = match (value(&query, "namespace"), value(&query, "pod")) {
        (Some(namespace), Some(pod)) => Some(pod_network_namespace(&server, namespace, pod).await?),
        _ => None,
    };
    let echo = ping(network, to, bytes)
        .await
        .map_err(|error| HttpError::internal(format!("no echo request could be sent: {error}")))?;
    let body = serde_json::to_vec(&echo).unwrap_or_default();
    let mut response = Response::new(Body::from(body));
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    Ok(response)
}

/// Opens the pod's network namespace.
async fn pod_network_namespace(
    server: &Server,
    namespace: &str,
    pod: &str,
) -> Result<Arc<File>, HttpError> {
    let view = server.pod(namespace, pod).await?;
    let uid = view.borrow().pod.metadata.uid.clone().unwrap_or_default();
    let sandbox = server.ctx.runtime.sandbox(&uid).await;
    let opened = sandbox.map(|sandbox| File::open(format!("/proc/{}/ns/net", sandbox.pid)));
    match opened {
        Some(Ok(network)) => Ok(Arc::new(network)),
        _ => Err(HttpError::internal(format!(
            "pod \"{pod}\" in namespace \"{namespace}\" has no network: it is not running"
        ))),
    }
}
