//! The server's sockets, and the NAT rules that forward the cluster's DNS address to them.
//!
//! They use the node's address on the pod network and a port of our own, so that port 53 stays free for a Pi-hole on
//! the host's network, and for other nodes on the same host.

use crate::host_state::{HostResource, HostStateOwner};
use crate::nft::{Chain, apply, replace};
use crate::{NetworkError, NodeNetwork};
use coracle_connections::{listen, listen_udp};
use futures::future::BoxFuture;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use tokio::net::{TcpListener, UdpSocket};

/// Preferred port, so that tracked connections still work after a restart. Any other one works too.
pub const PREFERRED_PORT: u16 = 10053;
/// Questions per second from one pod; more are dropped before they cost anything. Far more than a busy pod asks, and a
/// tenth of what the slowest board answers.
const QUESTIONS_PER_SECOND: u32 = 2000;
/// Limit of clients that are counted at once. A node has fewer pods.
const CLIENTS_MAX: u32 = 1024;

pub struct Sockets {
    pub udp: UdpSocket,
    pub tcp: TcpListener,
}

impl Sockets {
    pub fn open(address: Ipv4Addr) -> Result<Sockets, NetworkError> {
        let udp = on_free_port(address, listen_udp).and_then(UdpSocket::from_std);
        let tcp = on_free_port(address, listen).and_then(TcpListener::from_std);
        let fail = |cause| NetworkError::Dns { address, cause };
        Ok(Sockets {
            udp: udp.map_err(fail)?,
            tcp: tcp.map_err(fail)?,
        })
    }

    /// Rules that forward questions to `service` from this node's pods, and from the node itself, to these sockets.
    pub fn forward_rules(
        &self,
        node: &NodeNetwork,
        service: SocketAddrV4,
    ) -> Result<ForwardRules, NetworkError> {
        let ports = || -> io::Result<Ports> {
            Ok(Ports {
                udp: self.udp.local_addr()?.port(),
                tcp: self.tcp.local_addr()?.port(),
            })
        };
        let address = node.gateway;
        let ports = ports().map_err(|cause| NetworkError::Dns { address, cause })?;
        Ok(ForwardRules {
            table: node.table.clone(),
            chains: chains(node, service, ports),
        })
    }
}

fn on_free_port<S>(address: Ipv4Addr, bind: fn(SocketAddr) -> io::Result<S>) -> io::Result<S> {
    match bind((address, PREFERRED_PORT).into()) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => bind((address, 0).into()),
        bound => bound,
    }
}

/// NAT rules that forward questions to the sockets.
pub struct ForwardRules {
    table: String,
    chains: [Chain; 3],
}

impl ForwardRules {
    /// Applies the rules.
    pub async fn apply(&self) -> Result<(), NetworkError> {
        let askers = format!(
            "set dns-askers {{ type ipv4_addr; size {CLIENTS_MAX}; flags dynamic,timeout; timeout 1m; }}"
        );
        apply(replace(&self.table, &askers, &self.chains)).await
    }
}

impl HostStateOwner for ForwardRules {
    fn name(&self) -> &'static str {
        "dns"
    }

    fn resources(&self) -> Vec<HostResource> {
        let chains = self.chains.iter();
        chains.map(|chain| chain.resource(&self.table)).collect()
    }

    fn restore<'a>(&'a self, _: &'a [HostResource]) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(self.apply())
    }
}

#[derive(Debug, Clone, Copy)]
struct Ports {
    udp: u16,
    tcp: u16,
}

fn chains(node: &NodeNetwork, service: SocketAddrV4, ports: Ports) -> [Chain; 3] {
    let (address, port) = (service.ip(), service.port());
    let matching = |protocol: &str| format!("ip daddr {address} {protocol} dport {port}");
    let own = format!("iifgroup {}", node.pod_link_group);
    let rule = |protocol: &str, to: u16| {
        format!("{} dnat ip to {}:{to}", matching(protocol), node.gateway)
    };
    let (udp, tcp) = (rule("udp", ports.udp), rule("tcp", ports.tcp));
    [
        // Before connection tracking, so that a flood cannot fill its table.
        Chain::base("dns-flood", "type filter hook prerouting priority raw").rule(format!(
            "{own} {} update @dns-askers {{ ip saddr limit rate over {QUESTIONS_PER_SECOND}/second burst {QUESTIONS_PER_SECOND} packets }} drop",
            matching("udp")
        )),
        Chain::base("dns-pods", "type nat hook prerouting priority dstnat")
            .rule(format!("{own} {udp}"))
            .rule(format!("{own} {tcp}")),
        // nft does not accept the name `dstnat` for a priority in the output hook.
        Chain::base("dns-host", "type nat hook output priority -100")
            .rule(udp)
            .rule(tcp),
    ]
}
