//! Reads the state of this node's pods without changing it, also while no node process runs.

use super::client::{list_pods, shim_config};
use super::connection::Connection;
use super::protocol::{Request, Response, SOCKET_FILE};
use super::types::{ContainerStatus, SandboxSpec};
use std::path::Path;
use std::time::Duration;
use tokio::sync::mpsc;

/// How long to wait for a shim. It responds from memory, so a slower one is stopped or dying.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// A pod's state.
#[derive(Debug, Clone)]
pub struct PodInspection {
    /// `None` if the pod's configuration cannot be read.
    pub spec: Option<SandboxSpec>,
    pub pod_uid: String,
    /// `Err` with the reason if its shim does not respond.
    pub state: Result<ShimState, String>,
}

#[derive(Debug, Clone)]
pub struct ShimState {
    pub pid: i32,
    pub containers: Vec<ContainerStatus>,
}

/// All pods with a directory in `run_dir`, sorted by name. Changes nothing.
pub async fn inspect_pods(run_dir: &Path) -> Vec<PodInspection> {
    let mut pods = Vec::new();
    let listed = list_pods(run_dir).inspect_err(|error| tracing::warn!(%error, "pods not listed"));
    for (pod_uid, path) in listed.unwrap_or_default() {
        let state = match tokio::time::timeout(RESPONSE_TIMEOUT, query_shim(&path, &pod_uid)).await
        {
            Ok(state) => state,
            Err(_) => Err(format!(
                "no response within {} s",
                RESPONSE_TIMEOUT.as_secs()
            )),
        };
        // Read after the request, so that a pod removed meanwhile is not reported as dead.
        let spec = shim_config(&path).map(|config| config.spec);
        if state.is_ok() || path.exists() {
            pods.push(PodInspection {
                spec,
                pod_uid,
                state,
            });
        }
    }
    pods.sort_by(|left, right| sort_key(left).cmp(&sort_key(right)));
    pods
}

fn sort_key(pod: &PodInspection) -> (&str, &str, &str) {
    let spec = pod.spec.as_ref();
    (
        spec.map_or("", |spec| &spec.namespace),
        spec.map_or("", |spec| &spec.name),
        &pod.pod_uid,
    )
}

async fn query_shim(path: &Path, pod_uid: &str) -> Result<ShimState, String> {
    // Only the node process handles events.
    let (quiet, _) = mpsc::channel(1);
    let connection = Connection::open(&path.join(SOCKET_FILE), pod_uid, quiet)
        .await
        .map_err(|cause| format!("its shim is dead: {cause}"))?;
    match connection.request(Request::State).await {
        Ok(Response::State {
            pid, containers, ..
        }) => Ok(ShimState { pid, containers }),
        Ok(_) => Err("its shim sent an unexpected response".to_owned()),
        Err(cause) => Err(cause.to_string()),
    }
}
