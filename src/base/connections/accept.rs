//! Accepts TCP connections, with a limit on their number.

use super::listen::BACKLOG;
use super::{ConnectionLimit, Socket};
use futures::future::{Either, select};
use futures::stream::{FuturesUnordered, StreamExt};
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Idle time before TCP keepalive probes, which detect peers that lost power.
const KEEPALIVE_IDLE: Duration = Duration::from_mins(1);
/// Delay after an error. Usually the process is out of file descriptors, until connections close.
const ERROR_DELAY: Duration = Duration::from_millis(100);

/// Serves each connection of `listener` until `stop`. A connection counts against `limit` until its socket is dropped,
/// and its task ends when it is evicted. After `stop`, open connections have `drain` to finish.
pub async fn accept<F>(
    listener: TcpListener,
    limit: ConnectionLimit,
    drain: Duration,
    stop: CancellationToken,
    serve: impl Fn(Socket, SocketAddr) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let _ = SockRef::from(&listener).listen(BACKLOG);
    let connections = TaskTracker::new();
    let mut last_accepts = 0..BACKLOG;
    loop {
        // Closing the listener would reset the connections that wait in its queue.
        let accepted = match stop.run_until_cancelled(listener.accept()).await {
            Some(accepted) => accepted,
            None => match last_accepts.next().map(|_| accept_queued(&listener)) {
                Some(Ok(queued)) => Ok(queued),
                _ => break,
            },
        };
        match accepted {
            Ok((stream, address)) => {
                let admitting = pin!(admit(stream, address, &limit));
                let stopped = pin!(stop.cancelled());
                let Either::Left(((socket, address), _)) = select(admitting, stopped).await else {
                    break;
                };
                let connection = socket.connection();
                // Boxed, because an async block would hold the large future twice.
                let serving = Box::pin(serve(socket, address));
                connections.spawn(coracle_containment::task("connection", async move {
                    // The set polls this only when it wakes, and not for each request.
                    let mut closed = FuturesUnordered::from_iter([connection.closed()]);
                    tokio::select! {
                        biased;
                        () = serving => {}
                        _ = closed.next() => {}
                    }
                }));
            }
            Err(error) => {
                tracing::warn!("cannot accept a connection: {error}");
                tokio::time::sleep(ERROR_DELAY).await;
            }
        }
    }
    drop(listener);
    connections.close();
    let _ = tokio::time::timeout(drain, connections.wait()).await;
}

/// Asks the kernel, because the runtime may not know yet that the listener is ready.
fn accept_queued(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let stream = std::net::TcpStream::from(SockRef::from(listener).accept()?.0);
    stream.set_nonblocking(true)?;
    let address = stream.peer_addr()?;
    Ok((TcpStream::from_std(stream)?, address))
}

async fn admit(
    stream: TcpStream,
    address: SocketAddr,
    limit: &ConnectionLimit,
) -> (Socket, SocketAddr) {
    // A socket for both families shows IPv4 clients as IPv6 addresses.
    let address = SocketAddr::new(address.ip().to_canonical(), address.port());
    let _ = stream.set_nodelay(true);
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE);
    let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
    let source = match address.ip() {
        IpAddr::V4(source) => source.to_ipv6_mapped(),
        IpAddr::V6(source) => source,
    };
    (limit.admit(stream, source.to_bits()).await, address)
}
