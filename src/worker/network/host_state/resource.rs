//! Host resources of the network as data, to check, restore and remove them.

use super::super::netlink::Netlink;
use super::super::tc_programs::{self, Direction};
use super::super::{NetworkError, nft, sysctl};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

/// A link, address, route, rule or setting on the host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HostResource {
    /// A link that is up.
    Link { name: String },
    /// An address of a link.
    Address {
        link: String,
        address: IpAddr,
        prefix: u8,
    },
    /// A route through a link.
    Route {
        to: IpAddr,
        prefix: u8,
        link: String,
    },
    /// An eBPF program for received packets on one of the host's own links.
    Program { link: String },
    /// A kernel setting below `/proc/sys`, such as `net/ipv4/ip_forward`.
    Setting { key: String, value: String },
    /// An nftables chain of family inet, with its number of rules.
    Chain {
        table: String,
        name: String,
        rules: usize,
    },
    /// All rules of a module in such a table, by name prefix: single chains change too often to be recorded.
    Rules { table: String, prefix: String },
}

impl HostResource {
    pub fn kind(&self) -> &'static str {
        match self {
            HostResource::Link { .. } => "link",
            HostResource::Address { .. } => "address",
            HostResource::Route { .. } => "route",
            HostResource::Program { .. } => "program",
            HostResource::Setting { .. } => "setting",
            HostResource::Chain { .. } => "nftables chain",
            HostResource::Rules { .. } => "nftables rules",
        }
    }

    /// The nftables table of the resource, if any.
    pub fn table(&self) -> Option<&str> {
        match self {
            HostResource::Chain { table, .. } | HostResource::Rules { table, .. } => Some(table),
            _ => None,
        }
    }
}

impl fmt::Display for HostResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HostResource::Link { name } => write!(f, "{name}"),
            HostResource::Address {
                link,
                address,
                prefix,
            } => write!(f, "{address}/{prefix} on {link}"),
            HostResource::Route { to, prefix, link } => write!(f, "{to}/{prefix} via {link}"),
            HostResource::Program { link } => write!(f, "on {link}"),
            HostResource::Setting { key, value } => write!(f, "{}={value}", key.replace('/', ".")),
            HostResource::Chain { table, name, .. } => write!(f, "{table} {name}"),
            HostResource::Rules { table, prefix } => write!(f, "{table} {prefix}*"),
        }
    }
}

/// Result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    Ok,
    Missing,
    /// Exists with another state.
    Differs(String),
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Condition::Ok => f.write_str("ok"),
            Condition::Missing => f.write_str("missing"),
            Condition::Differs(how) => f.write_str(how),
        }
    }
}

/// A snapshot of the kernel's state, as far as resources need it.
#[derive(Debug, Default)]
pub struct HostSnapshot {
    /// Names by index, and whether the links are up.
    pub links: BTreeMap<u32, (String, bool)>,
    pub addresses: Vec<(u32, IpAddr, u8)>,
    pub routes: Vec<(IpNet, u32)>,
    /// Indexes of links with our program.
    programs: BTreeSet<u32>,
    /// Number of rules by table and chain.
    chains: BTreeMap<(String, String), usize>,
}

impl HostSnapshot {
    /// Reads the state that is needed to check `traces`.
    pub async fn read(
        netlink: &Netlink,
        resources: &[&HostResource],
    ) -> Result<HostSnapshot, NetworkError> {
        let mut host = HostSnapshot::default();
        netlink.read(&mut host).await?;
        for resource in resources {
            if let HostResource::Program { link } = resource
                && let Some(index) = host.index(link)
                && tc_programs::is_attached(netlink, index, Direction::Ingress).await?
            {
                host.programs.insert(index);
            }
        }
        let mut tables: Vec<&str> = resources.iter().filter_map(|trace| trace.table()).collect();
        tables.dedup();
        for table in tables {
            let listed = nft::list(table).await?;
            let chains = count_rules(&listed).into_iter();
            let of = |(name, rules)| ((table.to_owned(), name), rules);
            host.chains.extend(chains.map(of));
        }
        Ok(host)
    }

