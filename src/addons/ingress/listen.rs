//! The ingress' listening sockets and the limits for its clients.

use super::batched_writes::BatchedWrites;
use super::client::Origin;
use super::exchange::Server;
use super::pipeline::host_name;
use super::port::ListenPort;
use super::socket_buffers;
use super::upstream::Stream;
use coracle_connections::http::{CloseReason, ConnectionLimits, handshake, serve as serve_http};
use coracle_connections::{Socket, accept};
use coracle_ingress_rules::gateway::rule::GatewayPort;
use futures::future::{BoxFuture, TryFutureExt};
use nix::sys::resource::{Resource, getrlimit, rlim_t, setrlimit};
use rustls::ServerConfig;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

const LIMITS: ConnectionLimits = ConnectionLimits {
    // Browsers open no more.
    streams_max: 100,
    // Common limits of browsers and other servers.
    head: Some((32 * 1024, 100)),
    drain: Duration::from_secs(3),
    is_web_proxy: true,
};

/// Two for each request and stream of the largest profile, and enough for the rest of the node.
const DESCRIPTORS_MIN: rlim_t = 32 * 1024;

/// The service has this many already. A node that was started from a shell often has 1,024.
pub fn raise_descriptor_limit() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(soft, hard)| {
        let wanted = soft.max(DESCRIPTORS_MIN).min(hard);
        setrlimit(Resource::RLIMIT_NOFILE, wanted, hard)
    });
    if let Err(error) = raised {
        tracing::warn!("cannot raise the limit of open files for the ingress: {error}");
    }
}

/// Like [`serve`], as soon as no other program has the port.
pub async fn serve_when_free(
    port: &ListenPort,
    tls: Option<Arc<ServerConfig>>,
    server: Arc<Server>,
    stop: CancellationToken,
) {
    let listeners = stop.run_until_cancelled(port.listeners()).await;
    let shared = GatewayPort::shared(tls.is_some());
    let serving = listeners.into_iter().flatten().map(|listener| {
        serve(
            listener,
            shared.clone(),
            tls.clone(),
            server.clone(),
            stop.clone(),
        )
    });
    futures::future::join_all(serving).await;
}

/// Serves connections until `stop`, with TLS if `tls` is given.
pub async fn serve(
    listener: TcpListener,
    port: GatewayPort,
    tls: Option<Arc<ServerConfig>>,
    server: Arc<Server>,
    stop: CancellationToken,
) {
    if let Ok(address) = listener.local_addr() {
        server.forwarder.resolver.add_listener(address);
    }

    if let Err(error) = socket_buffers::limit_unsent(&listener) {
        tracing::warn!("cannot limit the send buffers of the ingress: {error}");
    }

    let limit = server.shares().connections.clone();
    accept(
        listener,
        limit,
        LIMITS.drain * 2,
        stop.clone(),
        |socket, address| {
            let origin = Origin::new(socket.connection(), address.ip(), port.clone());
            let serving = connection(socket, tls.clone(), origin, server.clone(), stop.clone());
            serving.unwrap_or_else(move |why| tracing::debug!(%address, "connection closed: {why}"))
        },
    )
    .await;
}

/// No `async fn`, whose code would be compiled in the crate that awaits it, without this crate's optimisation.
fn connection(
    socket: Socket,
    tls: Option<Arc<ServerConfig>>,
    mut origin: Origin,
    server: Arc<Server>,
    stop: CancellationToken,
) -> BoxFuture<'static, Result<(), CloseReason>> {
    Box::pin(async move {
        let stream: Box<dyn Stream> = match tls {
            None => Box::new(socket),
            Some(tls) => {
                let stream = handshake(socket, tls).await?;
                let (_, session) = stream.get_ref();
                origin.server_name = host_name(session.server_name().unwrap_or_default()).into();
                if session.alpn_protocol() == Some(b"h2") {
                    Box::new(BatchedWrites::new(stream))
                } else {
                    Box::new(stream)
                }
            }
        };
        let origin = Arc::new(origin);

        // Boxed, because hyper moves the future several times, and keeps room for it in every idle connection.
        let answer = |request| Box::pin(server.clone().answer(request, origin.clone()));
        serve_http(stream, LIMITS, answer, std::future::pending(), stop).await
    })
}
