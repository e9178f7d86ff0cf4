//! Gives each service its addresses on the networks that have a `subnet`.

use super::setting::Setting;
use super::workloads::Workload;
use coracle_records::compose_network::{SUBNETS_MAX, SubnetAddress};
use ipnet::Ipv4Net;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

/// By the Deployment's name, and then by the network's key.
#[derive(Default)]
pub struct Addresses(BTreeMap<String, BTreeMap<String, SubnetAddress>>);

impl Addresses {
    pub fn of_service(&self, name: &str) -> impl Iterator<Item = SubnetAddress> {
        self.0
            .get(name)
            .into_iter()
            .flat_map(BTreeMap::values)
            .copied()
    }

    pub fn get(&self, name: &str, network: &str) -> Option<&SubnetAddress> {
        self.0.get(name)?.get(network)
    }
}

struct Subnet {
    range: Ipv4Net,
    /// For the services without an `ipv4_address`.
    pool: Ipv4Net,
    gateway: Ipv4Addr,
    taken: BTreeSet<Ipv4Addr>,
}

impl Subnet {
    /// `None`: the network has none, or it is refused.
    fn of(network: &Setting) -> Option<Subnet> {
        let entries = network.get("ipam").get("config").children();
        let (config, others) = entries.split_first()?;
        for other in others {
            other.refuse("a network can have one subnet, of IPv4; remove this one");
        }

        let range = parse_range(&config.get("subnet"))?;
        let mut pool = range;
        if config.get("ip_range").is_set() {
            pool = parse_range(&config.get("ip_range"))?;
        }
        if !range.contains(&pool) {
            config
                .get("ip_range")
                .refuse("must be a part of the subnet");
            return None;
        }

        let gateway = if config.get("gateway").is_set() {
            parse_host(&config.get("gateway"), range)?
        } else {
            pool.hosts().next()?
        };
        let reserved = config.get("aux_addresses").children();
        let reserved = reserved.iter().filter_map(|entry| parse_host(entry, range));
        Some(Subnet {
            range,
            pool,
            gateway,
            taken: reserved.chain([gateway]).collect(),
        })
    }

    fn take_fixed(&mut self, setting: &Setting) -> Option<Ipv4Addr> {
        let address = parse_host(setting, self.range)?;
        if !self.taken.insert(address) {
            setting.refuse("the gateway or another service has this address; choose another");
        }
        Some(address)
    }

    /// The search begins at a hash of the name, so that a new service rarely moves another, which would replace its pods.
    fn take_any(&mut self, service: &Setting) -> Option<Ipv4Addr> {
        let digest = Sha256::digest(service.key()).into_iter().take(2);
        let hash = digest.fold(0, |hash, byte| hash << 8 | usize::from(byte));
        let start = hash
            % self
                .pool
                .hosts()
                .take(usize::from(u16::MAX) + 1)
                .count()
                .max(1);

        let mut candidates = self.pool.hosts().skip(start).chain(self.pool.hosts());
        let Some(address) = candidates.find(|address| !self.taken.contains(address)) else {
            service
                .get("networks")
                .refuse(format!("{} has no address left; enlarge it", self.pool));
            return None;
        };
        self.taken.insert(address);
        Some(address)
    }
}

fn parse_range(setting: &Setting) -> Option<Ipv4Net> {
    let parsed = setting.text().parse::<Ipv4Net>().ok();
    let range = parsed
        .filter(|range| range.prefix_len() > 0)
        .map(|range| range.trunc());
    if range.is_none() {
        setting.refuse("must be a range of IPv4 addresses, such as 172.20.0.0/24");
    }
    range
}

fn parse_host(setting: &Setting, range: Ipv4Net) -> Option<Ipv4Addr> {
    let is_host = |address: &Ipv4Addr| {
        range.contains(address) && ![range.network(), range.broadcast()].contains(address)
    };
    let address = setting.text().parse().ok().filter(is_host);
    if address.is_none() {
        setting.refuse(format!("must be the address of a host in {range}"));
    }
    address
}

pub fn assign(root: &Setting, workloads: &[Workload]) -> Addresses {
    let mut addresses = Addresses::default();
    let mut ranges: Vec<Ipv4Net> = Vec::new();
    for network in root.get("networks").children() {
        let key = network.key();
        let fixed_of = |workload: &Workload| {
            workload
                .service
                .get("networks")
                .get(key)
                .get("ipv4_address")
                .is_set()
        };
        let mut members: Vec<&Workload> = workloads
            .iter()
            .filter(|workload| workload.service.get("networks").value.get(key).is_some())
            .collect();
        // The fixed addresses are taken first.
        members.sort_by_key(|workload| (!fixed_of(workload), &workload.name));

        let Some(mut subnet) = Subnet::of(&network) else {
            if !network.get("ipam").get("config").is_set() {
                for workload in members.iter().filter(|workload| fixed_of(workload)) {
                    workload.service.get("networks").get(key).get("ipv4_address").refuse(
                        "needs the network's `ipam.config` with a subnet in this project; for an address on the LAN, publish ports",
                    );
                }
            }
            continue;
        };
        let overlaps =
            |other: &Ipv4Net| other.contains(&subnet.range) || subnet.range.contains(other);
        if ranges.iter().any(overlaps) || ranges.len() == SUBNETS_MAX {
            network.get("ipam").refuse(format!(
                "a project can have {SUBNETS_MAX} subnets, which must not overlap"
            ));
            continue;
        }
        ranges.push(subnet.range);

        for workload in members {
            let fixed = workload
                .service
                .get("networks")
                .get(key)
                .get("ipv4_address");
            if fixed.is_set() && workload.replicas > 1 {
                fixed.refuse("only one replica can have it; use the service's name");
            }
            let address = if fixed.is_set() {
                subnet.take_fixed(&fixed)
            } else {
                subnet.take_any(&workload.service)
            };
            let own = addresses.0.entry(workload.name.clone()).or_default();
            own.extend(address.map(|address| {
                let assigned = SubnetAddress {
                    address,
                    prefix: subnet.range.prefix_len(),
                    gateway: subnet.gateway,
                    is_fixed: fixed.is_set(),
                };
                (key.to_owned(), assigned)
            }));
        }
    }
    addresses
}
