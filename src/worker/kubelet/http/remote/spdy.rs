//! Exec and attach for older clients: the connection is upgraded to SPDY/3.1, with one SPDY stream per process stream,
//! identified by the header `streamtype`.
//! Source: kubernetes `pkg/kubelet/server/remotecommand` (protocol `v4.channel.k8s.io`).

use super::closing::DRAIN_TIMEOUT;
use super::{ProcessFuture, ProtocolChannels, RequestedStreams, channels, run_session};
use crate::http::HttpError;
use ::http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header};
use axum::body::Body;
use coracle_streaming::channel::{Input, Output, V4, terminal_size};
use coracle_streaming::session::session;
use coracle_streaming::spdy::{Role, UPGRADE};
use coracle_streaming::stream::{Reader, Stream, Writer};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use std::time::Duration;
use tokio::sync::mpsc;

/// Header for negotiating the protocol inside SPDY.
const PROTOCOL_HEADER: HeaderName = HeaderName::from_static("x-stream-protocol-version");
/// Upstream's time limit for the client to open its streams.
const STREAMS_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a terminal size message, a line of JSON.
const SIZE_BYTES_MAX: usize = 1024;

/// True if the request asks for an upgrade to SPDY.
pub fn is_spdy_upgrade(headers: &HeaderMap) -> bool {
    headers
        .get(header::UPGRADE)
        .and_then(|value| value.to_str().ok())
        .is_some_and(|value| value.eq_ignore_ascii_case(UPGRADE))
}

/// The protocols offered by the client, in its order.
pub fn protocols(headers: &HeaderMap) -> Vec<String> {
    headers
        .get_all(PROTOCOL_HEADER)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(|protocol| protocol.trim().to_owned())
        .collect()
}

/// Accepts the upgrade to SPDY with `protocol`.
pub fn upgrade(
    mut request: Request<Body>,
    protocol: &'static str,
) -> Result<(OnUpgrade, Response<Body>), HttpError> {
    let offered = protocols(request.headers());
    if !offered.iter().any(|offer| offer == protocol) {
        return Err(HttpError {
            code: StatusCode::FORBIDDEN,
            reason: "Forbidden",
            message: format!(
                "unable to upgrade: unable to negotiate protocol: client supports {offered:?}, server accepts [{protocol}]"
            ),
        });
    }
    let upgrading = hyper::upgrade::on(&mut request);
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static(UPGRADE));
    headers.insert(PROTOCOL_HEADER, HeaderValue::from_static(protocol));
    Ok((upgrading, response))
}

pub(super) fn serve(
    request: Request<Body>,
    requested: RequestedStreams,
    starting: ProcessFuture,
) -> Result<Response<Body>, HttpError> {
    let (upgrading, response) = upgrade(request, V4)?;
    // The task ends with the connection.
    tokio::spawn(coracle_containment::task("exec stream", async move {
        match upgrading.await {
            Ok(upgraded) => serve_upgraded(upgraded, requested, starting).await,
            Err(error) => tracing::debug!(%error, "the connection was not upgraded"),
        }
    }));
    Ok(response)
}

async fn serve_upgraded(upgraded: Upgraded, requested: RequestedStreams, starting: ProcessFuture) {
    let (mut incoming, opener, driving) = session(TokioIo::new(upgraded), Role::Server);
    drop(opener);
    let serving = async move {
        let streams =
            tokio::time::timeout(STREAMS_TIMEOUT, accept_streams(&mut incoming, requested)).await;
        let Ok(Some(streams)) = streams else {
            return tracing::debug!("the client did not open its streams");
        };
        let (remote, carried) = channels(super::PIECES_MAX);
        // Ends when the process has exited and everything was sent.
        tokio::join!(
            run_session(remote, requested, starting),
            forward(streams, carried, requested)
        );
    };
    tokio::pin!(driving, serving);
    let result = tokio::select! {
        result = &mut driving => result,
        // Send the remaining frames.
        () = &mut serving => (&mut driving).await,
    };
    if let Err(error) = result {
        tracing::debug!(%error, "SPDY connection ended");
    }
}

