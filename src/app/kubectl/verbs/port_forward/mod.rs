//! `coracle port-forward`: forwards local ports to a pod.

mod ports;

use crate::Outcome;
use crate::connect::ClientArgs;
use crate::remote::{Purpose, Target, find_pod, open};
use anyhow::Context;
use bytes::BytesMut;
use coracle_streaming::channel::CHUNK_BYTES;
use coracle_streaming::session::{Opener, session};
use coracle_streaming::spdy::Role;
use coracle_streaming::stream::Stream;
use coracle_streaming::tunnel::{PORT_FORWARD, Tunnel};
use ports::PortPair;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

#[derive(Debug, clap::Args)]
pub struct PortForwardArgs {
    /// The pod: `web` or `pod/web`, or a pod of `svc/web` or `deploy/web`. For a Service, give the ports of the
    /// Service.
    #[arg(value_name = "POD | TYPE/NAME")]
    target: String,
    /// `8080:80` forwards local port 8080 to port 80, `80` uses the same port, `:80` any free local port.
    #[arg(required = true, value_name = "[LOCAL:]REMOTE")]
    ports: Vec<String>,
    /// Local addresses to listen on.
    #[arg(
        long,
        value_name = "ADDRESS",
        value_delimiter = ',',
        default_value = "localhost"
    )]
    address: Vec<String>,
    /// How long to wait until the pod runs, such as 5s, 2m or 1h30m.
    #[arg(long, value_name = "DURATION", value_parser = coracle_object::duration::parse_seconds, default_value = "1m")]
    pod_running_timeout: u64,
}

/// Most concurrent connections: the server allows 512 streams, and each connection needs two.
const CONNECTIONS_MAX: usize = 250;

pub async fn run(args: PortForwardArgs, client: ClientArgs) -> Outcome {
    let api = client.connect()?;
    let seconds = args.pod_running_timeout;
    let found = find_pod(&api, &args.target, Purpose::Command, seconds).await?;
    // With a Service, the ports on the command line are the Service's.
    let service = found.owner.filter(|owner| owner["kind"] == "Service");
    let target = Target::find(&api, &found.pod, seconds).await?;
    let pairs = args
        .ports
        .iter()
        .map(|text| ports::parse(text, service.as_ref(), &target.pod))
        .collect::<Result<Vec<PortPair>, _>>()?;
    let listeners = listen(&args.address, &pairs).await?;
    let socket = open(&api.client, &target.path("portforward"), &[], PORT_FORWARD).await?;
    let (streams, opener, driving) = session(Tunnel::new(socket), Role::Client);
    drop(streams);
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut accepting = JoinSet::new();
    for (listener, port) in listeners {
        accepting.spawn(accept(listener, port, opener.clone(), permits.clone()));
    }
    tokio::select! {
        // The server closes the connection when the pod ends.
        ended = driving => { ended.context("lost connection to pod")?; }
        Some(ended) = accepting.join_next() => ended??,
    }
    anyhow::bail!("lost connection to pod")
}

/// Listens on every available address; for `localhost` one of IPv4 and IPv6 is enough.
async fn listen(
    addresses: &[String],
    pairs: &[PortPair],
) -> Result<Vec<(TcpListener, u16)>, anyhow::Error> {
    let mut listeners = Vec::new();
    for pair in pairs {
        let mut local = pair.local;
        for address in addresses {
            let candidates: Vec<IpAddr> = if address == "localhost" {
                vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
            } else {
                let address = address.parse();
                vec![address.context("--address takes IP addresses and localhost")?]
            };
            let mut failure = None;
            let before = listeners.len();
            for ip in candidates {
                match TcpListener::bind(SocketAddr::new(ip, local)).await {
                    Ok(listener) => {
                        let bound = listener.local_addr()?;
                        // If the port was chosen automatically, use the same one for the other addresses.
                        local = bound.port();
                        println!("Forwarding from {bound} -> {}", pair.remote);
                        listeners.push((listener, pair.remote));
                    }
                    Err(error) => failure = Some((SocketAddr::new(ip, local), error)),
                }
            }
            if let Some((at, error)) = failure
                && listeners.len() == before
            {
                return Err(error).with_context(|| format!("unable to listen on {at}"));
            }
        }
    }
    Ok(listeners)
}

async fn accept(
    listener: TcpListener,
    remote: u16,
    opener: Opener,
    permits: Arc<Semaphore>,
) -> Result<(), anyhow::Error> {
    let local = listener.local_addr()?.port();
    let mut connections = JoinSet::new();
    let mut number = 0u64;
    loop {
        let permit = permits.clone().acquire_owned().await?;
        let (socket, _) = tokio::select! {
            accepted = listener.accept() => accepted?,
            () = opener.closed() => anyhow::bail!("lost connection to pod"),
        };
        println!("Handling connection for {local}");
        while connections.try_join_next().is_some() {}
        number += 1;
        // Each pair of streams needs its own number on this connection.
        let id = format!("{local}-{number}");
        let opener = opener.clone();
        connections.spawn(async move {
            if let Err(error) = forward(socket, local, remote, id, opener).await {
                eprintln!("an error occurred forwarding {local} -> {remote}: {error}");
            }
            drop(permit);
        });
    }
}

async fn forward(
    socket: TcpStream,
    local: u16,
    remote: u16,
    id: String,
    opener: Opener,
) -> Result<(), anyhow::Error> {
    let headers = |kind: &str| {
        vec![
            ("streamtype", kind.to_owned()),
            ("port", remote.to_string()),
            ("requestid", id.clone()),
        ]
    };
    let lost = || format!("lost connection to pod on port {local}");
    let mut error = opener.open(headers("error")).await.with_context(lost)?;
    // The client never writes to the error stream.
    error.writer.finish().await;
    let data = opener.open(headers("data")).await.with_context(lost)?;
    copy_both_ways(socket, data).await;
    let mut message = Vec::new();
    while let Some(bytes) = error.reader.next().await {
        if message.len() < CHUNK_BYTES {
            message.extend_from_slice(&bytes);
        }
    }
    anyhow::ensure!(message.is_empty(), "{}", String::from_utf8_lossy(&message));
    Ok(())
}

/// Copies bytes in both directions. When one direction ends, the other stays open.
async fn copy_both_ways(socket: TcpStream, data: Stream) {
    let (mut from_local, mut to_local) = socket.into_split();
    let Stream {
        mut reader, writer, ..
    } = data;
    let up = async {
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
            if !matches!(from_local.read_buf(&mut chunk).await, Ok(1..)) {
                writer.finish().await;
                break;
            }
            if writer.send(chunk.freeze()).await.is_err() {
                break;
            }
        }
        // Wait for the response, which decides when the connection ends.
        std::future::pending::<()>().await;
    };
    let down = async {
        while let Some(bytes) = reader.next().await {
            if to_local.write_all(&bytes).await.is_err() {
                return;
            }
        }
        let _ = to_local.shutdown().await;
    };
    tokio::select! {
        () = up => {}
        () = down => {}
    }
}
