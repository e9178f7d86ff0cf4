//! The client side of a join.

use super::discovery::find_servers;
use super::messages::{JoinRequest, JoinResponse, ProvenRequest};
use super::server::{ANSWER_TIMEOUT, REQUEST_BYTES_MAX, keying_material};
use crate::identity::IdentityError;
use crate::identity::time_floor::TimeFloor;
use crate::identity::tls::join_client;
use crate::transport::endpoint::{MeshTransport, certificate_of, transport};
use crate::transport::frames::{FrameError, read_head, read_message};
use crate::transport::limits::Limits;
use crate::transport::socket::MeshSocket;
use crate::wire::{CloseCode, Kind, Refusal, VERSIONS, with_prefix};
use coracle_records::join_token::proof::{Binding, prove};
use coracle_records::join_token::text::Token;
use coracle_records::skew::OWN_RELEASE;
use coracle_tls::certificate::{certificates, fingerprint};
use quinn::{ClientConfig, Connection, Endpoint, EndpointConfig, Runtime, TokioRuntime};
use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Certificates, keys and a list of 50 members with addresses.
const RESPONSE_BYTES_MAX: usize = 256 * 1024;

/// A cluster has at most five voters.
const REFERRED_MAX: usize = 5;

#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("no server address given; pass one")]
    NoServer,
    #[error("cannot open a UDP socket: {0}")]
    Socket(io::Error),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("{server}: cannot connect ({cause}); is it a Coracle server, and is UDP {port} open on the way?", port = server.port())]
    Connect { server: SocketAddr, cause: String },
    #[error(
        "{server}: the token is for another cluster or from before its certificate authority was replaced, or the connection is being intercepted; create a new token with `coracle token create` on a server ({cause})"
    )]
    OtherCluster { server: SocketAddr, cause: String },
    #[error(
        "{server} is {name}, which is no server of the cluster and cannot name one that answers; join at a server's address"
    )]
    NotServer {
        server: SocketAddr,
        name: String,
        servers: Vec<SocketAddr>,
    },
    #[error("{server} refused: {refusal}")]
    Refused {
        server: SocketAddr,
        refusal: Refusal,
    },
    #[error("{server}: connection lost before it answered ({cause}); try again")]
    Broken { server: SocketAddr, cause: String },
    #[error("{server}: invalid answer ({cause})")]
    Answer { server: SocketAddr, cause: String },
}

/// The parameters of a join.
#[derive(Debug, Clone)]
pub struct JoinConfig {
    pub token: Token,
    /// Servers, in the order to try them.
    pub servers: Vec<SocketAddr>,
    /// The request; the token's ID is filled in.
    pub ask: JoinRequest,
    pub time: TimeFloor,
}

/// Asks the servers in turn until one accepts or refuses. An agent is asked for its servers, and at last the local
/// network. If none answers, returns the first failure that says more than "no answer".
pub async fn join(joining: JoinConfig) -> Result<JoinResponse, JoinError> {
    let JoinConfig {
        token,
        servers,
        mut ask,
        time,
    } = joining;
    token.id().clone_into(&mut ask.token_id);
    let mut config = ClientConfig::new(join_client(token.fingerprint, time.clone())?);
    config.transport_config(transport(&Limits::default(), MeshTransport::Udp, true));
    let (endpoint, socket) = open_endpoint().map_err(JoinError::Socket)?;
    let stop = CancellationToken::new();
    let _tunnels = stop.clone().drop_guard();
    let mut outcome = Err(JoinError::NoServer);
    let mut search_port = servers.first().map(SocketAddr::port);
    let mut waiting: VecDeque<(SocketAddr, bool)> =
        servers.into_iter().map(|server| (server, true)).collect();
    while let Some((server, may_refer)) = waiting.pop_front() {
        let next = tokio::select! {
            next = join_at(&endpoint, config.clone(), server, &token, &ask) => next,
            never = crate::transport::tcp::fall_back(&socket, server, &stop, || ()) => match never {},
        };
        if let (Err(JoinError::NotServer { servers, .. }), true) = (&next, may_refer) {
            waiting.extend(servers.iter().map(|server| (*server, false)));
        }
        // A server's answer is final; after a network failure another server may be reachable.
        let is_final = matches!(next, Ok(_) | Err(JoinError::Refused { .. }));
        let says_more = match &outcome {
            Err(JoinError::Connect { .. }) => !matches!(next, Err(JoinError::Connect { .. })),
            earlier => matches!(earlier, Err(JoinError::NoServer)),
        };
        if is_final || says_more {
            outcome = next;
        }
        if is_final {
            break;
        }

        if let Some(port) = search_port.take_if(|_| waiting.is_empty()) {
            let found = find_servers(&token.fingerprint, &ask.addresses, port).await;
            waiting.extend(found.into_iter().map(|server| (server, false)));
        }
    }
    endpoint.close(CloseCode::Done.code(), b"");
    let _ = timeout(Limits::default().handshake_timeout, endpoint.wait_idle()).await;
    if let Ok(welcome) = &outcome {
        time.raise(welcome.time);
    }
    outcome
}