#[derive(Default)]
struct Streams {
    error: Option<Stream>,
    stdin: Option<Stream>,
    stdout: Option<Stream>,
    stderr: Option<Stream>,
    resize: Option<Stream>,
}

/// Waits until all required streams are open.
async fn accept_streams(
    incoming: &mut mpsc::Receiver<Stream>,
    requested: RequestedStreams,
) -> Option<Streams> {
    let mut streams = Streams::default();
    loop {
        let complete = streams.error.is_some()
            && streams.stdin.is_some() >= requested.stdin
            && streams.stdout.is_some() >= requested.stdout
            && streams.stderr.is_some() >= requested.stderr
            && streams.resize.is_some() >= requested.tty;
        if complete {
            return Some(streams);
        }
        let stream = incoming.recv().await?;
        let slot = match stream.header("streamtype") {
            Some("error") => &mut streams.error,
            Some("stdin") => &mut streams.stdin,
            Some("stdout") => &mut streams.stdout,
            Some("stderr") => &mut streams.stderr,
            Some("resize") => &mut streams.resize,
            // Dropping the stream resets it.
            _ => continue,
        };
        *slot = Some(stream);
    }
}

async fn forward(streams: Streams, carried: ProtocolChannels, requested: RequestedStreams) {
    let Streams {
        error,
        stdin,
        stdout,
        stderr,
        resize,
    } = streams;
    let Some(error) = error else { return };
    // Keep all streams until the end: dropping one resets it and loses data still in flight.
    let (mut stdin, mut resize) = (stdin.filter(|_| requested.stdin), resize);
    let output = send(carried.output, &error, stdout.as_ref(), stderr.as_ref());
    let input = carried.input;
    let receiving = async {
        tokio::join!(
            receive(stdin.as_mut().map(|stream| &mut stream.reader), &input),
            sizes(resize.as_mut().map(|stream| &mut stream.reader), &input)
        );
        // Closed input does not mean that the client has disconnected.
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = output => {}
        () = receiving => {}
        () = error.writer.closed() => return,
    }
    // Let the client close first. Closing earlier could make it discard data it has not processed yet.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, error.writer.closed()).await;
}

async fn send(
    mut output: mpsc::Receiver<(Output, bytes::Bytes)>,
    error: &Stream,
    stdout: Option<&Stream>,
    stderr: Option<&Stream>,
) {
    let writer = |output| -> Option<&Writer> {
        let stream = match output {
            Output::Stdout => stdout,
            Output::Stderr => stderr,
            Output::Error => Some(error),
        };
        stream.map(|stream| &stream.writer)
    };
    while let Some((output, bytes)) = output.recv().await {
        if let Some(writer) = writer(output)
            && writer.send(bytes).await.is_err()
            && matches!(output, Output::Error)
        {
            return;
        }
    }
    for output in [Output::Stdout, Output::Stderr, Output::Error] {
        if let Some(writer) = writer(output) {
            writer.finish().await;
        }
    }
}

async fn receive(stdin: Option<&mut Reader>, input: &mpsc::Sender<Input>) {
    let Some(stdin) = stdin else { return };
    while let Some(bytes) = stdin.next().await {
        if input.send(Input::Stdin(bytes)).await.is_err() {
            return;
        }
    }
    let _ = input.send(Input::StdinEnd).await;
}

/// Parses newline-separated JSON messages with terminal sizes.
async fn sizes(resize: Option<&mut Reader>, input: &mpsc::Sender<Input>) {
    let Some(resize) = resize else { return };
    let mut text = Vec::new();
    while let Some(bytes) = resize.next().await {
        text.extend_from_slice(&bytes);
        while let Some(at) = text.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = text.drain(..=at).collect();
            if let Some((columns, rows)) = terminal_size(&line)
                && input.send(Input::Resize(columns, rows)).await.is_err()
            {
                return;
            }
        }
        if text.len() > SIZE_BYTES_MAX {
            return;
        }
    }
}
