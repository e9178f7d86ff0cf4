//! The addresses of Compose services on networks with a `subnet`.
//!
//! Pods keep their own addresses on the wire, so policies hold unchanged. The node translates between the pods of one namespace in the
//! same subnet, and for nobody else. So two projects may use the same subnet, and none can take an address from the LAN.

use super::nft::{self, Chain};
use super::{Network, NetworkConfig, NetworkError, veth};
use coracle_records::compose_network::SubnetAddress;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

/// The table in a pod's network namespace.
const POD_TABLE: &str = "coracle-addresses";

/// The subnets of one pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subnets {
    pub namespace: String,
    pub addresses: Vec<SubnetAddress>,
}

impl Subnets {
    /// Those that the pod's interface has.
    pub fn fixed(&self) -> Vec<Ipv4Addr> {
        let fixed = self.addresses.iter().filter(|own| own.is_fixed);
        fixed.map(|own| own.address).collect()
    }
}

/// The API refuses an invalid prefix.
fn range(own: &SubnetAddress) -> Ipv4Net {
    Ipv4Net::new(own.address, own.prefix).map_or(own.address.into(), |range| range.trunc())
}

fn elements(map: &BTreeMap<Ipv4Addr, Ipv4Addr>) -> String {
    let pairs = map.iter().map(|(key, value)| format!("{key} : {value}"));
    pairs.collect::<Vec<_>>().join(", ")
}

/// `pods`: the node's pods with subnets, by their own addresses.
pub fn chains<'a>(
    config: &NetworkConfig,
    pods: impl Iterator<Item = (Ipv4Addr, &'a Subnets)>,
) -> [Chain; 2] {
    let mut networks: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (pod, subnets) in pods {
        for own in &subnets.addresses {
            let members = networks
                .entry((&subnets.namespace, range(own)))
                .or_default();
            members.push((pod, own));
        }
    }

    // After the chains of Services and host ports.
    let mut arriving = Chain::base(
        "subnet-arriving",
        "type nat hook prerouting priority dstnat + 20",
    );
    let mut leaving = Chain::base(
        "subnet-leaving",
        "type nat hook postrouting priority srcnat - 10",
    );
    let mut other_sources = Vec::new();
    for ((_, range), mut members) in networks {
        // A command of `run` has its service's address, and the last entry counts.
        members.sort_by_key(|(_, own)| own.is_fixed);
        let gateways = members
            .iter()
            .map(|(_, own)| (own.gateway, config.pod_cidr.gateway()));
        let targets = gateways.chain(members.iter().map(|(pod, own)| (own.address, *pod)));
        let targets = elements(&targets.collect());
        let sources: BTreeMap<_, _> = members
            .iter()
            .map(|(pod, own)| (*pod, own.address))
            .collect();
        let pods = Vec::from_iter(sources.keys().map(Ipv4Addr::to_string)).join(", ");

        let (links, cluster) = (config.pod_link_group(), config.cluster_cidr);
        let from_member = format!("iifgroup {links} ip saddr {{ {pods} }}");
        arriving = arriving
            .rule(format!(
                "{from_member} dnat ip to ip daddr map {{ {targets} }}"
            ))
            // Otherwise the LAN would get what is meant for a stopped service.
            .rule(format!(
                "{from_member} ip daddr {range} ip daddr != {cluster} fib daddr type != local drop"
            ));

        // A pod would drop a packet from its own fixed address, so that is left to the masquerade for hairpins.
        for (pod, _) in members.iter().filter(|(_, own)| own.is_fixed) {
            leaving = leaving.rule(format!("ip saddr {pod} ip daddr {pod} return"));
        }
        let translation = format!(
            "ip daddr {{ {pods} }} snat ip to ip saddr map {{ {} }}",
            elements(&sources)
        );
        leaving = leaving.rule(format!("ct original ip daddr {range} {translation}"));
        other_sources.push(translation);
    }
    // Two pods may share several networks, and the one whose address was asked for comes first.
    [
        arriving,
        other_sources.into_iter().fold(leaving, Chain::rule),
    ]
}

/// Lets a program listen on a fixed address, and send from it.
fn pod_chains(pod: Ipv4Addr, subnets: &Subnets) -> [Chain; 2] {
    let link = veth::POD_LINK;
    let fixed = || subnets.addresses.iter().filter(|own| own.is_fixed);
    let mut arriving = Chain::base("arriving", "type nat hook prerouting priority dstnat + 20");
    let mut leaving = Chain::base("leaving", "type nat hook postrouting priority srcnat - 10");
    for own in fixed() {
        let (range, address) = (range(own), own.address);
        arriving = arriving.rule(format!(
            "iifname {link} ip daddr {pod} ip saddr {range} dnat ip to {address}"
        ));
        leaving = leaving.rule(format!(
            "oifname {link} ip saddr {address} snat ip to {pod}"
        ));
    }
    if let Some(first) = fixed().next() {
        arriving = arriving.rule(format!(
            "iifname {link} ip daddr {pod} dnat ip to {}",
            first.address
        ));
    }
    [arriving, leaving]
}

impl Network {
    /// Gives an attached pod its addresses in the subnets of its Compose project.
    pub async fn join_subnets(
        &self,
        pod_uid: &str,
        namespace: &str,
        addresses: &[SubnetAddress],
    ) -> Result<(), NetworkError> {
        let subnets = Subnets {
            namespace: namespace.to_owned(),
            addresses: addresses.to_vec(),
        };
        self.leases().set_subnets(pod_uid, subnets.clone())?;
        let link = self.asked().links.get_mut(pod_uid).map(|(veth, inside)| {
            veth.fixed = subnets.fixed();
            (veth.clone(), inside.clone())
        });

        if let Some((veth, inside)) = link.filter(|(veth, _)| !veth.fixed.is_empty()) {
            self.connect(&veth, inside.clone()).await?;
            let script = nft::replace(POD_TABLE, "", &pod_chains(veth.address.v4, &subnets));
            let apply = || nft::run_nft(&["-f", "-"].map(str::to_owned), || script);
            veth::in_namespace(inside, veth.host_link, apply).await?;
        }
        self.apply_rules().await
    }
}
