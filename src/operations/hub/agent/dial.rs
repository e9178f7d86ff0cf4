//! Finds a way to any server of the hub: UDP, else TCP to the same port, directly or through an HTTP proxy.

use super::LinkState;
use super::retry::{Attempt, Cost};
use crate::options::SiteSettings;
use crate::protocol::{
    self, ANSWER_TIMEOUT, CloseOnDrop, Hello, HubAddress, KEEP_ALIVE_SECONDS_MAX, Refusal, frames,
    tls,
};
use coracle_hub_api::Key;
use coracle_hub_api::key::fingerprint_of;
use coracle_hub_api::report::plain_text;
use coracle_hub_api::succession::Succession;
use coracle_mesh::transport::{MeshSocket, bind_udp, through_proxy, tunnel_alias};
use coracle_records::join_token::text::Token;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quinn::{
    Connection, ConnectionError, Endpoint, EndpointConfig, Runtime, TokioRuntime,
    TransportErrorCode,
};
use rand::seq::SliceRandom;
use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// The time that one address gets before the next is tried beside it, as in RFC 8305.
const ADDRESS_HEAD_START: Duration = Duration::from_millis(500);
/// The time that UDP gets before TCP is tried beside it.
const UDP_HEAD_START: Duration = Duration::from_secs(2);
/// The time that direct ways get before the proxy is tried beside them.
const DIRECT_HEAD_START: Duration = Duration::from_secs(3);
/// Of one name, for each IP family.
const ADDRESSES_MAX: usize = 4;
/// QUIC repeats a packet after three times this, which is later than a handshake may take.
const BRIEF_INITIAL_RTT: Duration = Duration::from_secs(3);
const CAUSE_BYTES_MAX: usize = 300;

pub struct Link {
    pub connection: Connection,
    /// Ends with the TCP connection, if the link runs in one.
    pub tunnel: Option<AbortOnDropHandle<()>>,
}

/// The greatest is the one that says most.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
enum DialError {
    #[error("no answer")]
    Timeout,
    #[error("no answer over UDP, and over TCP: {0}")]
    Tcp(String),
    #[error("cannot resolve the name: {0}")]
    Resolve(String),
    #[error("through the proxy: {0}")]
    Proxy(String),
    #[error("no hub answers on this port: {0}")]
    Handshake(String),
    #[error("{}", Refusal::OtherHub)]
    OtherHub,
    #[error("{}", Refusal::Busy)]
    Busy,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Failure {
    error: DialError,
    address: String,
}

type Attempts<'a, E> = FuturesUnordered<BoxFuture<'a, Result<Link, E>>>;

struct Dialler<'a> {
    attempt: &'a Attempt,
    /// Tells the hub which of its keys to present.
    server_name: String,
    endpoint: Endpoint,
    socket: Arc<MeshSocket>,
}

/// Completes a handshake with one of the hub's addresses. Names are resolved again each time.
pub async fn connect(
    settings: &SiteSettings,
    key: &Key,
    attempt: &Attempt,
) -> Result<Link, LinkState> {
    let token: Token = settings
        .token
        .parse()
        .map_err(|_| LinkState::Unreachable("--hub-token is missing".to_owned()))?;
    connect_to(Some(token.fingerprint), settings, key, attempt).await
}

/// Asks whoever answers at the hub's address for its succession. That may be a stranger, so it learns neither the site's
/// key nor its token.
pub async fn query_key(settings: &SiteSettings, attempt: &Attempt) -> Option<Succession> {
    let link = connect_to(None, settings, &Key::generate().ok()?, attempt)
        .await
        .ok()?;
    let connection = CloseOnDrop(link.connection);

    let asking = async {
        let (mut output, mut input) = connection.0.open_bi().await.ok()?;
        let hello = Hello {
            is_key_query: true,
            ..Hello::default()
        };
        frames::write(&mut output, &hello).await.ok()?;
        frames::read::<Option<Succession>>(&mut input).await.ok()?
    };
    timeout(ANSWER_TIMEOUT, asking).await.ok()?
}

