//! `exec` and `attach`: streams between a process and a client, over WebSocket channels or SPDY streams.
//!
//! Upgrades the request, copies data both ways, and ends with a `Status`. At most one chunk is queued in each
//! direction. A disconnected client ends the session, but a command first gets some time for the input that was sent.
//! Output written before the process exits reaches the client if it keeps reading.
//! <https://kubernetes.io/blog/2024/08/20/websockets-transition/>

mod bridge;
mod closing;
mod spdy;
mod status;
mod websocket;

pub use closing::{DRAIN_TIMEOUT, wait_for_close};
pub use spdy::{is_spdy_upgrade as is_spdy, protocols as spdy_protocols, upgrade as spdy_upgrade};
pub use websocket::{Subprotocol, upgrade as websocket_upgrade};

use super::{HttpError, Server, flag, query, service_control};
use crate::volumes::await_attach;
use ::http::{Request, Response};
use axum::body::Body;
use axum::extract::{Path, State};
use bridge::Process;
use bytes::Bytes;
use coracle_runtime::{AttachSpec, ExecSpec, RuntimeError};
use coracle_streaming::channel::{Input, Output};
use futures::future::BoxFuture;
use tokio::sync::mpsc;

/// Chunks queued for the client or the process, in addition to their own buffers.
const PIECES_MAX: usize = 1;

/// The streams the client requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RequestedStreams {
    stdin: bool,
    stdout: bool,
    stderr: bool,
    tty: bool,
}

/// The session's side of the channels to the client.
struct SessionChannels {
    input: mpsc::Receiver<Input>,
    output: mpsc::Sender<(Output, Bytes)>,
}

/// The protocol's side of the same channels.
struct ProtocolChannels {
    input: mpsc::Sender<Input>,
    output: mpsc::Receiver<(Output, Bytes)>,
}

fn channels(input_pieces_max: usize) -> (SessionChannels, ProtocolChannels) {
    let (input_sender, input) = mpsc::channel(input_pieces_max);
    let (output, output_receiver) = mpsc::channel(PIECES_MAX);
    let carried = ProtocolChannels {
        input: input_sender,
        output: output_receiver,
    };
    (SessionChannels { input, output }, carried)
}

type ProcessFuture = BoxFuture<'static, Result<Process, RuntimeError>>;

impl RequestedStreams {
    fn parse(query: &[(String, String)]) -> Result<RequestedStreams, HttpError> {
        // The API's parameter names, and the kubelet's older ones.
        let wants = |name: &str, old: &str| flag(query, name) || flag(query, old);
        let tty = flag(query, "tty");
        let requested = RequestedStreams {
            stdin: wants("stdin", "input"),
            stdout: wants("stdout", "output"),
            // A terminal has a single output stream.
            stderr: wants("stderr", "error") && !tty,
            tty,
        };
        if !(requested.stdin || requested.stdout || requested.stderr) {
            return Err(HttpError::bad_request(
                "you must specify at least 1 of stdin, stdout, stderr".to_string(),
            ));
        }
        Ok(requested)
    }
}

pub async fn exec(
    State(server): State<Server>,
    Path((namespace, pod, container)): Path<(String, String, String)>,
    request: Request<Body>,
) -> Result<Response<Body>, HttpError> {
    let query = query(request.uri());
    let view = server.pod(&namespace, &pod).await?.borrow().clone();
    if service_control::run(&server, &view, &container, &query).await? {
        return Ok(Response::new(Body::empty()));
    }
    let user = service_control::user(&view, &container, &query)?;

    let args: Vec<String> = query
        .iter()
        .filter(|(k, _)| k == "command")
        .map(|(_, v)| v.clone())
        .collect();
    if args.is_empty() {
        return Err(HttpError::bad_request(
            "you must specify at least one command for the container".to_string(),
        ));
    }
    let requested = RequestedStreams::parse(&query)?;
    let uid = running_pod_uid(&server, &namespace, &pod, &container).await?;
    let spec = ExecSpec {
        args,
        tty: requested.tty,
        stdin: requested.stdin,
    };
    let starting = Box::pin(async move {
        let session = server
            .ctx
            .runtime
            .exec_as(&uid, &container, &spec, user)
            .await?;
        Ok(Process::Exec(session))
    });
    upgrade(request, requested, starting)
}

pub async fn attach(
    State(server): State<Server>,
    Path((namespace, pod, container)): Path<(String, String, String)>,
    request: Request<Body>,
) -> Result<Response<Body>, HttpError> {
    let requested = RequestedStreams::parse(&query(request.uri()))?;
    let uid = running_pod_uid(&server, &namespace, &pod, &container).await?;
    let spec = AttachSpec {
        stdin: requested.stdin,
        stdout: requested.stdout,
        stderr: requested.stderr,
    };
    let starting = Box::pin(async move {
        let session = server.ctx.runtime.attach(&uid, &container, spec).await?;
        await_attach::release(&server.ctx.dirs, &uid)
            .map_err(|error| RuntimeError::Other(error.to_string()))?;
        Ok(Process::Attach(session))
    });
    upgrade(request, requested, starting)
}

/// The uid of the pod, if the container is running.
pub async fn running_pod_uid(
    server: &Server,
    namespace: &str,
    pod: &str,
    container: &str,
) -> Result<String, HttpError> {
    let view = server.pod(namespace, pod).await?;
    let view = view.borrow();
    let Some(state) = view.containers.get(container) else {
        return Err(HttpError::not_found(format!(
            "container not found (\"{container}\") in pod \"{pod}\""
        )));
    };
    if !state.running {
        return Err(HttpError::internal(format!(
            "unable to upgrade connection: container not found (\"{container}\")"
        )));
    }
    if state.is_paused {
        return Err(HttpError::bad_request(format!(
            "container \"{container}\" is paused: run `coracle compose unpause` first"
        )));
    }
    Ok(view.pod.metadata.uid.clone().unwrap_or_default())
}

fn upgrade(
    request: Request<Body>,
    requested: RequestedStreams,
    starting: ProcessFuture,
) -> Result<Response<Body>, HttpError> {
    if is_spdy(request.headers()) {
        spdy::serve(request, requested, starting)
    } else {
        websocket::serve(request, requested, starting)
    }
}

/// Starts the process, copies its streams and finally sends the status.
async fn run_session(
    mut remote: SessionChannels,
    requested: RequestedStreams,
    starting: ProcessFuture,
) {
    let status = match starting.await {
        // If the client has disconnected, dropping the session has closed the process's streams.
        Ok(process) => match bridge::bridge(&mut remote, process, requested).await {
            Some(status) => status,
            None => return,
        },
        Err(error) => status::failure(&error.to_string()),
    };
    let bytes = Bytes::from(status.to_string());
    let _ = remote.output.send((Output::Error, bytes)).await;
}
