//! Builds the table from the routes of all objects, and settles their conflicts.

use super::{Entry, Host, Routes};
use coracle_ingress_rules::annotations::ServiceOptions;
use coracle_ingress_rules::route::{HttpsRedirect, PathMatch, Policy, Route, RouteSet};
use coracle_ingress_rules::upstream::{BackendTls, UpstreamOptions};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// By the Service's namespace and name.
type ServiceSettings = BTreeMap<(String, String), ServiceOptions>;

/// Sorts paths by precedence: the longest first, and an exact one before a prefix.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PathKey<'a> {
    is_fallback: bool,
    length: Reverse<usize>,
    is_inexact: bool,
    path: Reverse<&'a str>,
}

#[derive(Default)]
struct HostRules<'a> {
    /// The oldest route of each path comes first.
    paths: BTreeMap<PathKey<'a>, Vec<&'a Arc<Route>>>,
    has_pattern: bool,
    has_tls: bool,
    closed_for: BTreeSet<Box<str>>,
}

impl Routes {
    /// `sets` come oldest first.
    pub fn new<'a>(
        sets: impl IntoIterator<Item = &'a RouteSet>,
        services: &ServiceSettings,
    ) -> Routes {
        let mut hosts: BTreeMap<&str, HostRules> = BTreeMap::new();
        for set in sets {
            for route in &set.routes {
                hosts.entry(&route.host).or_default().add(route);
            }
            for name in &set.closed_hosts {
                hosts
                    .entry(name)
                    .or_default()
                    .closed_for
                    .insert(set.namespace.clone());
            }
            for name in &set.tls_hosts {
                hosts.entry(name).or_default().has_tls = true;
            }
        }

        let mut routes = Routes::default();
        for (name, rules) in hosts {
            let host = rules.build(services);
            if let Some(domain) = name.strip_prefix("*.") {
                routes.wildcard.insert(domain.into(), host);
            } else if name.is_empty() {
                routes.any = host;
            } else {
                routes.exact.insert(name.into(), host);
            }
        }
        routes
    }
}

impl<'a> HostRules<'a> {
    fn add(&mut self, route: &'a Arc<Route>) {
        let key = PathKey {
            is_fallback: matches!(route.matching, PathMatch::Fallback),
            length: Reverse(route.path.len()),
            is_inexact: !matches!(route.matching, PathMatch::Exact),
            path: Reverse(&route.path),
        };
        self.paths.entry(key).or_default().push(route);
        self.has_pattern |=
            matches!(route.matching, PathMatch::Pattern(_)) && !route.needs_other_pattern;
    }

    fn build(self, services: &ServiceSettings) -> Host {
        let mut host = Host::default();
        for (key, routes) in &self.paths {
            let entries = self.entries(routes, services);
            for Entry { route, .. } in &entries {
                host.has_guards |= route.policy.restricts_access();
                if route.policy.app_root.is_some() && !route.policy.is_closed {
                    host.app_root.get_or_insert_with(|| route.clone());
                }
            }

            // The rules of wider hosts must not take the requests of a guarded fallback.
            let keeps_requests = entries.first().is_some_and(|first| {
                first.route.policy.restricts_access() && !first.route.host.is_empty()
            });
            if key.is_fallback && !keeps_requests {
                host.fallbacks = entries;
            } else {
                host.entries.extend(entries);
            }
        }

        host.entries.shrink_to_fit();
        host.closed_for = self.closed_for;
        host
    }

    /// Orders the routes of one path. The namespace of the oldest has the path, and its strictest route wins.
    fn entries(&self, routes: &[&'a Arc<Route>], services: &ServiceSettings) -> Vec<Entry> {
        let active = routes
            .iter()
            .copied()
            .filter(|route| self.has_pattern || !route.needs_other_pattern);
        let (canaries, mut mains): (Vec<_>, Vec<_>) =
            active.partition(|route| route.policy.canary.is_some());
        let owner = mains.first().copied().map(|route| &route.namespace);
        mains.sort_by_key(|route| {
            (
                Some(&route.namespace) != owner,
                Reverse(route.policy.strictness()),
            )
        });

        let owned = mains.iter().filter(|route| Some(&route.namespace) == owner);
        let mut listeners = owned.filter_map(|route| route.policy.listener);
        let first_listener = listeners.next();
        let has_both_listeners = listeners.any(|listener| Some(listener) != first_listener);

        let entry = |route: &Arc<Route>| {
            let mut entry = Entry::new(&close_if_refused(route, services));
            entry.only_on = route.policy.listener.filter(|_| has_both_listeners);
            entry.upstream = with_service_options(route, services).map(Box::new);
            entry.sends_hsts = route.policy.sends_hsts && self.has_tls;
            entry.redirects_to_https = match route.policy.https {
                HttpsRedirect::Never => false,
                HttpsRedirect::WithTls => self.has_tls,
                HttpsRedirect::Always => true,
            };
            entry.canary = canaries
                .iter()
                .find(|canary| {
                    canary.namespace == route.namespace
                        && route.policy.accepts_canary(&canary.policy)
                        && !is_refused(canary, services)
                })
                .map(|canary| Box::new(Entry::new(canary)));
            entry
        };
        mains.into_iter().map(entry).collect()
    }
}

fn options_of<'a>(route: &Route, services: &'a ServiceSettings) -> Option<&'a ServiceOptions> {
    let backend = &route.backend;
    services.get(&(backend.namespace.to_string(), backend.service.to_string()))
}

/// Whether the route's Service asks for a protection that cannot be given.
fn is_refused(route: &Route, services: &ServiceSettings) -> bool {
    options_of(route, services).is_some_and(|options| options.refusal.is_some())
}

fn close_if_refused(route: &Arc<Route>, services: &ServiceSettings) -> Arc<Route> {
    let mut route = route.clone();
    if is_refused(&route, services) {
        Arc::make_mut(&mut route).policy = Policy::closed();
    }
    route
}

fn with_service_options(route: &Route, services: &ServiceSettings) -> Option<UpstreamOptions> {
    let service = options_of(route, services)?;
    let own = route.upstream.clone();
    let decides_itself = matches!(
        own.tls.as_deref(),
        Some(BackendTls::Annotations {
            verifies: Some(_),
            ..
        })
    );
    let transport = service.transport.clone().filter(|_| !decides_itself);
    Some(UpstreamOptions {
        tls: transport
            .map(BackendTls::Transport)
            .map(Box::new)
            .or(own.tls),
        protocol: service.protocol.or(own.protocol),
        sticky: service.sticky.clone().or(own.sticky),
        ..own
    })
}
