//! Pod networking on this node. This file has the basis: a link and an address for each pod, masquerading, and a bridge
//! with the node's own addresses. `overlay`, `services`, `policy` and `dns` build on it.
//!
//! Input: the node's range at `open`, then for each pod a UID and a process in its network namespace, from the kubelet.
//! Output: the pod's address; links, routes and an nftables table in the kernel.
//!
//! Invariants: every call can be repeated; an address belongs to one pod; a pod keeps its address when the node process
//! restarts; `remove_all` restores the host to its state before `open`.
//!
//! This file does not know pod objects, containers or the API, only a UID and a PID.

mod address;
mod anti_spoofing;
mod api_service;
mod bridge;
pub mod catalog;
mod cidr;
mod cidr6;
mod cluster_cidr;
mod conntrack;
mod desired_state;
pub mod dns;
mod docker_resolver;
mod duties;
mod family;
mod fields;
pub mod firewall;
pub mod host_network;
mod host_port;
pub mod host_state;
pub mod ingress_tag;
mod lease;
mod masquerade;
mod netlink;
mod netlink_socket;
pub mod nft;
pub mod nft_support;
pub mod overlay;
pub mod ping;
pub mod policy;
pub mod port_checks;
pub mod port_hold;
mod probe;
pub mod reachability;
mod routing_rules;
pub mod services;
mod subnets;
mod sysctl;
mod tc_programs;
mod veth;

pub use address::Address;
pub use cidr::{CidrError, PodCidr};
pub use cidr6::{Cidr6Error, PodCidr6, Range6};
pub use cluster_cidr::{ClusterCidr, ClusterCidrError};
pub use host_port::HostPort;

use catalog::Protocol;
use desired_state::DesiredState;
use host_port::UdpTargets;
use host_state::{HostSnapshot, HostStateOwner};
use lease::Leases;
use netlink::Netlink;
use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest, Sha256};
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use veth::Veth;

/// Ethernet's MTU, used when there is no default route to take it from.
const MTU_DEFAULT: u32 = 1500;
/// Default range for the cluster's pods.
pub const CLUSTER_CIDR: PodCidr = PodCidr {
    network: Ipv4Addr::new(10, 42, 0, 0),
    prefix: 16,
};
/// Longest link name: Linux' IFNAMSIZ without the final zero byte.
const LINK_NAME_BYTES_MAX: usize = 15;

/// Names and ranges of one node's pod network.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct NetworkConfig {
    /// Bridge device, at most 15 bytes: `cor0`. It has the node's addresses on the pod network, and no ports.
    pub bridge: String,
    /// This node's part of the pod network. Its first address is the bridge's.
    pub pod_cidr: PodCidr,
    /// Contains the ranges of all nodes. Traffic within it is not masqueraded.
    #[serde(default = "default_cluster_cidr")]
    pub cluster_cidr: PodCidr,
    /// The cluster's IPv6 pod network; none: pods have IPv4 only.
    #[serde(default)]
    pub cluster_cidr6: Option<PodCidr6>,
    /// nftables table (family inet): `coracle`.
    pub table: String,
    /// Directory of address leases (on tmpfs: they disappear with the links at a reboot).
    pub leases_dir: PathBuf,
}

/// Link group of this node's pods, derived from the bridge's name because several nodes may share a host.
pub fn pod_link_group(bridge: &str) -> u32 {
    let hash = Sha256::digest(bridge.as_bytes());
    let number = hash.iter().take(4);
    // Never 0, the default group of all links.
    number.fold(0, |number, byte| number << 8 | u32::from(*byte)) | 1
}

impl NetworkConfig {
    /// [`pod_link_group`] of this node.
    pub fn pod_link_group(&self) -> u32 {
        pod_link_group(&self.bridge)
    }
}

/// For saved configurations without a cluster range.
fn default_cluster_cidr() -> PodCidr {
    CLUSTER_CIDR
}

