//! Finds what the host's firewalls block by sending packets: from two stand-ins for pods, and from one for another host.
//!
//! The stand-ins are network namespaces that only this process holds, so their links, addresses and routes end with it.
//! It works with and without a running node.

use crate::host_state::HostSnapshot;
use crate::netlink::Netlink;
use crate::veth::{self, Veth};
use crate::{Address, MTU_DEFAULT, NetworkConfig, NetworkError, dns, nft, sysctl};
use nix::sched::{CloneFlags, setns, unshare};
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

/// The other host, and this host's address towards it. They are from the range for tests (RFC 2544).
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(198, 19, 255, 254);
const OWN: Ipv4Addr = Ipv4Addr::new(198, 19, 255, 253);
/// The stand-ins listen here, and this host forwards it like a node port.
const PORT: u16 = 29_999;
const TABLE: &str = "coracle-trial";
/// The packets do not leave the host, but it may be busy.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The start of a QUIC packet of a reserved version, which every endpoint answers (RFC 9000, sections 6 and 15).
const QUIC_PROBE: &[u8] = b"\xc0\x1a\x2a\x3a\x4a\x08trial-to\x08trialfro";
const QUIC_BYTES_MIN: usize = 1200;

/// A way that packets must be able to take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    PodToDns,
    /// To this TCP port of the host.
    PodToHost(u16),
    PodToPod,
    PodToOutside,
    /// To a node port, a host port or a load balancer's address.
    OutsideToPod,
    OutsideToTcp(u16),
    OutsideToMesh(u16),
}

impl Way {
    pub fn is_forwarded(self) -> bool {
        matches!(self, Way::PodToPod | Way::PodToOutside | Way::OutsideToPod)
    }
}

/// Returns those of `ways` that are blocked. Forwarded ones are not tried while the kernel does not forward.
pub async fn blocked(config: &NetworkConfig, ways: &[Way]) -> Result<Vec<Way>, NetworkError> {
    let netlink = Netlink::open()?;
    let mut host = HostSnapshot::default();
    netlink.read(&mut host).await?;
    let is_free = |address: &Ipv4Addr| host.routes.iter().all(|(to, _)| to.addr() != *address);
    let last = u32::from(config.pod_cidr.broadcast());
    let mut free = (u32::from(config.pod_cidr.gateway()) + 1..last)
        .rev()
        .map(Ipv4Addr::from)
        .filter(is_free);
    let (Some(first), Some(second)) = (free.next(), free.next()) else {
        return Err(NetworkError::Trial(io::Error::other(
            "no two pod addresses are free",
        )));
    };
    let (gateway, group) = (config.pod_cidr.gateway(), config.pod_link_group());
    let stage = Stage {
        pod: StandIn::new(&netlink, first, gateway, group).await?,
        other_pod: StandIn::new(&netlink, second, gateway, group).await?,
        // Any other group than the default keeps the node from taking the link for one of the host.
        outside: StandIn::new(&netlink, OUTSIDE, OWN, group ^ 2).await?,
        gateway,
    };
    let hook = "type nat hook prerouting priority dstnat";
    let port = nft::Chain::base("port", hook).rule(format!(
        "ip daddr {OWN} tcp dport {PORT} dnat ip to {first}"
    ));
    nft::apply(nft::replace(TABLE, "", &[port])).await?;
    let forwards = sysctl::read(sysctl::FORWARD).is_ok_and(|value| value == "1");
    let ways: Vec<Way> = ways
        .iter()
        .copied()
        .filter(|way| forwards || !way.is_forwarded())
        .collect();
    let links =
        [&stage.pod, &stage.other_pod, &stage.outside].map(|stand_in| stand_in.link.clone());
    let blocked =
        nft::run_blocking(move || stage.blocked(&ways).map_err(NetworkError::Trial)).await;
    nft::remove(TABLE).await?;
    // The kernel would need a moment.
    for link in links {
        netlink.delete(&link).await?;
    }
    blocked
}

struct StandIn {
    namespace: Arc<File>,
    address: Ipv4Addr,
    link: String,
}

