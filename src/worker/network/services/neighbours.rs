//! Answers neighbour solicitations for this node's IPv6 load balancer addresses, and announces new ones.
//!
//! Linux answers for IPv4 addresses on every link, but for IPv6 addresses only on the link that has them.

use super::announce::{ANNOUNCE_INTERVAL, ANNOUNCEMENTS, interfaces};
use super::arp::Interface;
use super::{ProxyConfig, ndp};
use crate::NetworkError;
use crate::netlink::Netlink;
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Protocol, Socket, Type};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Interval for checks of the host's links while there are addresses to announce, and delay after a socket error.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// A solicitation has two addresses; the rest of longer messages is ignored.
const SOLICITATION_BYTES_MAX: usize = 128;

type AddressesByInterface = BTreeMap<Interface, BTreeSet<Ipv6Addr>>;

/// Answers for the `held` addresses on all relevant links, until it is dropped.
pub async fn run(mut held: watch::Receiver<BTreeSet<IpAddr>>, config: &ProxyConfig) {
    let mut now = AddressesByInterface::new();
    let mut tasks = JoinSet::new();
    loop {
        let all = held.borrow_and_update().clone();
        let announced: Vec<Ipv6Addr> = all.into_iter().filter_map(v6).collect();
        match addresses_by_interface(&announced, config).await {
            Ok(next) if next == now => {}
            Ok(next) => {
                // Restart all tasks; repeated announcements do no harm.
                tasks.abort_all();
                while tasks.try_join_next().is_some() {}
                for (station, addresses) in next.clone() {
                    tasks.spawn(announce_loop(station, addresses));
                }
                now = next;
            }
            Err(error) => {
                tracing::debug!("cannot list the links to announce IPv6 addresses on: {error}");
            }
        }
        let pause = async {
            if announced.is_empty() {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        };
        tokio::select! {
            changed = held.changed() => if changed.is_err() {
                return std::future::pending().await;
            },
            () = pause => {}
        }
    }
}

fn v6(address: IpAddr) -> Option<Ipv6Addr> {
    match address {
        IpAddr::V4(_) => None,
        IpAddr::V6(address) => Some(address),
    }
}

/// Links on which these addresses have to be announced.
async fn addresses_by_interface(
    addresses: &[Ipv6Addr],
    config: &ProxyConfig,
) -> Result<AddressesByInterface, NetworkError> {
    let mut found = AddressesByInterface::new();
    if addresses.is_empty() {
        return Ok(found);
    }
    let netlink = Netlink::open()?;
    let own = netlink.index(&config.bridge).await?.unwrap_or_default();
    let all = netlink.addresses().await?;
    for address in addresses {
        for station in interfaces(&netlink, &all, own, (*address).into()).await? {
            found.entry(station).or_default().insert(*address);
        }
    }
    Ok(found)
}

async fn announce_loop(station: Interface, addresses: BTreeSet<Ipv6Addr>) {
    loop {
        let Err(error) = announce_and_answer(&station, &addresses).await;
        tracing::warn!(
            link = station.name,
            "cannot announce IPv6 load balancer addresses on this link, trying again in {} s: {error}",
            CHECK_INTERVAL.as_secs()
        );
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Announces the addresses several times, and answers solicitations.
async fn announce_and_answer(
    station: &Interface,
    addresses: &BTreeSet<Ipv6Addr>,
) -> Result<std::convert::Infallible, io::Error> {
    let socket = open(station, addresses)?;
    let everybody = SocketAddr::from(SocketAddrV6::new(ndp::ALL_NODES, 0, 0, station.index));
    let mut buffer = [0; SOLICITATION_BYTES_MAX];
    let mut ticks = tokio::time::interval(ANNOUNCE_INTERVAL);
    let mut left = ANNOUNCEMENTS;
    loop {
        tokio::select! {
            _ = ticks.tick(), if left > 0 => {
                left -= 1;
                for address in addresses {
                    let announcement = ndp::advertisement(*address, station.mac_address, false);
                    socket.send_to(&announcement, everybody).await?;
                }
            }
            received = socket.recv_from(&mut buffer) => {
                let (length, from) = received?;
                let solicited = buffer.get(..length).and_then(ndp::parse_solicitation);
                let Some(address) = solicited.filter(|target| addresses.contains(target)) else {
                    continue;
                };
                // A solicitation without a source checks whether the address is free (duplicate address detection):
                // answer to all nodes (section 7.2.4).
                let has_source = !from.ip().is_unspecified();
                let answer = ndp::advertisement(address, station.mac_address, has_source);
                let to = if has_source { from } else { everybody };
                // The asking host may be gone.
                let _ = socket.send_to(&answer, to).await;
            }
        }
    }
}

/// Opens a raw socket, which can be used like a UDP socket.
fn open(station: &Interface, addresses: &BTreeSet<Ipv6Addr>) -> io::Result<UdpSocket> {
    let raw = Type::from(libc::SOCK_RAW);
    let socket = Socket::new(Domain::IPV6, raw, Some(Protocol::ICMPV6))?;
    setsockopt(&socket, sockopt::BindToDevice, &station.name.clone().into())?;
    socket.set_multicast_hops_v6(ndp::HOP_LIMIT)?;
    socket.set_unicast_hops_v6(ndp::HOP_LIMIT)?;
    socket.set_multicast_loop_v6(false)?;
    socket.set_nonblocking(true)?;
    // Addresses with the same last bytes share a multicast group, which must be joined only once.
    let groups: BTreeSet<Ipv6Addr> = addresses
        .iter()
        .map(|target| ndp::solicited_node_group(*target))
        .collect();
    for group in groups {
        socket.join_multicast_v6(&group, station.index)?;
    }
    UdpSocket::from_std(socket.into())
}