/// Data about this node's pod network that the overlay, Services, policies and DNS need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeNetwork {
    /// The link with the node's own addresses on the pod network. Pods' packets do not pass through it:
    /// see `pod_link_group`.
    pub bridge: String,
    /// The bridge's address and the pods' gateway.
    pub gateway: Ipv4Addr,
    /// Link group of this node's pods. In nftables, `iifgroup` with this number matches packets from these pods, and
    /// `oifgroup` packets to them.
    pub pod_link_group: u32,
    pub pod_cidr: PodCidr,
    pub cluster_cidr: PodCidr,
    /// The cluster's IPv6 pod network, if any. Its addresses end with the pods' IPv4 addresses.
    pub cluster_cidr6: Option<PodCidr6>,
    /// nftables table (family inet).
    pub table: String,
    /// Directory that records the previous values of changed kernel settings.
    pub settings_dir: PathBuf,
    /// MTU of the pods' links.
    pub mtu: u32,
}

/// Errors of the pod network.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    #[error("invalid bridge name {0:?}: use 1 to 15 letters, digits, '-', '_' and '.'")]
    BridgeName(String),
    #[error("cannot open a netlink socket: {0}; is the kernel built with networking?")]
    Socket(#[source] std::io::Error),
    #[error("cannot {step} {what}: {cause}; run as root, and see `coracle doctor`")]
    Netlink {
        step: &'static str,
        what: String,
        #[source]
        cause: rtnetlink::Error,
    },
    #[error("another program removed link {0} while it was being set up; try again")]
    LinkGone(String),
    #[error("cannot open the pod's network namespace {path}: {cause}; did its sandbox end?")]
    Namespace {
        path: String,
        #[source]
        cause: std::io::Error,
    },
    #[error("cannot enter the network namespace behind {link}: {cause}; run as root")]
    Enter {
        link: String,
        #[source]
        cause: std::io::Error,
    },
    #[error("cannot run the thread that configures a pod's network: {0}")]
    Thread(#[source] std::io::Error),
    #[error("cannot read or write address lease {path}: {cause}; check that the run directory is writable", path = path.display())]
    Leases {
        path: PathBuf,
        #[source]
        cause: std::io::Error,
    },
    #[error(
        "no free pod address in {cidr}: {leases} are in use; delete pods or give the node a larger range"
    )]
    Exhausted { cidr: PodCidr, leases: usize },
    #[error("cannot read or change kernel setting {path}: {cause}; run as root", path = path.display())]
    Setting {
        path: PathBuf,
        #[source]
        cause: std::io::Error,
    },
    #[error(
        "cannot open the overlay device {name} ({cause}): pods on other nodes are unreachable; run as root, and check that /dev/net/tun exists (`modprobe tun`)"
    )]
    Device {
        name: String,
        #[source]
        cause: std::io::Error,
    },
    #[error(
        "cannot start the DNS server on {address}: {cause}; pods on this node could not resolve Service names"
    )]
    Dns {
        address: Ipv4Addr,
        #[source]
        cause: std::io::Error,
    },
    #[error("the program `nft` is missing: install it (Debian: apt install nftables)")]
    NftMissing,
    #[error(
        "`nft` rejected the rules: {0}; run `coracle doctor` to check the kernel's nf_tables support"
    )]
    Nft(String),
    #[error("`nft` crashed (signal {0})")]
    NftCrashed(i32),
    #[error("the kernel lacks {}, which the rules for pods need: use a kernel that has them", .0.join(", "))]
    KernelLacks(Vec<&'static str>),
    #[error("nft {0} is too old: install 1.0 or later, as in Debian 12 and Ubuntu 22.04")]
    NftTooOld(String),
    #[error("`{program}` failed: {message}")]
    Iptables { program: String, message: String },
    #[error("cannot send trial packets: {0}")]
    Trial(#[source] std::io::Error),
    #[error("the kernel rejected an eBPF program: {0}")]
    Program(#[source] std::io::Error),
}

/// The pod network of this node.
pub struct Network {
    config: NetworkConfig,
    netlink: Netlink,
    /// The bridge's index.
    bridge: AtomicU32,
    mtu: AtomicU32,
    /// Locked for file operations on tmpfs only, never across an await.
    leases: Arc<Mutex<Leases>>,
    desired: Mutex<DesiredState>,
    /// Other modules that own resources on the host.
    owners: Mutex<Vec<Arc<dyn HostStateOwner>>>,
    probes: probe::Probes,
}

impl Network {
    /// Creates the bridge, enables forwarding and adds the masquerade rules, where they are missing.
    pub async fn open(config: NetworkConfig) -> Result<Arc<Network>, NetworkError> {
        check_bridge_name(&config.bridge)?;
        let leases = Leases::open(&config.leases_dir, config.pod_cidr)?;
        let netlink = Netlink::open()?;
        let mtu = netlink.uplink_mtu().await?.unwrap_or(MTU_DEFAULT);
        let network = Network {
            config,
            netlink,
            bridge: AtomicU32::new(0),
            mtu: AtomicU32::new(mtu),
            leases: Arc::new(Mutex::new(leases)),
            desired: Mutex::default(),
            owners: Mutex::default(),
            probes: probe::Probes::default(),
        };
        // Recorded before it is created, so that a crash in between leaves nothing unrecorded.
        network.record_resources()?;
        network.ensure_bridge().await?;
        nft::survive_crash(network.apply_rules().await)?;
        Ok(Arc::new(network))
    }

    /// Adds another address of the node to its bridge.
    pub async fn add_address(&self, address: Ipv4Addr) -> Result<(), NetworkError> {
        self.asked().addresses.insert(address);
        self.record_resources()?;
        let link = self.bridge.load(Ordering::Relaxed);
        self.netlink.add_address(link, address.into(), 32).await
    }

    /// Lets the host reach Services without a default route: it looks for a route before a rule replaces the address.
    pub async fn route_services(&self, services: PodCidr) -> Result<(), NetworkError> {
        self.asked().services = Some(services.range());
        self.ensure_bridge().await
    }

    /// The node's address on the pod network.
    pub fn gateway(&self) -> Ipv4Addr {
        self.config.pod_cidr.gateway()
    }

    pub fn node_network(&self) -> NodeNetwork {
        let config = &self.config;
        NodeNetwork {
            bridge: config.bridge.clone(),
            gateway: self.gateway(),
            pod_link_group: config.pod_link_group(),
            pod_cidr: config.pod_cidr,
            cluster_cidr: config.cluster_cidr,
            cluster_cidr6: config.cluster_cidr6,
            table: config.table.clone(),
            settings_dir: config.leases_dir.clone(),
            mtu: self.mtu.load(Ordering::Relaxed),
        }
    }

    /// Sets the MTU of pods' links, initially the uplink's: an overlay needs room for its headers. Existing links get
    /// it when their pods are attached again, which happens for all when the node starts.
    pub fn set_mtu(&self, mtu: u32) {
        self.mtu.store(mtu, Ordering::Relaxed);
    }

    /// Forwards what pods and this node send to `service` to the API server at `server`.
    pub async fn forward_api_service(
        &self,
        service: SocketAddrV4,
        server: SocketAddrV4,
    ) -> Result<(), NetworkError> {
        self.asked().api = Some((service, server));
        nft::survive_crash(self.apply_rules().await)
    }

    /// Adds the rules of [`ingress_tag`]. Returns the node's addresses on the pod network, for which they count.
    pub async fn tag_ingress(&self) -> Result<Address, NetworkError> {
        self.asked().has_ingress = true;
        nft::survive_crash(self.apply_rules().await)?;
        Ok(Address::new(self.gateway(), self.config.cluster_cidr6))
    }

    /// Makes [`Network::attach`] give the pod this address, if it is free and the pod has no other.
    pub fn request_address(&self, pod_uid: &str, address: Ipv4Addr) -> Result<(), NetworkError> {
        self.leases().request(pod_uid, address)
    }

    /// Like [`Network::request_address`], for the address that the Compose service last had.
    pub fn request_former_address(
        &self,
        pod_uid: &str,
        service: &dns::Asker,
    ) -> Result<(), NetworkError> {
        self.leases().request_former(pod_uid, service)
    }

    /// Creates `eth0` in the network namespace of process `pid` with an address of this node's range and a default
    /// route, brings its loopback up, and forwards the node's `ports` to it. Returns the same address when called again
    /// for the same pod.
    pub async fn attach(
        &self,
        pod_uid: &str,
        pid: i32,
        ports: &[HostPort],
    ) -> Result<Address, NetworkError> {
        self.attach_namespace(pod_uid, veth::namespace_of(pid)?, ports)
            .await
    }

    async fn attach_namespace(
        &self,
        pod_uid: &str,
        namespace: Arc<File>,
        ports: &[HostPort],
    ) -> Result<Address, NetworkError> {
        let (address, changed) = self.leases().lease(pod_uid, ports)?;
        let address = Address::new(address, self.config.cluster_cidr6);
        let subnets = self.leases().subnets_of(pod_uid);
        let veth = Veth {
            host_link: veth::host_name(pod_uid),
            address,
            gateway: Address::new(self.gateway(), self.config.cluster_cidr6),
            group: self.config.pod_link_group(),
            mtu: self.mtu.load(Ordering::Relaxed),
            fixed: subnets.map_or_default(|subnets| subnets.fixed()),
        };
        self.connect(&veth, namespace.clone()).await?;
        let link = (veth, namespace);
        self.asked().links.insert(pod_uid.to_owned(), link);
        self.update_host_ports(&changed).await?;
        Ok(address)
    }

    /// Brings up only the loopback of a pod. It gets an address for its status, which leads nowhere.
    pub async fn isolate(&self, pod_uid: &str, pid: i32) -> Result<Address, NetworkError> {
        let (address, _) = self.leases().lease(pod_uid, &[])?;
        veth::set_up_loopback(veth::namespace_of(pid)?).await?;
        Ok(Address::new(address, self.config.cluster_cidr6))
    }

    /// Makes DNS ask `servers` for the names outside the cluster that an attached pod looks up.
    pub fn set_resolvers(
        &self,
        pod_uid: &str,
        pid: i32,
        servers: &[IpAddr],
    ) -> Result<(), NetworkError> {
        let forwarder = dns::Forwarder::for_pod(servers, veth::namespace_of(pid)?);
        self.leases().set_forwarder(pod_uid, forwarder)
    }

    /// Makes an attached pod a Compose service: DNS answers it by its networks.
    pub async fn attach_service(
        &self,
        pod_uid: &str,
        asker: dns::Asker,
        resolver: IpAddr,
    ) -> Result<(), NetworkError> {
        self.leases().set_asker(pod_uid, asker)?;
        let link = self.asked().links.get(pod_uid).cloned();
        let (Some((_, namespace)), IpAddr::V4(resolver)) = (link, resolver) else {
            return Ok(());
        };
        docker_resolver::ensure(namespace, resolver).await
    }

    async fn connect(&self, veth: &Veth, namespace: Arc<File>) -> Result<(), NetworkError> {
        veth.ensure(&self.netlink, namespace).await?;
        sysctl::allow_loopback_routing(&veth.host_link)
    }

    /// Removes the pod's link and frees its address. Succeeds if the pod is not attached.
    pub async fn detach(&self, pod_uid: &str) -> Result<(), NetworkError> {
        self.asked().links.remove(pod_uid);
        // Delete the link first: the address is free only when no pod answers on it.
        self.netlink.delete(&veth::host_name(pod_uid)).await?;
        let had_subnets = self.leases().subnets_of(pod_uid).is_some();
        let changed = self.leases().release(pod_uid)?;
        if had_subnets {
            self.apply_rules().await?;
        }
        self.update_host_ports(&changed).await
    }

    /// Writes the host ports of all leases to the nftables maps. For the `changed` ones, also deletes stale conntrack
    /// entries.
    async fn update_host_ports(&self, changed: &[HostPort]) -> Result<(), NetworkError> {
        if changed.is_empty() {
            return Ok(());
        }
        let (config, leases) = (self.config.clone(), self.leases.clone());
        nft::apply_newest(move || host_port::map_elements(&config, lock_leases(&leases).ports()))
            .await?;
        let changed = changed.iter().filter(|port| port.protocol == Protocol::Udp);
        let changed: Vec<HostPort> = changed.copied().collect();
        if changed.is_empty() {
            return Ok(());
        }
        let mut host = HostSnapshot::default();
        self.netlink.read(&mut host).await?;
        let own = host.addresses.into_iter().map(|(_, address, _)| address);
        let datagrams = UdpTargets::new(&self.config, self.leases().ports(), own.collect());
        let forgetting = tokio::task::spawn_blocking(move || {
            conntrack::delete_flows(|flow| datagrams.is_stale(flow, &changed))
        });
        if let Ok(Err(error)) = forgetting.await {
            tracing::warn!(
                "cannot delete stale UDP connections to host ports: {error}; clients may reach a former pod until they pause for 2 minutes"
            );
        }
        Ok(())
    }

    /// Releases every lease whose pod is not in `alive`.
    pub async fn retain(&self, alive: &[String]) -> Result<(), NetworkError> {
        let holders = self.leases().pod_uids();
        let is_gone =
            |uid: &&String| !alive.contains(uid) && !probe::HOLDERS.contains(&uid.as_str());
        for uid in holders.iter().filter(is_gone) {
            self.detach(uid).await?;
        }
        Ok(())
    }

    /// Checks what [`Network::open`] needs on the host, without changing anything.
    pub async fn check_host() -> Result<(), NetworkError> {
        Netlink::open()?;
        nft_support::check().await
    }

    /// Removes the bridge, links, tables and leases, and restores the kernel settings that were changed. If a step
    /// fails, the others are still done, and the leases stay: the records beside them are needed to try again.
    pub async fn remove_all(config: &NetworkConfig) -> Result<(), NetworkError> {
        let netlink = Netlink::open()?;
        let steps = [
            // First, because without its bridge other nodes of this host would take it for a network of the host.
            netlink.delete(&overlay::device_name(&config.bridge)).await,
            host_state::remove_recorded(&netlink, config).await,
            netlink.delete_group(config.pod_link_group()).await,
            netlink.delete(&config.bridge).await,
            Network::remove_table(config).await,
            routing_rules::remove(&netlink, config).await,
            firewall::forward_policy::remove(config).await,
        ];
        let has_leases = !matches!(config.leases_dir.try_exists(), Ok(false));
        if has_leases {
            sysctl::restore(&config.leases_dir)?;
        }
        steps.into_iter().collect::<Result<(), _>>()?;
        if has_leases {
            coracle_host::remove_dir_all(&config.leases_dir).map_err(|cause| {
                NetworkError::Leases {
                    path: config.leases_dir.clone(),
                    cause,
                }
            })?;
        }
        Ok(())
    }

    async fn remove_table(config: &NetworkConfig) -> Result<(), NetworkError> {
        match nft::remove(&config.table).await {
            // Without `nft`, a node stops before it creates the table.
            Err(NetworkError::NftMissing) if !host_state::has_recorded_rules(config) => Ok(()),
            removed => removed,
        }
    }

    fn leases(&self) -> MutexGuard<'_, Leases> {
        lock_leases(&self.leases)
    }
}

fn lock_leases(leases: &Mutex<Leases>) -> MutexGuard<'_, Leases> {
    leases.lock()
}

fn check_bridge_name(name: &str) -> Result<(), NetworkError> {
    let good = !name.is_empty()
        && name.len() <= LINK_NAME_BYTES_MAX
        && name != "."
        && name != ".."
        && name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
    if good {
        Ok(())
    } else {
        Err(NetworkError::BridgeName(name.to_owned()))
    }
}
