//! Host resources of the pod network: bridge, forwarding, rules, and a link with a route for each pod.

use super::host_state::{HostResource, HostStateOwner};
use super::nft::{self, Chain};
use super::veth::Veth;
use super::{
    Network, NetworkConfig, NetworkError, anti_spoofing, api_service, bridge, host_port,
    ingress_tag, lock_leases, masquerade, subnets, sysctl,
};
use coracle_object::ip_family::IpFamily;
use futures::future::BoxFuture;
use ipnet::Ipv4Net;
use parking_lot::MutexGuard;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The callers' requests so far, to restore them when something else removes them.
#[derive(Debug, Default)]
pub struct DesiredState {
    /// The API's Service address, and the server it is forwarded to.
    pub api: Option<(SocketAddrV4, SocketAddrV4)>,
    /// The address of the DNS Service.
    pub dns: Option<SocketAddrV4>,
    /// Addresses of the node on its bridge besides the gateway's.
    pub addresses: BTreeSet<Ipv4Addr>,
    /// The Services' network.
    pub services: Option<Ipv4Net>,
    /// This node runs the built-in ingress.
    pub has_ingress: bool,
    /// Links by pod UID, with the network namespaces of the pods.
    pub links: BTreeMap<String, (Veth, Arc<File>)>,
}

impl DesiredState {
    pub fn chains(&self, config: &NetworkConfig) -> Vec<Chain> {
        let mut chains = Vec::from(masquerade::chains(config));
        chains.extend(host_port::chains(config));
        chains.push(anti_spoofing::chain(config));
        if self.has_ingress {
            chains.push(ingress_tag::chain(config));
            chains.push(ingress_tag::source_chain(config));
        }
        if let Some((service, server)) = self.api {
            chains.extend(api_service::chains(config, service, server));
        }
        chains
    }
}

impl Network {
    pub(super) fn asked(&self) -> MutexGuard<'_, DesiredState> {
        self.desired.lock()
    }

    /// Creates the bridge with its addresses and enables forwarding, where they are missing.
    pub(super) async fn ensure_bridge(&self) -> Result<(), NetworkError> {
        let index = bridge::ensure(&self.netlink, &self.config).await?;
        self.bridge.store(index, Ordering::Relaxed);
        let addresses = self.asked().addresses.clone();
        for address in addresses {
            self.netlink.add_address(index, address.into(), 32).await?;
        }
        let services = self.asked().services;
        if let Some(services) = services {
            self.netlink.fallback_route(services, index).await?;
        }
        let dir = &self.config.leases_dir;
        if self.config.cluster_cidr6.is_some() {
            // Must happen before forwarding is enabled: the kernel then ignores router advertisements by default.
            sysctl::keep_router_advertisements(dir)?;
            sysctl::set(dir, sysctl::FORWARD6, "1")?;
        }
        sysctl::set(dir, sysctl::FORWARD, "1")
    }

    /// Replaces all rules of this module. Host ports keep working, because the transaction replaces their maps'
    /// elements with the same.
    pub(super) async fn apply_rules(&self) -> Result<(), NetworkError> {
        let (config, leases) = (self.config.clone(), self.leases.clone());
        let asked = self.asked().chains(&config);
        nft::apply_newest(move || {
            let mut chains = Vec::from(subnets::chains(&config, lock_leases(&leases).subnets()));
            chains.extend(asked);
            let sets = format!("{}\n{}", masquerade::hairpin_sets(&config), host_port::MAPS);
            let elements = host_port::map_elements(&config, lock_leases(&leases).ports());
            nft::replace(&config.table, &sets, &chains) + &elements
        })
        .await
    }
}

impl HostStateOwner for Network {
    fn name(&self) -> &'static str {
        "pods"
    }

    fn resources(&self) -> Vec<HostResource> {
        let config = &self.config;
        let mut resources = vec![
            HostResource::Link {
                name: config.bridge.clone(),
            },
            HostResource::Address {
                link: config.bridge.clone(),
                address: self.gateway().into(),
                prefix: config.pod_cidr.prefix,
            },
        ];
        if let Some(cluster) = config.cluster_cidr6 {
            resources.push(HostResource::Address {
                link: config.bridge.clone(),
                address: cluster.address_for(self.gateway()).into(),
                prefix: cluster.range_for(config.pod_cidr).prefix,
            });
        }
        let second = config.cluster_cidr6.map(|_| sysctl::FORWARD6);
        for key in [sysctl::FORWARD].into_iter().chain(second) {
            resources.push(HostResource::Setting {
                key: key.to_owned(),
                value: "1".to_owned(),
            });
        }
        let of_subnets = subnets::chains(config, self.leases().subnets());
        resources.extend(of_subnets.iter().map(|chain| chain.resource(&config.table)));
        let requested = self.asked();
        for address in &requested.addresses {
            resources.push(HostResource::Address {
                link: config.bridge.clone(),
                address: (*address).into(),
                prefix: 32,
            });
        }
        let chains = requested.chains(config);
        resources.extend(chains.iter().map(|chain| chain.resource(&config.table)));
        for (veth, _) in requested.links.values() {
            resources.push(HostResource::Link {
                name: veth.host_link.clone(),
            });
            for address in veth.address.iter() {
                resources.push(HostResource::Route {
                    to: address,
                    prefix: IpFamily::of(address).bits(),
                    link: veth.host_link.clone(),
                });
            }
        }
        resources
    }

    fn restore<'a>(&'a self, wrong: &'a [HostResource]) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move {
            // The bridge first: routes use its address as their source.
            self.ensure_bridge().await?;
            if wrong
                .iter()
                .any(|resource| matches!(resource, HostResource::Chain { .. }))
            {
                self.apply_rules().await?;
            }
            let is_wrong = |name: &str| {
                wrong.iter().any(|resource| match resource {
                    HostResource::Link { name: link } | HostResource::Route { link, .. } => {
                        link == name
                    }
                    _ => false,
                })
            };
            let links: Vec<_> = {
                let requested = self.asked();
                let links = requested.links.iter();
                let wrong = links.filter(|(_, (veth, _))| is_wrong(&veth.host_link));
                wrong
                    .map(|(uid, link)| (uid.clone(), link.clone()))
                    .collect()
            };
            for (uid, (veth, namespace)) in links {
                self.connect(&veth, namespace).await?;
                // The pod may have been detached in the meantime, before this link existed again.
                if !self.asked().links.contains_key(&uid) {
                    self.netlink.delete(&veth.host_link).await?;
                }
            }
            Ok(())
        })
    }
}
