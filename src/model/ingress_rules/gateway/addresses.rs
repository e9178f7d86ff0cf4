//! How a Gateway is reached: by a Service of its own, or at the ports of the ingress.

use super::SERVICE_PREFIX;
use super::cluster::Network;
use super::objects::{Gateway, Labels, Name};
use super::rule::GatewayPort;
use super::status::{Fault, Reason};
use crate::annotations::networks;
use coracle_object::address_pool::AddressPool;
use ipnet::IpNet;
use ring::digest::{SHA256, digest};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// With these, Gateways of other controllers ask MetalLB or Cilium for addresses.
const ADDRESS_ANNOTATIONS: [&str; 4] = [
    "metallb.io/loadBalancerIPs",
    "metallb.universe.tf/loadBalancerIPs",
    "lbipam.cilium.io/ips",
    "io.cilium/lb-ipam-ips",
];
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// A Service's name has 63 characters at most.
const NAME_CHARS_MAX: usize = 34;

/// The Service that a Gateway needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WantedService {
    pub ports: BTreeSet<u16>,
    /// Empty for any address.
    pub addresses: Vec<IpAddr>,
    pub source_ranges: Vec<IpNet>,
    pub labels: Labels,
    pub annotations: Labels,
}

/// The hash keeps a Gateway of one namespace from taking the Service of another.
pub fn service_name(gateway: &Name) -> String {
    let hash = digest(&SHA256, gateway.to_string().as_bytes());
    let bytes = hash.as_ref().iter().take(6);
    let number = bytes.fold(0_u64, |number, byte| number << 8 | u64::from(*byte));

    let readable: String = gateway.name.chars().take(NAME_CHARS_MAX).collect();
    format!(
        "{SERVICE_PREFIX}{}-{number:012x}",
        readable.replace('.', "-")
    )
}

impl WantedService {
    /// Without its ports.
    pub(super) fn of(gateway: &Gateway) -> Result<WantedService, Fault> {
        let infrastructure = &gateway.spec.infrastructure;
        let ranges = infrastructure.annotations.get(SOURCE_RANGES);
        let ranges = ranges.map(|text| networks(text)).transpose();
        let ranges = ranges.map_err(|error| {
            Reason::Invalid.because(format!("{SOURCE_RANGES} is invalid: {error}"))
        })?;

        // The Service is in kube-system, where our own names must not come from tenants.
        let copy = |all: &Labels| {
            let mut all = all.clone();
            all.retain(|key, _| {
                !key.contains("coracle.dev/")
                    && key != SOURCE_RANGES
                    && !key.ends_with("/loadBalancerIPs")
            });
            all
        };
        Ok(WantedService {
            ports: BTreeSet::new(),
            addresses: requested_addresses(gateway)?,
            source_ranges: ranges.iter().flatten().map(IpNet::trunc).collect(),
            labels: copy(&infrastructure.labels),
            annotations: copy(&infrastructure.annotations),
        })
    }

    /// Why the Gateway cannot have the addresses that it asks for.
    pub(super) fn check_addresses(&self, network: &Network) -> Result<(), Fault> {
        let pool = network
            .pool
            .as_ref()
            .map(|text| text.parse::<AddressPool>());
        let is_usable = |address: &IpAddr| match &pool {
            Some(Ok(pool)) => pool.is_none() || pool.contains(*address),
            Some(Err(_)) => true,
            None => false,
        };
        match self.addresses.iter().find(|address| !is_usable(address)) {
            None => Ok(()),
            Some(address) => Err(Reason::AddressNotUsable.because(format!(
                "{address} is not in the load balancer's pool; give it a pool that has this address, or ask for none"
            ))),
        }
    }
}

fn requested_addresses(gateway: &Gateway) -> Result<Vec<IpAddr>, Fault> {
    let unsupported = |what: &str| {
        Reason::UnsupportedAddress.because(format!(
            "{what} is not an IP address; ask for one of the pool, or for none"
        ))
    };

    let mut texts = Vec::new();
    for address in &gateway.spec.addresses {
        match address.kind.as_deref() {
            None | Some("IPAddress") => texts.push(address.value.as_str()),
            Some(kind) => return Err(unsupported(&format!("{kind} {}", address.value))),
        }
    }
    if texts.is_empty() {
        let annotations = &gateway.spec.infrastructure.annotations;
        let listed = ADDRESS_ANNOTATIONS
            .iter()
            .find_map(|key| annotations.get(*key));
        texts.extend(
            listed
                .iter()
                .flat_map(|text| text.split(','))
                .map(str::trim),
        );
    }

    let texts = texts.into_iter().filter(|text| !text.is_empty());
    texts
        .map(|text| text.parse().map_err(|_| unsupported(text)))
        .collect()
}

/// Where a listener is served. Without a pool, the ingress has the standard ports of the nodes.
pub(super) fn port_of(
    network: &Network,
    service: &Arc<str>,
    number: u16,
    is_tls: bool,
) -> Result<GatewayPort, Fault> {
    let shared = GatewayPort::shared(is_tls);
    if network.pool.is_some() || !matches!(number, 80 | 443) {
        Ok(GatewayPort {
            service: Some(service.clone()),
            number,
            is_tls,
        })
    } else if number == shared.number {
        Ok(shared)
    } else {
        Err(Reason::PortUnavailable.because(format!(
            "the ingress has port {number} of the nodes for another protocol; give the load balancer a pool"
        )))
    }
}