impl StandIn {
    async fn new(
        netlink: &Netlink,
        address: Ipv4Addr,
        gateway: Ipv4Addr,
        group: u32,
    ) -> Result<StandIn, NetworkError> {
        let namespace = on_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            File::open("/proc/thread-self/ns/net")
        });
        let namespace = Arc::new(namespace.map_err(NetworkError::Trial)?);
        let link = veth::host_name(&format!("trial {address}"));
        let veth = Veth {
            host_link: link.clone(),
            address: Address::new(address, None),
            gateway: Address::new(gateway, None),
            mtu: MTU_DEFAULT,
            group,
            fixed: Vec::new(),
        };
        let created = veth.create(netlink, &namespace).await;
        created.map_err(|error| crate::netlink::netlink_error("make link", &link, error))?;
        let index = netlink
            .index(&link)
            .await?
            .ok_or_else(|| NetworkError::LinkGone(link.clone()))?;
        netlink.add_address(index, gateway.into(), 32).await?;
        veth.ensure(netlink, namespace.clone()).await?;
        Ok(StandIn {
            namespace,
            address,
            link,
        })
    }

    fn run<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        on_thread(|| {
            setns(&*self.namespace, CloneFlags::CLONE_NEWNET)?;
            work()
        })
    }

    fn connects(&self, to: Ipv4Addr, port: u16) -> io::Result<bool> {
        self.run(|| Ok(TcpStream::connect_timeout(&(to, port).into(), TIMEOUT).is_ok()))
    }

    /// Listens itself if the node does not.
    fn connects_to_host(&self, to: Ipv4Addr, port: u16) -> io::Result<bool> {
        let _listener = unless_in_use(TcpListener::bind((to, port)))?;
        self.connects(to, port)
    }

    /// Whether the datagram arrives, or the node answers it.
    fn sends_to_host(&self, to: SocketAddr, datagram: &[u8]) -> io::Result<bool> {
        let receiver = unless_in_use(UdpSocket::bind(to))?;
        let sender = self.run(|| UdpSocket::bind((self.address, 0)))?;
        sender.send_to(datagram, to)?;
        let socket = receiver.unwrap_or(sender);
        socket.set_read_timeout(Some(TIMEOUT))?;
        Ok(socket.recv(&mut [0]).is_ok())
    }
}

struct Stage {
    pod: StandIn,
    other_pod: StandIn,
    outside: StandIn,
    gateway: Ipv4Addr,
}

impl Stage {
    fn blocked(&self, ways: &[Way]) -> io::Result<Vec<Way>> {
        let listen = |at: &StandIn| at.run(|| TcpListener::bind((at.address, PORT)));
        let _listeners = [
            listen(&self.pod)?,
            listen(&self.other_pod)?,
            listen(&self.outside)?,
        ];
        std::thread::scope(|scope| {
            let trials: Vec<_> = ways
                .iter()
                .map(|way| (*way, scope.spawn(|| self.passes(*way))))
                .collect();
            let mut blocked = Vec::new();
            for (way, trial) in trials {
                if !trial
                    .join()
                    .map_err(|_| io::Error::other("a trial panicked"))??
                {
                    blocked.push(way);
                }
            }
            Ok(blocked)
        })
    }

    fn passes(&self, way: Way) -> io::Result<bool> {
        match way {
            Way::PodToDns => self.pod.sends_to_host(
                (self.gateway, dns::PREFERRED_PORT).into(),
                dns::OWN_QUESTION,
            ),
            Way::PodToHost(port) => self.pod.connects_to_host(self.gateway, port),
            Way::PodToPod => self.pod.connects(self.other_pod.address, PORT),
            Way::PodToOutside => self.pod.connects(OUTSIDE, PORT),
            Way::OutsideToPod => self.outside.connects(OWN, PORT),
            Way::OutsideToTcp(port) => self.outside.connects_to_host(OWN, port),
            Way::OutsideToMesh(port) => {
                let mut datagram = QUIC_PROBE.to_vec();
                datagram.resize(QUIC_BYTES_MIN, 0);
                self.outside.sends_to_host((OWN, port).into(), &datagram)
            }
        }
    }
}

fn unless_in_use<T>(bound: io::Result<T>) -> io::Result<Option<T>> {
    match bound {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Ok(None),
        other => other.map(Some),
    }
}

/// Entering a namespace changes a thread for good.
fn on_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let joined = std::thread::scope(|scope| scope.spawn(work).join());
    joined.map_err(|_| io::Error::other("a trial panicked"))?
}
