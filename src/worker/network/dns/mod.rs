//! This node's DNS server for its pods.
//!
//! Input: questions to the cluster's DNS address from this node's pods and from the node itself; the cluster's Services
//! from the catalog; the node's `resolv.conf`. Output: answers as the Kubernetes DNS specification requires
//! ([`answer`](mod@answer), pure), the names of the LAN ([`LanNames`]), and for all others the resolvers' answers.
//!
//! Invariants: the cluster's names are answered from memory, without any server or network. Questions in progress are
//! limited, in total and per client, and so is the cache. No input can crash the process: a fuzz target feeds arbitrary
//! bytes to the parsers.
//!
//! This module does not know pods, only endpoints' names and addresses, and which Compose service has an address.

mod answer;
mod cache;
mod exchange;
mod forward;
mod health;
mod lan;
mod listen;
mod names;
mod query_limit;
mod reply;
mod request;
pub mod resolvers;
mod reverse;
mod serve;
mod service;
mod stored_answer;
mod wire;

pub use answer::Zone;
pub use answer::compose::Asker;
pub use cache::CachedAnswer;
pub use forward::Forwarder;
pub use lan::LanNames;
pub use listen::{PREFERRED_PORT, Sockets};
pub use request::Request;
pub use resolvers::Resolvers;
pub use serve::serve;
pub use service::{Server, Step, Transport};
pub use stored_answer::StoredAnswer;

use super::catalog::Catalog;
use super::{Network, NetworkError, PodCidr};
use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// A question for the addresses of `cluster.local`, which a node answers without a resolver.
pub(crate) const OWN_QUESTION: &[u8] =
    b"\x00\x01\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x07cluster\x05local\x00\x00\x01\x00\x01";

/// At the start, questions wait this long in the socket's queue for the Services. Without them, their names fail.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(2);

/// Settings of the DNS server.
#[derive(Debug, Clone)]
pub struct DnsConfig {
    /// The cluster's DNS address, for pods: `10.43.0.10:53`.
    pub service: SocketAddrV4,
    /// Service addresses. No other server has reverse names for them.
    pub services: PodCidr,
    /// File that lists the resolvers for names outside the cluster.
    pub resolv_conf: PathBuf,
    /// Size limit of the cache for their answers.
    pub cache_bytes: usize,
    pub lan: LanNames,
}

/// Opens the sockets and forwards questions to them. The returned future answers until `stop`.
pub async fn open(
    network: &Network,
    catalog: Catalog,
    config: DnsConfig,
    stop: CancellationToken,
) -> Result<impl Future<Output = ()> + Send + use<>, NetworkError> {
    let node = network.node_network();
    // Makes the address reachable on nodes without a default route.
    network.add_address(*config.service.ip()).await?;
    let sockets = Sockets::open(node.gateway)?;
    let rules = Arc::new(sockets.forward_rules(&node, config.service)?);
    super::nft::survive_crash(rules.apply().await)?;
    network.register_owner(rules)?;
    let own = vec![(*config.service.ip()).into(), node.gateway.into()];
    let resolvers = Resolvers::new(config.resolv_conf, own);
    let zone = Zone {
        server: (*config.service.ip()).into(),
        ranges: [node.cluster_cidr, config.services]
            .map(|range| range.range().into())
            .into(),
    };
    let forwarder = Forwarder::new(resolvers, config.cache_bytes);
    let names = Server::new(catalog.clone(), zone, forwarder.clone())
        .with_lan(config.lan.clone())
        .with_leases(network.leases.clone());
    let serving = async move {
        let listed = tokio::time::timeout(CATALOG_TIMEOUT, catalog.wait_complete());
        stop.run_until_cancelled(listed).await;
        serve(names, sockets, stop).await;
    };
    Ok(async move {
        tokio::select! {
            () = serving => {}
            () = Box::pin(forwarder.watch_outages()) => {}
            () = Box::pin(config.lan.supervise()) => {}
        }
    })
}
