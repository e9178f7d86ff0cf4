//! The hub's port. It faces the internet, so a connection counts as an unfinished handshake until it is admitted.

use super::Hub;
use super::enrolment::Applicant;
use super::links::LINKS_MAX;
use super::session::Session;
use super::tunnels::{Tunnel, Tunnels};
use crate::protocol::frames::{self, FRAME_BYTES_MAX};
use crate::protocol::{
    self, ANSWER_TIMEOUT, CloseOnDrop, Hello, KEEP_ALIVE_SECONDS_MAX, Refusal, tls,
};
use crate::{OnDrop, problems};
use coracle_hub_api::hub_keys::HubKeys;
use coracle_mesh::transport::{
    DRAINING, Evictions, HandshakeLimit, INCOMING_BYTES_MAX, LogLimiter, MeshSocket, Verdict,
    bind_udp, endpoint_config,
};
use futures::future::OptionFuture;
use parking_lot::Mutex;
use quinn::{Endpoint, Incoming, RecvStream, Runtime, SendStream, ServerConfig, TokioRuntime};
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Further sites are refused without any state, and try again within seconds.
const HANDSHAKES_MAX: usize = 128;
/// A thousand sites may share the address of a carrier's NAT.
const HANDSHAKES_PER_SOURCE_MAX: usize = 96;
/// First packets that wait for a verdict.
const INCOMING_MAX: usize = 512;
/// Sites that return all at once make the hub slow, and must not evict each other for that.
const EVICTION_GRACE: Duration = Duration::from_secs(4);

struct Listener {
    hub: Hub,
    keys: HubKeys,
    handshakes: Mutex<HandshakeLimit>,
    evictions: Evictions,
    log: LogLimiter<u32>,
}

struct Source {
    address: IpAddr,
    is_proven: bool,
    tunnel: Option<Arc<Tunnel>>,
}

impl Source {
    /// One host has a whole /64 of IPv6.
    fn network(&self) -> IpAddr {
        match self.address {
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
            IpAddr::V4(_) => self.address,
        }
    }
}

struct Greeting {
    connection: CloseOnDrop,
    applicant: Applicant,
    output: SendStream,
    input: RecvStream,
}

impl Hub {
    /// Accepts sites until the future is dropped, or the port fails.
    pub(super) async fn listen(&self, address: SocketAddr, keys: &HubKeys) -> io::Result<()> {
        let udp = bind_udp(address)?;
        let address = udp.local_addr()?;
        let tcp = TcpListener::from_std(coracle_connections::listen(address)?)?;
        let socket = MeshSocket::new(TokioRuntime.wrap_udp_socket(udp)?)?;

        let config = endpoint_config(
            &keys
                .current
                .derive(&format!("stateless reset {}", self.members().own)),
        );
        let endpoint = Endpoint::new_with_abstract_socket(
            config,
            Some(server_config(keys)?),
            socket.clone(),
            Arc::new(TokioRuntime),
        )?;
        *self.0.address.lock() = Some(address);
        problems::show_start_error(None);
        tracing::info!("hub: accepting sites on {address}, UDP and TCP");

        let tunnels = Tunnels::default();
        let listener = Arc::new(Listener {
            hub: self.clone(),
            keys: keys.clone(),
            handshakes: Mutex::new(HandshakeLimit::new(
                HANDSHAKES_MAX,
                HANDSHAKES_PER_SOURCE_MAX,
            )),
            evictions: Evictions::default(),
            log: LogLimiter::new(),
        });
        tokio::select! {
            () = tunnels.accept_all(tcp, &socket) => {}
            () = listener.accept_all(&endpoint, &tunnels) => {}
        }
        Ok(())
    }
}

/// Until its approval, a site gets one stream and room for one message.
fn server_config(keys: &HubKeys) -> io::Result<ServerConfig> {
    let mut transport = protocol::transport(KEEP_ALIVE_SECONDS_MAX);
    transport
        .max_concurrent_bidi_streams(1_u32.into())
        .receive_window(FRAME_BYTES_MAX.into());

    let mut config = tls::hub_config(keys)?;
    config
        .transport_config(Arc::new(transport))
        .max_incoming(INCOMING_MAX)
        .incoming_buffer_size(INCOMING_BYTES_MAX);
    Ok(config)
}

