//! Sends one question to one resolver and reads its answer.

use super::cache::Key;
use super::stored_answer::StoredAnswer;
use super::wire;
use crate::veth;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, UdpSocket};

/// Timeout of a resolver: for its datagram, and again for the TCP answer if the datagram was truncated.
const TIMEOUT: Duration = Duration::from_millis(1500);
/// Response codes of servers without EDNS support (RFC 6891, section 7): FORMERR and NOTIMP.
const NO_EDNS: [u16; 2] = [1, 4];

/// A resolver's response.
#[derive(Debug)]
pub enum Response {
    Answer(StoredAnswer),
    /// The server does not support EDNS: ask again without it.
    NoEdns,
}

/// Encodes the question, with our own EDNS record if `edns`.
fn message(id: u16, key: &Key, edns: bool) -> Vec<u8> {
    let checking = if key.checking_disabled {
        wire::CHECKING_DISABLED
    } else {
        0
    };
    let mut bytes = Vec::with_capacity(wire::HEADER_BYTES + key.question.len() + wire::OPT_BYTES);
    let flags = wire::RECURSION_DESIRED | checking;
    for word in [id, flags, 1, 0, 0, u16::from(edns)] {
        bytes.extend(word.to_be_bytes());
    }
    bytes.extend(&key.question);
    if edns {
        wire::push_opt(&mut bytes, 0, key.dnssec);
    }
    bytes
}

/// `None`: not an answer to this question. The real one may still arrive.
fn answer(message: &[u8], id: u16, key: &Key, edns: bool) -> Option<Response> {
    let flags = wire::u16_at(message, 2)?;
    if flags & wire::RESPONSE == 0 || wire::u16_at(message, 0)? != id {
        return None;
    }
    let code = flags & wire::RESPONSE_CODE;
    // A server that could not parse the question may leave it out.
    let repeats_nothing = wire::u16_at(message, 4) == Some(0);
    match StoredAnswer::read(message, &key.question) {
        Ok(_) if edns && NO_EDNS.contains(&code) => Some(Response::NoEdns),
        Ok(answer) => Some(Response::Answer(answer)),
        Err(_) if edns && NO_EDNS.contains(&code) && repeats_nothing => Some(Response::NoEdns),
        Err(_) => None,
    }
}

/// Each question uses its own socket, so that an attacker who forges answers also has to guess the port (RFC 5452).
/// `pod` is the network namespace that the question leaves from, unless that is the node's.
pub async fn query(
    server: SocketAddr,
    pod: Option<&Arc<File>>,
    key: &Key,
    edns: bool,
) -> io::Result<Response> {
    let response = tokio::time::timeout(TIMEOUT, query_udp(server, pod, key, edns)).await??;
    match response {
        Response::Answer(found) if found.is_truncated() => {
            let complete = tokio::time::timeout(TIMEOUT, query_tcp(server, pod, key, edns)).await;
            // If the server does not accept TCP, the client gets the truncated answer.
            Ok(complete
                .ok()
                .and_then(Result::ok)
                .unwrap_or(Response::Answer(found)))
        }
        said => Ok(said),
    }
}

/// For `force_tcp`.
pub async fn query_without_udp(server: SocketAddr, key: &Key, edns: bool) -> io::Result<Response> {
    tokio::time::timeout(TIMEOUT, query_tcp(server, None, key, edns)).await?
}

/// A socket stays in the namespace in which it was created.
async fn open_socket<T: Send + 'static>(
    pod: Option<&Arc<File>>,
    open: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let Some(namespace) = pod else {
        return open();
    };
    let opened = veth::in_namespace(namespace.clone(), veth::POD_LINK.to_owned(), || Ok(open()));
    opened.await.map_err(io::Error::other)?
}

async fn query_udp(
    server: SocketAddr,
    pod: Option<&Arc<File>>,
    key: &Key,
    edns: bool,
) -> io::Result<Response> {
    let any = match server {
        SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = open_socket(pod, move || std::net::UdpSocket::bind((any, 0))).await?;
    socket.set_nonblocking(true)?;
    let socket = UdpSocket::from_std(socket)?;
    socket.connect(server).await?;
    let id = rand::random();
    socket.send(&message(id, key, edns)).await?;
    let mut buffer = [0; wire::UDP_BYTES_MAX as usize];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let packet = buffer.get(..length).ok_or(io::ErrorKind::InvalidData)?;
        if let Some(response) = answer(packet, id, key, edns) {
            return Ok(response);
        }
    }
}

async fn query_tcp(
    server: SocketAddr,
    pod: Option<&Arc<File>>,
    key: &Key,
    edns: bool,
) -> io::Result<Response> {
    let open = move || match server {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    };
    let mut stream = open_socket(pod, open).await?.connect(server).await?;
    let id = rand::random();
    let question = message(id, key, edns);
    let mut framed = (question.len() as u16).to_be_bytes().to_vec();
    framed.extend(question);
    stream.write_all(&framed).await?;
    let length = stream.read_u16().await?;
    let mut bytes = vec![0; usize::from(length)];
    stream.read_exact(&mut bytes).await?;
    match answer(&bytes, id, key, edns) {
        Some(Response::Answer(answer)) if !answer.is_truncated() => Ok(Response::Answer(answer)),
        Some(Response::NoEdns) => Ok(Response::NoEdns),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}
