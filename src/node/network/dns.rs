//! The node's DNS server, for its pods and itself.

use crate::Node;
use coracle_api::bootstrap::{DNS_PORT, dns_address};
use coracle_network::catalog::Catalog;
use coracle_network::dns::{self, DnsConfig};
use coracle_network::{Network, PodCidr};
use std::net::SocketAddrV4;
use std::path::PathBuf;

impl Node {
    pub(crate) async fn start_dns(
        &mut self,
        network: &Network,
        catalog: Catalog,
        services: PodCidr,
        resolv_conf: PathBuf,
        cache_bytes: usize,
    ) -> Result<(), anyhow::Error> {
        let config = DnsConfig {
            service: SocketAddrV4::new(dns_address(services.range()), DNS_PORT),
            services,
            resolv_conf,
            cache_bytes,
        };
        let service = config.service;
        let answering = dns::open(network, catalog, config, self.stop.child_token()).await?;
        network.set_dns_service(service);
        self.run("dns", answering);
        Ok(())
    }
}