impl Listener {
    async fn accept_all(self: Arc<Listener>, endpoint: &Endpoint, tunnels: &Tunnels) {
        let mut tasks = JoinSet::new();
        while let Some(incoming) = endpoint.accept().await {
            while tasks.try_join_next().is_some() {}

            let remote = incoming.remote_address();
            let tunnel = tunnels.get(remote);
            let source = Source {
                address: tunnel
                    .as_ref()
                    .map_or(remote.ip().to_canonical(), |tunnel| tunnel.source),
                is_proven: tunnel.is_some() || incoming.remote_address_validated(),
                tunnel,
            };

            match self.judge(&source, endpoint.open_connections()) {
                Verdict::Accept => {
                    let serving = self.clone().serve(Box::new(incoming), source);
                    tasks.spawn(coracle_containment::task("link of a site", serving));
                }
                Verdict::Retry => drop(incoming.retry()),
                Verdict::Refuse => incoming.refuse(),
            }
            // A flood must not keep the hub's other parts from running.
            tokio::task::coop::consume_budget().await;
        }
    }

    fn judge(&self, source: &Source, connections: usize) -> Verdict {
        if connections >= LINKS_MAX || !*self.hub.0.has_quorum.borrow() {
            return Verdict::Refuse;
        }
        self.handshakes
            .lock()
            .judge(source.network(), source.is_proven, |of| {
                self.evictions.evict(of)
            })
    }

    async fn serve(self: Arc<Listener>, incoming: Box<Incoming>, source: Source) {
        let handshake = OnDrop(|| {
            self.handshakes
                .lock()
                .finished(source.network(), source.is_proven);
        });
        let Some(greeting) = Box::pin(self.greet_in_time(*incoming, &source)).await else {
            // It counts until its memory is free.
            return sleep(DRAINING).await;
        };
        let connection = &greeting.connection.0;

        let admitted = self
            .hub
            .admit(&self.keys.current, &greeting.applicant)
            .await;
        let session = admitted.and_then(|site| {
            Session::register(&self.hub, &site, connection, &greeting.applicant.hello)
        });
        let session = match session {
            Ok(session) => session,
            Err(refusal) => {
                self.refuse(&greeting.applicant, connection, refusal);
                return sleep(DRAINING.min(connection.rtt() * 4)).await;
            }
        };
        drop(handshake);

        let tunnel = source.tunnel.as_deref();
        let mark_tunnel = |has_link| {
            if let Some(tunnel) = tunnel {
                tunnel.has_link.store(has_link, Ordering::Relaxed);
            }
        };
        mark_tunnel(true);
        let _in_use = OnDrop(|| mark_tunnel(false));

        let refusal = tokio::select! {
            refusal = session.run(&self.keys, greeting.output, greeting.input) => refusal,
            Some(()) = OptionFuture::from(tunnel.map(|tunnel| tunnel.closed.cancelled())) => Refusal::Closed,
        };
        self.refuse(&greeting.applicant, connection, refusal);
    }

    async fn greet_in_time(&self, incoming: Incoming, source: &Source) -> Option<Greeting> {
        let mut greeting = std::pin::pin!(greet(incoming, source.address, &self.keys));
        match timeout(EVICTION_GRACE, &mut greeting).await {
            Ok(greeting) => greeting,
            Err(_) => self
                .evictions
                .run(source.network(), timeout(ANSWER_TIMEOUT, greeting))
                .await?
                .ok()?,
        }
    }

    fn refuse(&self, applicant: &Applicant, connection: &quinn::Connection, refusal: Refusal) {
        refusal.close(connection);
        if !refusal.is_transient()
            && let Some(suppressed) = self.log.check(refusal as u32, std::time::Instant::now())
        {
            let Applicant { key, address, .. } = applicant;
            tracing::warn!(
                suppressed,
                "hub: refused the key {key} from {address}: {refusal}"
            );
        }
    }
}

/// Completes the handshake and reads the hello. A query for the key ends here.
async fn greet(incoming: Incoming, address: IpAddr, keys: &HubKeys) -> Option<Greeting> {
    let connection = CloseOnDrop(incoming.await.ok()?);
    let key = tls::peer_fingerprint(&connection.0)?;

    let (mut output, mut input) = connection.0.accept_bi().await.ok()?;
    let hello: Hello = frames::read(&mut input)
        .await
        .inspect_err(|_| Refusal::Protocol.close(&connection.0))
        .ok()?;
    if hello.is_key_query {
        frames::write(&mut output, &keys.succession).await.ok()?;
        connection.0.closed().await;
        return None;
    }

    Some(Greeting {
        connection,
        applicant: Applicant {
            key,
            address,
            hello,
        },
        output,
        input,
    })
}
