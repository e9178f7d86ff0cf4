//! Sends one DNS message to one server.

use crate::error::DnsError;
use hickory_proto::op::{Message, MessageType, Query};
use hickory_proto::rr::{Name, RData, RecordType};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

const UDP_TIMEOUT: Duration = Duration::from_secs(2);
const TCP_TIMEOUT: Duration = Duration::from_secs(8);
/// Without EDNS (RFC 1035, section 4.2.1).
const DATAGRAM_BYTES_MAX: usize = 512;

pub fn absolute(name: &str) -> Result<Name, DnsError> {
    let mut name = Name::from_ascii(name)?;
    name.set_fqdn(true);
    Ok(name)
}

/// In lower case, and without the final dot.
pub fn plain(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}

pub fn question(name: &str, kind: RecordType) -> Result<Message, DnsError> {
    let mut message = Message::query();
    message.add_query(Query::query(absolute(name)?, kind));
    Ok(message)
}

/// The answers for exactly this name.
pub fn answers<'a>(response: &'a Message, name: &'a str) -> impl Iterator<Item = &'a RData> {
    response
        .answers
        .iter()
        .filter(move |record| plain(&record.name) == name)
        .map(|record| &record.data)
}

/// Uses TCP if the datagram is lost or truncated.
pub async fn ask(server: SocketAddr, message: &Message) -> Result<Message, DnsError> {
    match timeout(UDP_TIMEOUT, udp(server, message)).await {
        Ok(Ok(response)) if !response.metadata.truncation => Ok(response),
        _ => ask_by_tcp(server, message).await,
    }
}

pub async fn ask_by_tcp(server: SocketAddr, message: &Message) -> Result<Message, DnsError> {
    let result = timeout(TCP_TIMEOUT, tcp(server, message))
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()));
    result.map_err(|error| DnsError::Unreachable(server.to_string(), error))
}

async fn udp(server: SocketAddr, message: &Message) -> io::Result<Message> {
    let any: IpAddr = if server.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(server).await?;
    socket
        .send(&message.to_vec().map_err(io::Error::other)?)
        .await?;

    let mut bytes = vec![0; DATAGRAM_BYTES_MAX];
    let length = socket.recv(&mut bytes).await?;
    bytes.truncate(length);
    response_to(message, &bytes)
}

async fn tcp(server: SocketAddr, message: &Message) -> io::Result<Message> {
    let request = message.to_vec().map_err(io::Error::other)?;
    let framed = [(request.len() as u16).to_be_bytes().as_slice(), &request].concat();
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&framed).await?;

    let mut bytes = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut bytes).await?;
    response_to(message, &bytes)
}

fn response_to(message: &Message, bytes: &[u8]) -> io::Result<Message> {
    let response = Message::from_vec(bytes).map_err(io::Error::other)?;
    if response.metadata.id != message.metadata.id
        || response.metadata.message_type != MessageType::Response
    {
        return Err(io::Error::other("it has answered another question"));
    }
    Ok(response)
}
