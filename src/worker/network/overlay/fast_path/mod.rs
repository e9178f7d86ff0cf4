//! The fast path: eBPF programs forward packets of accepted connections past the node's rules, on kernels that support
//! it.
//!
//! With the kernel's VXLAN device, most of a packet's cost is routing, connection tracking and nftables. Programs on
//! the links remember for a second where a connection's last packet went, and send the next ones there directly. So
//! each connection passes the rules once a second, and changed rules take effect after a second. Frames from other
//! nodes are decapsulated on the link that receives them, or they would pass all of the host's rules, too. Only for
//! IPv4, and only for connections without NAT: those to a Service's address use the rules on the client's node.

mod encapsulation;
mod program;

use super::OverlayConfig;
use crate::NetworkError;
use crate::netlink::Netlink;
use crate::nft::{self, Chain};
use crate::sysctl;
use crate::tc_programs::{self, Direction};
use coracle_bpf::{self as bpf, ProgramType};
use program::MARK;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};

/// Connection tracking sees few of these packets, and must not treat the others as invalid.
/// <https://docs.kernel.org/networking/nf_conntrack-sysctl.html>
pub const TCP_LIBERAL_SETTING: &str = "net/netfilter/nf_conntrack_tcp_be_liberal";

/// Marks packets that the programs may learn from. Runs after all chains that may drop a packet.
pub fn chain(config: &OverlayConfig) -> Chain {
    let leaving = [
        format!("oifname \"{}\"", config.device),
        format!("oifgroup {}", config.pod_links),
    ];
    let chain = Chain::base(
        "vxlan-known",
        "type filter hook forward priority filter + 10",
    );
    leaving.iter().fold(chain, |chain, leaving| {
        chain.rule(format!(
            "{leaving} meta l4proto {{ tcp, udp }} ct state established ct status & (snat | dnat) == 0 \
             counter meta mark set meta mark | {MARK:#x}"
        ))
    })
}

/// The programs, and the links they are attached to.
#[derive(Debug)]
pub struct FastPath {
    follow: OwnedFd,
    learn: OwnedFd,
    record_headers: OwnedFd,
    decapsulate: OwnedFd,
    /// Indexes of the pods' links.
    pods: BTreeSet<u32>,
    /// Indexes and names of the links to other nodes.
    uplinks: BTreeMap<u32, String>,
}

impl FastPath {
    /// Loads the programs and attaches them to `device`. `None`: the kernel does not support them, and all packets go
    /// through the rules.
    pub async fn open(config: &OverlayConfig, netlink: &Netlink, device: u32) -> Option<FastPath> {
        let opened = async {
            let fast_path = FastPath::load(device).map_err(NetworkError::Program)?;
            fast_path.attach(netlink, device).await?;
            sysctl::set(&config.settings_dir, TCP_LIBERAL_SETTING, "1")?;
            nft::apply(nft::replace(&config.table, "", &[chain(config)])).await?;
            Ok::<_, NetworkError>(fast_path)
        };
        let opened = opened.await;
        opened
            .inspect_err(|error| {
                tracing::info!(
                    "fast path disabled, all packets of pods pass the node's rules: {error}"
                );
            })
            .ok()
    }

    fn load(device: u32) -> std::io::Result<FastPath> {
        let (map, headers) = (program::map()?, encapsulation::headers_map()?);
        Ok(FastPath {
            follow: bpf::load(
                ProgramType::SchedClassifier,
                &program::follow(&map, &headers),
            )?,
            learn: bpf::load(ProgramType::SchedClassifier, &program::learn(&map, device))?,
            record_headers: bpf::load(
                ProgramType::SchedClassifier,
                &encapsulation::record_headers(&headers),
            )?,
            decapsulate: bpf::load(
                ProgramType::SchedClassifier,
                &encapsulation::decapsulate(&map, device),
            )?,
            pods: BTreeSet::new(),
            uplinks: BTreeMap::new(),
        })
    }

    /// Attaches programs to new links of pods, and to the links that now lead to `nodes`.
    pub async fn update_links(
        &mut self,
        config: &OverlayConfig,
        netlink: &Netlink,
        nodes: BTreeSet<IpAddr>,
    ) -> Result<(), NetworkError> {
        let pods = netlink.group_links(config.pod_links).await?;
        self.pods.retain(|link| pods.contains(link));
        for link in pods {
            if !self.pods.contains(&link) {
                self.attach(netlink, link).await?;
                self.pods.insert(link);
            }
        }
        let mut uplinks = BTreeSet::new();
        for node in nodes {
            // Frames over IPv6 take the normal path.
            if let IpAddr::V4(node) = node {
                uplinks.extend(netlink.route_link(node).await?);
            }
        }
        for link in &uplinks {
            if !self.uplinks.contains_key(link)
                && let Some(name) = netlink.name(*link).await?
            {
                tc_programs::attach(
                    netlink,
                    *link,
                    Direction::Egress,
                    self.record_headers.as_fd(),
                )
                .await?;
                tc_programs::attach(netlink, *link, Direction::Ingress, self.decapsulate.as_fd())
                    .await?;
                self.uplinks.insert(*link, name);
            }
        }
        let former: Vec<u32> = self.uplinks.keys().copied().collect();
        for link in former.iter().filter(|link| !uplinks.contains(link)) {
            tc_programs::detach(netlink, *link).await?;
            self.uplinks.remove(link);
        }
        Ok(())
    }

    /// Names of the host's links to other nodes that have a program.
    pub fn uplinks(&self) -> BTreeSet<String> {
        self.uplinks.values().cloned().collect()
    }

    async fn attach(&self, netlink: &Netlink, link: u32) -> Result<(), NetworkError> {
        tc_programs::attach(netlink, link, Direction::Egress, self.learn.as_fd()).await?;
        tc_programs::attach(netlink, link, Direction::Ingress, self.follow.as_fd()).await
    }
}
