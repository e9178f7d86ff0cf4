//! The host's links on which this node announces addresses, and the ARP frames from there.

use super::ProxyConfig;
use super::announce::interfaces;
use super::arp::{self, Interface};
use crate::NetworkError;
use crate::netlink::Netlink;
use futures::StreamExt;
use futures::stream::{BoxStream, SelectAll};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::OwnedFd;
use tokio::net::UdpSocket;

#[derive(Default)]
pub struct Links {
    pub of_address: BTreeMap<Ipv4Addr, Vec<Interface>>,
    pub claims: SelectAll<BoxStream<'static, arp::Claim>>,
    /// This host's MAC addresses. With two links to one LAN, a node hears itself.
    pub own: BTreeSet<[u8; 6]>,
    /// Wi-Fi chips such as a Raspberry Pi's answer ARP and neighbour solicitations themselves, and drop those for
    /// addresses that their link lacks. The driver turns that off while the link is promiscuous.
    promiscuous: Vec<OwnedFd>,
}

impl Links {
    pub async fn open(
        addresses: &BTreeSet<IpAddr>,
        config: &ProxyConfig,
    ) -> Result<Links, NetworkError> {
        let mut links = Links::default();
        if addresses.is_empty() {
            return Ok(links);
        }

        let netlink = Netlink::open()?;
        let bridge = netlink.index(&config.bridge).await?.unwrap_or_default();
        let all = netlink.addresses().await?;
        let mut stations = BTreeSet::new();
        for address in addresses {
            let found = interfaces(&netlink, &all, bridge, *address).await?;
            stations.extend(found.iter().cloned());
            if let IpAddr::V4(four) = address {
                links.of_address.insert(*four, found);
            }
        }

        for station in &stations {
            links.listen(station).map_err(NetworkError::Thread)?;
        }
        links.own = nix::ifaddrs::getifaddrs()
            .into_iter()
            .flatten()
            .filter_map(|link| link.address?.as_link_addr()?.addr())
            .collect();
        Ok(links)
    }

    fn listen(&mut self, station: &Interface) -> std::io::Result<()> {
        if station.is_wifi {
            self.promiscuous.push(arp::make_promiscuous(station)?);
        }
        let socket = UdpSocket::from_std(arp::listen(station)?.into())?;
        self.claims.push(claims(socket));
        Ok(())
    }

    pub fn send(
        &self,
        address: Ipv4Addr,
        send: impl Fn(&Interface, Ipv4Addr) -> std::io::Result<()>,
    ) {
        for station in self.of_address.get(&address).into_iter().flatten() {
            if let Err(error) = send(station, address) {
                tracing::debug!(%address, %error, "ARP frame not sent");
            }
        }
    }
}

/// A packet socket can be read like a UDP socket.
fn claims(socket: UdpSocket) -> BoxStream<'static, arp::Claim> {
    let frames = futures::stream::unfold(socket, async |socket| {
        let mut frame = [0; 42];
        // An error comes once, when the link goes down.
        let length = socket.recv(&mut frame).await.unwrap_or(0);
        Some((frame.get(..length).and_then(arp::parse), socket))
    });
    frames.filter_map(std::future::ready).boxed()
}
