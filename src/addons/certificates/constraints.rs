//! The name constraints of the local authority (RFC 5280, section 4.2.1.10). Clients refuse its certificates for other names.

use crate::settings::{PRIVATE_DOMAINS, is_in};
use rcgen::{CidrSubnet, GeneralSubtree, NameConstraints};
use std::collections::BTreeSet;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Constraints {
    /// Each with all names below it.
    pub domains: BTreeSet<String>,
    /// Names without a dot. No constraint can permit all of them. The names below each are excluded, because `shop` is a public domain too.
    pub hosts: BTreeSet<String>,
}

#[derive(Debug)]
pub(crate) struct Unreadable;

impl Constraints {
    /// Permits the private domains, `domains`, and those of `hosts` that have no dot.
    pub fn new(domains: &[String], hosts: impl IntoIterator<Item = String>) -> Constraints {
        let domains = domains.iter().map(String::as_str).chain(PRIVATE_DOMAINS);
        let domains: BTreeSet<String> = domains.map(str::to_owned).collect();

        // The exclusion below `box` would also exclude `fritz.box`.
        let is_dotless = |host: &String| {
            coracle_object::names::check_subdomain(host).is_ok()
                && !host.contains('.')
                && !domains.iter().any(|domain| is_in(domain, host))
        };
        Constraints {
            hosts: hosts.into_iter().filter(is_dotless).collect(),
            domains,
        }
    }

    /// `None` for an authority without constraints.
    pub(crate) fn of_certificate(pem: &str) -> Result<Option<Constraints>, Unreadable> {
        let (_, pem) = parse_x509_pem(pem.as_bytes()).map_err(|_| Unreadable)?;
        let certificate = pem.parse_x509().map_err(|_| Unreadable)?;
        let Some(extension) = certificate.name_constraints().map_err(|_| Unreadable)? else {
            return Ok(None);
        };

        let trees = extension.value;
        let [permitted, excluded] =
            [&trees.permitted_subtrees, &trees.excluded_subtrees].map(|trees| {
                let names = trees.iter().flatten().filter_map(|tree| match tree.base {
                    GeneralName::DNSName(name) => Some(name.to_owned()),
                    _ => None,
                });
                names.collect::<Vec<_>>()
            });
        let (hosts, domains) = permitted
            .into_iter()
            .partition(|name| excluded.contains(&format!(".{name}")));
        Ok(Some(Constraints { domains, hosts }))
    }

    pub fn permits(&self, name: &str) -> bool {
        self.hosts.contains(name) || self.domains.iter().any(|domain| is_in(name, domain))
    }

    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.domains.iter().chain(&self.hosts)
    }

    pub(crate) fn extension(&self) -> NameConstraints {
        let below_hosts = self
            .hosts
            .iter()
            .map(|host| GeneralSubtree::DnsName(format!(".{host}")));
        // A kind of name that the constraints do not mention is permitted.
        let addresses = [
            CidrSubnet::V4([0; 4], [0; 4]),
            CidrSubnet::V6([0; 16], [0; 16]),
        ];
        NameConstraints {
            permitted_subtrees: self.names().cloned().map(GeneralSubtree::DnsName).collect(),
            excluded_subtrees: below_hosts
                .chain(addresses.map(GeneralSubtree::IpAddress))
                .collect(),
        }
    }
}