async fn connect_to(
    hub_digest: Option<[u8; 32]>,
    settings: &SiteSettings,
    key: &Key,
    attempt: &Attempt,
) -> Result<Link, LinkState> {
    let dialler = &Dialler::new(hub_digest, settings, key, attempt)
        .map_err(|error| LinkState::Unreachable(error.to_string()))?;
    let mut addresses = settings.addresses.clone();
    addresses.shuffle(&mut rand::rng());
    if attempt.is_brief {
        addresses.truncate(1);
    }

    let attempts = Attempts::new();
    for (position, address) in (0..).zip(addresses) {
        attempts.push(Box::pin(async move {
            sleep(ADDRESS_HEAD_START * position).await;
            let outcome = dialler.dial(&address).await;
            outcome.map_err(|error| Failure { error, address })
        }));
    }

    first_success(attempts, |_| false)
        .await
        .map_err(|failure| match failure {
            Some(Failure {
                error: DialError::OtherHub,
                ..
            }) => LinkState::Refused(Refusal::OtherHub),
            Some(Failure { error, address }) => {
                LinkState::Unreachable(plain_text(&format!("{address}: {error}"), CAUSE_BYTES_MAX))
            }
            None => LinkState::Unreachable("it has no address".to_owned()),
        })
}

/// Returns the first link, or the greatest error. A final error ends the other attempts.
async fn first_success<E: Ord>(
    mut attempts: Attempts<'_, E>,
    is_final: fn(&E) -> bool,
) -> Result<Link, Option<E>> {
    let mut greatest = None;
    while let Some(outcome) = attempts.next().await {
        match outcome {
            Ok(link) => return Ok(link),
            Err(error) if is_final(&error) => return Err(Some(error)),
            Err(error) => greatest = greatest.max(Some(error)),
        }
    }
    Err(greatest)
}

/// Races several ways to one server. Once that has answered, another way would get the same answer.
async fn first_answer(attempts: Attempts<'_, DialError>) -> Result<Link, DialError> {
    let outcome = first_success(attempts, |error| *error >= DialError::OtherHub).await;
    outcome.map_err(|error| error.unwrap_or(DialError::Timeout))
}

async fn in_time<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(ANSWER_TIMEOUT, step).await?
}

impl<'a> Dialler<'a> {
    fn new(
        hub_digest: Option<[u8; 32]>,
        settings: &SiteSettings,
        key: &Key,
        attempt: &'a Attempt,
    ) -> io::Result<Dialler<'a>> {
        let mut transport =
            protocol::transport(settings.keep_alive_seconds.min(KEEP_ALIVE_SECONDS_MAX));
        transport.max_concurrent_bidi_streams(super::session::STREAMS.open_max.into());
        if attempt.is_brief {
            transport.initial_rtt(BRIEF_INITIAL_RTT);
        }
        let mut config = tls::site_config(key, hub_digest)?;
        config.transport_config(Arc::new(transport));