    fn index(&self, link: &str) -> Option<u32> {
        let mut links = self.links.iter();
        links.find_map(|(index, (own, _))| (own == link).then_some(*index))
    }

    fn has_link(&self, index: u32, name: &str) -> bool {
        self.links.get(&index).is_some_and(|(own, _)| own == name)
    }

    pub fn condition(&self, resource: &HostResource) -> Condition {
        let there = |found: bool| {
            if found {
                Condition::Ok
            } else {
                Condition::Missing
            }
        };
        match resource {
            HostResource::Link { name } => match self.links.values().find(|(own, _)| own == name) {
                Some((_, true)) => Condition::Ok,
                Some((_, false)) => Condition::Differs("down".to_owned()),
                None => Condition::Missing,
            },
            HostResource::Address {
                link,
                address,
                prefix,
            } => there(self.addresses.iter().any(|(index, own, bits)| {
                own == address && bits == prefix && self.has_link(*index, link)
            })),
            HostResource::Route { to, prefix, link } => {
                let is_it = |range: &IpNet| (range.addr(), range.prefix_len()) == (*to, *prefix);
                let mut routes = self.routes.iter();
                there(routes.any(|(range, index)| is_it(range) && self.has_link(*index, link)))
            }
            HostResource::Program { link } => {
                let index = self.index(link);
                there(index.is_some_and(|index| self.programs.contains(&index)))
            }
            HostResource::Setting { key, value } => match sysctl::read(key) {
                Ok(found) if found == *value => Condition::Ok,
                Ok(found) => Condition::Differs(format!("is {found}")),
                Err(_) => Condition::Missing,
            },
            HostResource::Rules { table, .. } => {
                there(self.chains.keys().any(|(own, _)| own == table))
            }
            HostResource::Chain { table, name, rules } => {
                match self.chains.get(&(table.clone(), name.clone())) {
                    None => Condition::Missing,
                    Some(found) if found == rules => Condition::Ok,
                    Some(found) => Condition::Differs(format!("{found} rules, not {rules}")),
                }
            }
        }
    }
}

/// Counts the rules of each chain in the output of `nft list table`.
fn count_rules(listed: &str) -> BTreeMap<String, usize> {
    let mut chains = BTreeMap::new();
    let mut current = None;
    for line in listed.lines().map(str::trim) {
        if let Some(rest) = line.strip_prefix("chain ") {
            let name = rest.trim_end_matches('{').trim();
            current = Some(chains.entry(name.to_owned()).or_insert(0));
        } else if line == "}" {
            current = None;
        } else if let Some(rules) = &mut current
            && !line.is_empty()
            && !line.starts_with("type ")
        {
            **rules += 1;
        }
    }
    chains
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_rules_by_chain() {
        let listed = "table inet t {\n\tset s {\n\t\ttype inet_service\n\t\telements = { 1, 2 }\n\t}\n\n\tchain a {\n\t\t\
                      type nat hook prerouting priority dstnat; policy accept;\n\t\ttcp dport { 1, 2 } accept\n\t\tjump b\n\t}\n\n\
                      \tchain b {\n\t}\n}\n";
        let found = count_rules(listed);
        let want = [("a".to_owned(), 2), ("b".to_owned(), 0)];
        assert_eq!(found, BTreeMap::from(want));
    }

    #[test]
    fn checks_resources() {
        let host = HostSnapshot {
            links: BTreeMap::from([(3, ("b0".to_owned(), true)), (4, ("v1".to_owned(), false))]),
            addresses: vec![(3, [10, 0, 0, 1].into(), 24)],
            ..HostSnapshot::default()
        };
        let link = |name: &str| HostResource::Link {
            name: name.to_owned(),
        };
        let address = |link: &str| HostResource::Address {
            link: link.to_owned(),
            address: [10, 0, 0, 1].into(),
            prefix: 24,
        };
        for (resource, want) in [
            (link("b0"), "ok"),
            (link("v1"), "down"),
            (link("v2"), "missing"),
            (address("b0"), "ok"),
            (address("v1"), "missing"),
        ] {
            assert_eq!(host.condition(&resource).to_string(), want, "{resource}");
        }
    }
}
