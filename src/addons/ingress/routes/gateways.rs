//! The tables of the Gateways' ports.

use super::{Entry, Host};
use coracle_ingress_rules::gateway::rule::GatewayPort;
use coracle_ingress_rules::gateway::{
    Candidate, Certificate, Reservations, ServedListener, hostname,
};
use coracle_ingress_rules::route::HttpsRedirect;
use rustls::sign::CertifiedKey;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

#[derive(Default)]
pub struct GatewayTable {
    /// The most specific listener first.
    ports: BTreeMap<GatewayPort, Vec<ListenerTable>>,
    reservations: BTreeMap<GatewayPort, ListenerTable>,
}

pub struct ListenerTable {
    hostname: String,
    certificates: Vec<Certificate>,
    exact: HashMap<Box<str>, Host>,
    /// Wildcards, the longest first, and then the rules for all hosts.
    wider: Vec<(Box<str>, Host)>,
}

impl GatewayTable {
    pub fn new(listeners: Vec<ServedListener>, reservations: Reservations) -> GatewayTable {
        let mut table = GatewayTable::default();
        for listener in listeners {
            let all = table.ports.entry(listener.port.clone()).or_default();
            all.push(ListenerTable::new(listener));
        }
        for all in table.ports.values_mut() {
            all.sort_by_key(|listener| Reverse(hostname::specificity(&listener.hostname)));
        }

        for (port, candidates) in reservations {
            let for_all_hosts = ServedListener {
                port: port.clone(),
                hostname: String::new(),
                certificates: Vec::new(),
                candidates,
            };
            let closed = ListenerTable::new(for_all_hosts);
            table.reservations.insert(port, closed);
        }
        table
    }

    pub fn ports(&self) -> impl Iterator<Item = &GatewayPort> {
        self.ports.keys()
    }

    /// The one listener that has the host. Its requests never reach the routes of a wider one.
    pub fn listener(&self, port: &GatewayPort, host: &str) -> Option<&ListenerTable> {
        let mut all = self.ports.get(port)?.iter();
        all.find(|listener| hostname::contains(&listener.hostname, host))
    }

    /// The routes of the host's listener, and then the reservations.
    pub(super) fn hosts_for(&self, port: &GatewayPort, name: &str) -> Vec<Option<&Host>> {
        let tables = self.listener(port, name).into_iter();
        let tables = tables.chain(self.reservations.get(port));
        tables.flat_map(|table| table.hosts_for(name)).collect()
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.ports.values().flatten().flat_map(|listener| {
            let wider = listener.wider.iter().map(|(_, host)| host);
            listener.exact.values().chain(wider)
        })
    }
}

impl ListenerTable {
    fn new(listener: ServedListener) -> ListenerTable {
        let mut hosts: HashMap<Box<str>, Host> = HashMap::new();
        let entries = listener.candidates.iter();
        for entry in entries.filter_map(|candidate| entry(candidate, &listener.port)) {
            let host = hosts.entry(entry.route.host.clone()).or_default();
            host.has_guards |= entry.route.policy.restricts_access();
            host.entries.push(entry);
        }
        for host in hosts.values_mut() {
            host.entries.shrink_to_fit();
        }

        let is_wider = |name: &str| name.is_empty() || name.starts_with('*');
        let mut wider: Vec<_> = hosts.extract_if(|name, _| is_wider(name)).collect();
        wider.sort_by_key(|(name, _)| Reverse(name.len()));
        ListenerTable {
            hostname: listener.hostname,
            certificates: listener.certificates,
            exact: hosts,
            wider,
        }
    }

    /// The first that is for the host, or else the first.
    pub fn certificate(&self, host: &str) -> Option<&Arc<CertifiedKey>> {
        let matching = self.certificates.iter().find(|own| own.leaf.is_for(host));
        matching.or(self.certificates.first()).map(|own| &own.key)
    }

    /// The most specific first.
    fn hosts_for(&self, name: &str) -> impl Iterator<Item = Option<&Host>> {
        let wider = self
            .wider
            .iter()
            .filter(|(own, _)| hostname::contains(own, name));
        let wider = wider.map(|(_, host)| Some(host));
        std::iter::once(self.exact.get(name)).chain(wider)
    }
}

fn entry(candidate: &Candidate, port: &GatewayPort) -> Option<Entry> {
    let mut entries = candidate.routes.iter().map(|route| {
        let mut entry = Entry::new(route);
        entry.sends_hsts = route.policy.sends_hsts;
        entry.redirects_to_https = !port.is_tls && route.policy.https == HttpsRedirect::Always;
        entry
    });
    let mut first = entries.next()?;
    first.alternatives = entries.collect();
    Some(first)
}
