//! `/pods`, `/runningpods/`, `/configz` and `/network/listeners`.

use super::{HttpError, Server};
use ::http::{HeaderValue, Response, header};
use axum::body::Body;
use axum::extract::State;
use coracle_network::port_checks::host_listeners;
use serde_json::{Value, json};

/// Lists this node's pods.
pub async fn pods(State(server): State<Server>) -> Response<Body> {
    let views = server.pods.views();
    let items: Vec<_> = views.iter().map(|view| &view.pod).collect();
    answer(&json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items}))
}

/// Lists the pods that have running containers, with these only, as the runtime knows them.
pub async fn running_pods(State(server): State<Server>) -> Response<Body> {
    let views = server.pods.views();
    let items = views.iter().filter_map(|view| {
        let running = view.containers.iter().filter(|(_, one)| one.running);
        let containers: Vec<Value> = running
            .map(|(name, one)| json!({"name": name, "image": one.image, "resources": {}}))
            .collect();
        let meta = &view.pod.metadata;
        let meta = json!({"name": meta.name, "namespace": meta.namespace, "uid": meta.uid});
        let pod = json!({"metadata": meta, "spec": {"containers": containers}, "status": {}});
        (!containers.is_empty()).then_some(pod)
    });
    let items: Vec<Value> = items.collect();
    answer(&json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items}))
}

/// The settings of upstream's `KubeletConfiguration` that this kubelet supports.
pub async fn configuration(State(server): State<Server>) -> Response<Body> {
    let ctx = &server.ctx;
    answer(&json!({"kubeletconfig": {
        "enableServer": true,
        "maxPods": ctx.pods_max,
        "clusterDomain": "cluster.local",
        "clusterDNS": [ctx.resolver.cluster_dns],
        "resolvConf": ctx.resolver.file,
        "memorySwap": {"swapBehavior": ctx.cgroups.swap_behavior},
        "seccompDefault": ctx.policy.seccomp_default,
        "allowedUnsafeSysctls": ctx.policy.allowed_unsafe_sysctls,
    }}))
}

pub fn answer(value: &Value) -> Response<Body> {
    let mut response = Response::new(Body::from(value.to_string()));
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

/// The sockets on which programs of the host listen.
pub async fn listeners() -> Result<Response<Body>, HttpError> {
    let listeners = coracle_containment::spawn_blocking(host_listeners::read_with_owners).await;
    let listeners = listeners.map_err(std::io::Error::other).flatten();
    let listeners = listeners
        .map_err(|error| HttpError::internal(format!("cannot list the node's sockets: {error}")))?;
    Ok(answer(&json!(listeners)))
}
