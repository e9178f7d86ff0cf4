//! Tries whether this node's pods reach each other, DNS, the API and other nodes' pod networks.
//!
//! The packets come from a network namespace that is attached like a pod for a moment. A real pod would not do, because its
//! NetworkPolicies may forbid them. A node without pods tries nothing.

use crate::ping::{Echo, ping};
use crate::{Network, NetworkError, dns};
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use futures::future::{join_all, select_ok};
use futures::{FutureExt, join};
use nix::sched::{CloneFlags, unshare};
use socket2::{Domain, Socket, Type};
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::net::{TcpSocket, UdpSocket};
use tokio::sync::{Mutex, Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// In the place of pods' UIDs.
pub(crate) const HOLDERS: [&str; 2] = ["probe", "probe-target"];
/// Packets may be lost, and the first one to a node has to wait for a connection.
const TRIES_AT_MS: [u64; 3] = [0, 500, 1500];
const TIMEOUT: Duration = Duration::from_millis(3500);
const PING_BYTES: usize = 64;
/// Requests within this time share a result.
const RESULT_AGE_MAX: Duration = Duration::from_secs(3);
/// Pause between tries that the node makes by itself.
const PAUSE: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Probes {
    /// Locked during a probe.
    newest: Mutex<Option<Outcome>>,
    /// A firewall has changed, or a probe has failed.
    pub due: Notify,
    /// Since the last check of the exposed ports.
    pub has_firewall_changed: AtomicBool,
}

#[derive(Debug)]
struct Outcome {
    ended: Instant,
    asked: Vec<Ipv4Addr>,
    unreachable: Vec<Ipv4Addr>,
}

/// A new network namespace, and sockets in it.
struct Namespace {
    file: Arc<File>,
    udp: Socket,
    tcp: Socket,
}

impl Namespace {
    async fn new() -> io::Result<Namespace> {
        let create = || {
            unshare(CloneFlags::CLONE_NEWNET)?;
            let socket = |kind: Type| Socket::new(Domain::IPV4, kind.nonblocking(), None);
            let file = Arc::new(File::open("/proc/thread-self/ns/net")?);
            Ok(Namespace {
                file,
                udp: socket(Type::DGRAM)?,
                tcp: socket(Type::STREAM)?,
            })
        };
        // Entering a namespace changes a thread for good.
        let (sender, created) = oneshot::channel();
        std::thread::Builder::new().spawn(move || drop(sender.send(create())))?;
        created.await.map_err(io::Error::other)?
    }
}

/// Whether one of several overlapping tries succeeds in time.
async fn succeeds<F: Future<Output = bool> + Send>(attempt: impl Fn() -> F + Sync) -> bool {
    let attempt = &attempt;
    let tries = TRIES_AT_MS.map(|delay| {
        async move {
            sleep(Duration::from_millis(delay)).await;
            attempt().await.then_some(()).ok_or(())
        }
        .boxed()
    });
    matches!(timeout(TIMEOUT, select_ok(tries)).await, Ok(Ok(_)))
}

async fn answers_ping(from: &Arc<File>, to: Ipv4Addr) -> bool {
    succeeds(|| {
        ping(Some(from.clone()), to.into(), Some(PING_BYTES))
            .map(|echo| matches!(echo, Ok(Echo::Answered { .. })))
    })
    .await
}

impl Network {
    /// Probes from now on also ask the DNS server at this address.
    pub fn set_dns_service(&self, service: SocketAddrV4) {
        self.asked().dns = Some(service);
    }

    /// Reports what fails on this node as a problem of the host, and returns those of `gateways`, other nodes' addresses on the
    /// pod network, that do not answer. Must not be cancelled.
    pub async fn probe(&self, gateways: &[Ipv4Addr]) -> Result<Vec<Ipv4Addr>, NetworkError> {
        let mut newest = self.probes.newest.lock().await;
        if let Some(outcome) = &*newest
            && outcome.ended.elapsed() < RESULT_AGE_MAX
            && outcome.asked == gateways
        {
            return Ok(outcome.unreachable.clone());
        }
        if self.asked().links.is_empty() {
            host_problems::clear(HostCode::PodsCutOff);
            return Ok(Vec::new());
        }
        let tried = self.send_probes(gateways).await;
        for detached in join_all(HOLDERS.map(|holder| self.detach(holder))).await {
            detached?;
        }
        let (blocked, unreachable, _namespaces) = tried?;
        if blocked.is_empty() {
            host_problems::clear(HostCode::PodsCutOff);
        } else {
            let predicate = format!("has pods that cannot reach {}", blocked.join(", "));
            let remedy = "look for a firewall on it: `sudo coracle doctor`".to_owned();
            host_problems::set(
                HostCode::PodsCutOff,
                HostProblem {
                    predicate,
                    remedy,
                    is_urgent: true,
                },
            );
            self.probes.due.notify_one();
        }
        *newest = Some(Outcome {
            ended: Instant::now(),
            asked: gateways.to_vec(),
            unreachable: unreachable.clone(),
        });
        Ok(unreachable)
    }

    /// What is blocked on this node, the unreachable gateways, and the namespaces, which must outlive their links.
    async fn send_probes(
        &self,
        gateways: &[Ipv4Addr],
    ) -> Result<(Vec<&'static str>, Vec<Ipv4Addr>, [Arc<File>; 2]), NetworkError> {
        let (dns, api) = {
            let asked = self.asked();
            (asked.dns, asked.api.map(|(service, _)| service))
        };
        let Namespace { file, udp, tcp } = Namespace::new().await.map_err(NetworkError::Trial)?;
        let other = Namespace::new().await.map_err(NetworkError::Trial)?.file;
        let [holder, other_holder] = HOLDERS;
        self.attach_namespace(holder, file.clone(), &[]).await?;
        let neighbour = self
            .attach_namespace(other_holder, other.clone(), &[])
            .await?
            .v4;
        let udp = &UdpSocket::from_std(udp.into()).map_err(NetworkError::Trial)?;
        let resolves = succeeds(|| async move {
            let Some(dns) = dns else { return true };
            udp.send_to(dns::OWN_QUESTION, dns).await.is_ok() && udp.recv(&mut [0]).await.is_ok()
        });
        let connects = async {
            let Some(api) = api else { return true };
            let connecting = TcpSocket::from_std_stream(tcp.into()).connect(api.into());
            matches!(timeout(TIMEOUT, connecting).await, Ok(Ok(_)))
        };
        let others = join_all(gateways.iter().map(|gateway| answers_ping(&file, *gateway)));
        let (forwards, resolves, connects, others) =
            join!(answers_ping(&file, neighbour), resolves, connects, others);
        let ways = [
            (forwards, "each other"),
            (resolves, "DNS"),
            (connects, "the API"),
        ];
        let blocked = ways
            .into_iter()
            .filter(|(works, _)| !works)
            .map(|(_, way)| way);
        let unreachable = gateways
            .iter()
            .zip(others)
            .filter(|(_, answers)| !answers)
            .map(|(gateway, _)| *gateway);
        Ok((blocked.collect(), unreachable.collect(), [file, other]))
    }

    /// Probes after another program has changed a firewall, and until a failure has passed.
    pub async fn run_probe_loop(self: Arc<Network>) {
        loop {
            self.probes.due.notified().await;
            sleep(PAUSE).await;
            if let Err(error) = self.probe(&[]).await {
                tracing::warn!("cannot probe the pods' network: {error}");
            }
        }
    }
}