fn open_endpoint() -> io::Result<(Endpoint, Arc<MeshSocket>)> {
    let udp = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))
        .or_else(|_| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))?;
    let socket = MeshSocket::new(TokioRuntime.wrap_udp_socket(udp)?)?;
    Ok((
        Endpoint::new_with_abstract_socket(
            EndpointConfig::default(),
            None,
            socket.clone(),
            Arc::new(TokioRuntime),
        )?,
        socket,
    ))
}

async fn join_at(
    endpoint: &Endpoint,
    config: ClientConfig,
    server: SocketAddr,
    token: &Token,
    ask: &JoinRequest,
) -> Result<JoinResponse, JoinError> {
    let connect = |cause: String| JoinError::Connect { server, cause };
    let connecting = endpoint
        // The name is not checked: the fingerprint decides.
        .connect_with(config, server, "join.coracle")
        .map_err(|error| connect(error.to_string()))?;
    let connection = timeout(Limits::default().handshake_timeout, connecting)
        .await
        .map_err(|_| connect("no answer".to_owned()))?
        .map_err(|error| match error {
            // This side rejected the certificate (TLS alerts are crypto errors: RFC 9001, section 4.8).
            quinn::ConnectionError::TransportError(cause) => JoinError::OtherCluster {
                server,
                cause: cause.to_string(),
            },
            other => connect(other.to_string()),
        })?;
    let broken = |cause: String| JoinError::Broken { server, cause };
    let peer = certificate_of(&connection)
        .map_err(|error| broken(error.to_string()))?
        .peer;
    // Every node has a certificate of this authority, but only servers may receive proofs and issue certificates.
    let secret = peer.server.then(|| token.secret());
    let answered = timeout(ANSWER_TIMEOUT, exchange(&connection, secret, ask))
        .await
        .map_err(|_| broken("no answer".to_owned()))?;
    let (kind, answer) = answered.map_err(|cause| {
        broken(
            connection
                .close_reason()
                .map_or(cause, |reason| reason.to_string()),
        )
    })?;
    connection.close(CloseCode::Done.code(), b"");
    match kind {
        _ if !peer.server => Err(JoinError::NotServer {
            server,
            name: peer.name,
            servers: referred_servers(&Refusal::decode(&answer).message),
        }),
        Kind::Refused => Err(JoinError::Refused {
            server,
            refusal: Refusal::decode(&answer),
        }),
        Kind::Answer => {
            let mut welcome = check_answer(&answer, token)
                .map_err(|cause| JoinError::Answer { server, cause })?;
            // The server may not know this address of its own: it may be behind NAT.
            for member in welcome
                .members
                .iter_mut()
                .filter(|member| member.id == peer.id)
            {
                member.addresses.retain(|address| *address != server);
                member.addresses.insert(0, server);
            }
            Ok(welcome)
        }
        _ => Err(JoinError::Answer {
            server,
            cause: "unexpected kind of answer".to_owned(),
        }),
    }
}

/// The addresses in an agent's refusal: `…: boat at 192.0.2.1:7443, barn at …`. Agents of every version word it so.
fn referred_servers(message: &str) -> Vec<SocketAddr> {
    let addresses = message
        .split([' ', ','])
        .filter_map(|word| word.parse().ok());
    addresses.take(REFERRED_MAX).collect()
}

fn check_answer(answer: &[u8], token: &Token) -> Result<JoinResponse, String> {
    let (welcome, _later): (JoinResponse, &[u8]) =
        postcard::take_from_bytes(answer).map_err(|error| error.to_string())?;
    let trusted = certificates(&welcome.trusted_pem)?;
    if !trusted
        .iter()
        .any(|certificate| fingerprint(certificate) == Some(token.fingerprint))
    {
        return Err("the token's authority is not among the trusted ones".to_owned());
    }
    Ok(welcome)
}

async fn exchange(
    connection: &Connection,
    secret: Option<&str>,
    ask: &JoinRequest,
) -> Result<(Kind, bytes::Bytes), String> {
    let to_text = |error: postcard::SerializerError<_, _>| error.to_string();
    let ask = postcard::to_vec(ask).map_err(to_text)?;
    let binding = Binding {
        connection: keying_material(connection).ok_or("no keying material")?,
        request: &ask,
    };
    let proof = secret.map_or_default(|secret| prove(secret, &binding));
    let body = postcard::to_vec(&(ProvenRequest { ask, proof }, OWN_RELEASE)).map_err(to_text)?;
    let message = with_prefix(VERSIONS, &body)
        .filter(|_| body.len() <= REQUEST_BYTES_MAX)
        .ok_or("the request is too long")?;
    let (mut send, mut receive) = connection
        .open_bi()
        .await
        .map_err(|error| error.to_string())?;
    // A server that refuses early stops reading; its answer has the reason.
    let _ = send.write_all(&message).await;
    let _ = send.finish();
    let failed = |error: FrameError| error.to_string();
    let head = read_head(&mut receive, RESPONSE_BYTES_MAX)
        .await
        .map_err(failed)?;
    let answer = read_message(&mut receive, head.length as usize)
        .await
        .map_err(failed)?;
    Ok((head.kind, answer))
}
