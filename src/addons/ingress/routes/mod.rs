//! The table of all routes: those of Ingresses by host, and those of Gateways by port and host. Pure.

mod build;
mod entry;
mod gateways;
mod site;
#[cfg(test)]
pub mod tests;

pub use entry::Entry;
pub use gateways::GatewayTable;
pub use site::Site;

use crate::guards::Users;
use coracle_ingress_rules::gateway::rule::GatewayPort;
use coracle_ingress_rules::guards::PasswordSecret;
use coracle_ingress_rules::route::{Listener, Route};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// Why a request has no route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    NoRule,
    /// Its Ingress or route asks for a protection that this controller does not give.
    Closed,
    /// Applications could read its path as one with other guards, or as one outside of the route.
    Ambiguous,
}

pub struct Match<'a> {
    pub entry: &'a Entry,
    /// The entry whose guards apply.
    pub guard: Option<&'a Entry>,
    /// If an Ingress and a Gateway's route have different guards, a request must pass both.
    pub second_guard: Option<&'a Entry>,
    pub host_has_guards: bool,
}

impl<'a> Match<'a> {
    pub fn guards(&self) -> impl Iterator<Item = &'a Entry> + use<'a> {
        self.guard.into_iter().chain(self.second_guard)
    }

    /// Without any guards, as for a trial.
    pub fn of(entry: &'a Entry) -> Match<'a> {
        Match {
            entry,
            guard: None,
            second_guard: None,
            host_has_guards: false,
        }
    }
}

#[derive(Default)]
struct Host {
    /// The most specific first.
    entries: Vec<Entry>,
    /// They come after the entries of wider hosts.
    fallbacks: Vec<Entry>,
    app_root: Option<Arc<Route>>,
    has_guards: bool,
    /// Namespaces with an Ingress whose protection is for all paths of this host.
    closed_for: BTreeSet<Box<str>>,
}

#[derive(Default)]
pub struct Routes {
    exact: HashMap<Box<str>, Host>,
    /// Rules for `*.example.com`, by the domain after `*.`.
    wildcard: HashMap<Box<str>, Host>,
    any: Host,
    pub gateways: Arc<GatewayTable>,
    /// Namespaces with an unreadable Ingress, which may guard any path of their applications.
    pub closed_namespaces: BTreeSet<Box<str>>,
    /// Only Secrets that are loaded and have a user.
    pub users: BTreeMap<PasswordSecret, Arc<Users>>,
}

impl Routes {
    /// The entries of all hosts, without their canaries.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        let hosts = self
            .exact
            .values()
            .chain(self.wildcard.values())
            .chain([&self.any])
            .chain(self.gateways.hosts());
        let entries = hosts.flat_map(|host| host.entries.iter().chain(&host.fallbacks));
        entries.flat_map(Entry::with_alternatives)
    }

    /// On a port of the ingress.
    pub fn site(&self, name: &str, listener: Listener) -> Site<'_> {
        self.site_at(name, &GatewayPort::shared(listener == Listener::Https))
    }

    /// `name` is in lower case, without a port or a final dot.
    pub fn site_at(&self, name: &str, port: &GatewayPort) -> Site<'_> {
        let wildcard = name
            .split_once('.')
            .and_then(|(_, domain)| self.wildcard.get(domain));
        Site {
            ingresses: [self.exact.get(name), wildcard, Some(&self.any)],
            gateway: self.gateways.hosts_for(port, name),
            is_shared: port.service.is_none(),
            closed_namespaces: &self.closed_namespaces,
            listener: if port.is_tls {
                Listener::Https
            } else {
                Listener::Http
            },
        }
    }

    /// Whether a client has asked for a host on a connection that it opened for another listener of the port.
    pub fn is_misdirected(&self, name: &str, server_name: &str, port: &GatewayPort) -> bool {
        let listener = |name| self.gateways.listener(port, name).map(std::ptr::from_ref);
        port.is_tls && listener(name).is_some_and(|own| Some(own) != listener(server_name))
    }
}