        let udp = bind_udp((Ipv6Addr::UNSPECIFIED, 0).into())?;
        let socket = MeshSocket::new(TokioRuntime.wrap_udp_socket(udp)?)?;
        let mut endpoint = Endpoint::new_with_abstract_socket(
            EndpointConfig::default(),
            None,
            socket.clone(),
            Arc::new(TokioRuntime),
        )?;
        endpoint.set_default_client_config(config);
        Ok(Dialler {
            attempt,
            server_name: fingerprint_of(&hub_digest.unwrap_or_default()),
            endpoint,
            socket,
        })
    }

    async fn dial(&self, address: &str) -> Result<Link, DialError> {
        let address = address
            .parse::<HubAddress>()
            .map_err(|error| DialError::Resolve(error.to_string()))?;

        let attempts = Attempts::new();
        attempts.push(Box::pin(self.directly(&address)));
        if !address.is_loopback() {
            attempts.push(Box::pin(self.through_proxy(&address)));
        }
        first_answer(attempts).await
    }

    async fn directly(&self, address: &HubAddress) -> Result<Link, DialError> {
        self.attempt.charge(Cost::Lookup);
        let found = in_time(coracle_client::resolve::lookup(&address.host, address.port)).await;
        let mut found = found.map_err(|error| DialError::Resolve(error.to_string()))?;
        found.shuffle(&mut rand::rng());

        let addresses_max = if self.attempt.is_brief {
            1
        } else {
            ADDRESSES_MAX
        };
        let attempts = Attempts::new();
        for is_ipv4 in [true, false] {
            let family = found.iter().filter(|address| address.is_ipv4() == is_ipv4);
            for &address in family.take(addresses_max) {
                let delay = ADDRESS_HEAD_START * attempts.len() as u32;
                attempts.push(Box::pin(async move {
                    sleep(delay).await;
                    self.attempt.charge(Cost::Address);
                    let ways = Attempts::new();
                    ways.push(Box::pin(self.handshake(address)));
                    ways.push(Box::pin(self.over_tcp(address)));
                    first_answer(ways).await
                }));
            }
        }
        let outcome = first_success(attempts, |_| false).await;
        outcome.map_err(|error| error.unwrap_or(DialError::Timeout))
    }

    async fn over_tcp(&self, address: SocketAddr) -> Result<Link, DialError> {
        sleep(UDP_HEAD_START).await;
        let stream = in_time(TcpStream::connect(address)).await;
        let stream = stream.map_err(|error| DialError::Tcp(error.kind().to_string()))?;

        // A hub that is slow, or has just started, should not keep a site on TCP.
        if self.socket.answers_udp(address, UDP_HEAD_START / 2).await {
            if !self.attempt.is_brief {
                sleep(UDP_HEAD_START * 2).await;
            } else if let Ok(outcome) = timeout(UDP_HEAD_START * 2, self.handshake(address)).await {
                return outcome;
            }
        }
        self.in_tunnel(stream).await
    }

    async fn through_proxy(&self, address: &HubAddress) -> Result<Link, DialError> {
        sleep(DIRECT_HEAD_START).await;
        match in_time(through_proxy(address.to_string())).await {
            Ok(stream) => self.in_tunnel(stream).await,
            Err(error) if error.kind() == io::ErrorKind::Unsupported => Err(DialError::Timeout),
            Err(error) => {
                self.attempt.charge(Cost::Proxy);
                Err(DialError::Proxy(error.to_string()))
            }
        }
    }

    async fn in_tunnel(&self, stream: TcpStream) -> Result<Link, DialError> {
        self.attempt.charge(Cost::Tunnel);
        let alias = tunnel_alias(rand::random());
        let mut tunnel = AbortOnDropHandle::new(coracle_containment::spawn(
            self.socket.tunnel(alias, stream),
        ));
        let link = tokio::select! {
            link = self.handshake(alias) => link?,
            _ = &mut tunnel => return Err(DialError::Handshake("the TCP connection was closed".to_owned())),
        };
        Ok(Link {
            tunnel: Some(tunnel),
            ..link
        })
    }

    async fn handshake(&self, address: SocketAddr) -> Result<Link, DialError> {
        // This fails for an IP family that the host lacks, which says less than the other attempts.
        let connecting = self
            .endpoint
            .connect(address, &self.server_name)
            .map_err(|_| DialError::Timeout)?;
        let outcome = timeout(ANSWER_TIMEOUT, connecting).await;
        if matches!(outcome, Ok(Ok(_) | Err(ConnectionError::TransportError(_)))) {
            self.attempt.charge(Cost::Handshake);
        }

        match outcome {
            Ok(Ok(connection)) => Ok(Link {
                connection,
                tunnel: None,
            }),
            Ok(Err(error)) if tls::is_other_hub(&error) => Err(DialError::OtherHub),
            Ok(Err(ConnectionError::ConnectionClosed(close)))
                if close.error_code == TransportErrorCode::CONNECTION_REFUSED =>
            {
                Err(DialError::Busy)
            }
            Ok(Err(ConnectionError::TimedOut)) | Err(_) => Err(DialError::Timeout),
            Ok(Err(error)) => Err(DialError::Handshake(error.to_string())),
        }
    }
}
