//! Finds the route of a request among the Ingresses and the Gateways' routes of its host, and the guards that it must pass.
//!
//! An open route often leads to the same application as a guarded one. So a request gets a route's guards if any
//! application could read its path as that route's path, such as `/ADMIN`, `/admin;x` or `/admin%2Fx`.
//!
//! Invariant: no route of a Gateway takes a request from a guarded Ingress. At the Gateway's own address, it gets the
//! guards of its namespace's Ingresses for the same host and path, because DNS may lead there at any time.

use super::entry::segment_hash;
use super::{Entry, Host, Match, Refusal};
use coracle_ingress_rules::gateway::rule::RequestHead;
use coracle_ingress_rules::path::{may_traverse, other_readings};
use coracle_ingress_rules::route::{Listener, PathMatch, Route};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The rules for one host name on one port.
pub struct Site<'a> {
    /// For the exact name, for its wildcard, and for any host.
    pub(super) ingresses: [Option<&'a Host>; 3],
    pub(super) gateway: Vec<Option<&'a Host>>,
    /// The port is one of the ingress, so it serves Ingresses.
    pub(super) is_shared: bool,
    pub(super) closed_namespaces: &'a BTreeSet<Box<str>>,
    pub(super) listener: Listener,
}

/// Those of a site's Ingresses, or of its Gateway's routes, that count for one request.
struct Rules<'s, 'a, F> {
    hosts: &'s [Option<&'a Host>],
    counts: F,
}

impl<'a> Site<'a> {
    fn hosts(&self) -> impl Iterator<Item = &'a Host> {
        self.ingresses
            .iter()
            .chain(&self.gateway)
            .copied()
            .flatten()
    }

    /// The route that redirects `/`.
    pub fn app_root(&self) -> Option<&'a Route> {
        let host = self.ingresses.into_iter().flatten().next()?;
        host.app_root.as_deref().filter(|_| self.is_shared)
    }

    /// For a request of the ingress itself, which meets no rule's conditions.
    pub fn find(&self, path: &str) -> Result<Match<'a>, Refusal> {
        self.find_for(path, None)
    }

    /// `path` is normalized.
    pub fn find_for(
        &self,
        path: &str,
        request: Option<RequestHead<'_>>,
    ) -> Result<Match<'a>, Refusal> {
        let routes = Rules {
            hosts: &self.gateway,
            counts: |entry: &Entry| entry.meets_conditions(request),
        };
        let of_route = routes.first_match(path);
        let ingresses = Rules {
            hosts: &self.ingresses,
            counts: |entry: &Entry| self.counts_beside(entry, of_route),
        };
        let of_ingress = ingresses.first_match(path);

        let wins = |ingress: &&Entry| {
            self.is_shared
                && of_route.is_none_or(|route| {
                    ingress.route.policy.restricts_access() || ingress.rank() >= route.rank()
                })
        };
        let entry = of_ingress
            .filter(wins)
            .or(of_route)
            .ok_or(Refusal::NoRule)?;
        if entry
            .namespaces()
            .any(|namespace| self.is_closed_for(namespace))
        {
            return Err(Refusal::Closed);
        }

        let host_has_guards = self.hosts().any(|host| host.has_guards);
        let mut found = Match {
            host_has_guards,
            ..Match::of(entry)
        };
        found.add_guards_of(entry)?;
        if (host_has_guards || !entry.route.path.is_empty()) && may_traverse(path) {
            return Err(Refusal::Ambiguous);
        }
        if !host_has_guards {
            return Ok(found);
        }

        let routes = Rules {
            hosts: routes.hosts,
            counts: |route: &Entry| {
                (entry.route.rule.is_some() || restricts_ingress(route, entry))
                    && route.meets_conditions(request)
            },
        };
        let readings = other_readings(path);
        for reading in std::iter::once(path).chain(readings.iter().map(String::as_str)) {
            ingresses.add_guards(&mut found, of_ingress, reading)?;
            routes.add_guards(&mut found, of_route, reading)?;
        }
        Ok(found)
    }

    /// Whether an Ingress has a say in a request that has matched this route of a Gateway, if any.
    fn counts_beside(&self, ingress: &Entry, route: Option<&Entry>) -> bool {
        let is_for_all_hosts = ingress.route.host.is_empty();
        ingress.only_on.is_none_or(|own| own == self.listener)
            && match route {
                None => self.is_shared,
                // A default backend only gets what no other rule takes.
                Some(route) if self.is_shared => {
                    !(is_for_all_hosts && ingress.is_catch_all()) || route.route.host.is_empty()
                }
                Some(route) => {
                    !is_for_all_hosts
                        && route
                            .namespaces()
                            .any(|own| *own == *ingress.route.namespace)
                }
            }
    }

    fn is_closed_for(&self, namespace: &str) -> bool {
        self.closed_namespaces.contains(namespace)
            || self.hosts().any(|host| host.closed_for.contains(namespace))
    }
}

/// Whether a Gateway's route has a say in a request that an Ingress takes, which may be for the same application.
///
/// The Ingress exempts it from wider routes. A guarded one also goes on serving beside its closed successor.
fn restricts_ingress(route: &Entry, ingress: &Entry) -> bool {
    let is_replaced = route.route.policy.is_closed && ingress.route.policy.restricts_access();
    route
        .namespaces()
        .any(|own| *own == *ingress.route.namespace)
        && match route.rank().cmp(&ingress.rank()) {
            Ordering::Less => false,
            Ordering::Equal => !is_replaced,
            Ordering::Greater => true,
        }
}

impl<'a, F: Fn(&Entry) -> bool> Rules<'_, 'a, F> {
    fn entries(&self) -> impl Iterator<Item = &'a Entry> {
        let hosts = || self.hosts.iter().copied().flatten();
        let fallbacks = hosts().flat_map(|host| &host.fallbacks);
        hosts().flat_map(|host| &host.entries).chain(fallbacks)
    }

    fn first_match(&self, path: &str) -> Option<&'a Entry> {
        let segment = segment_hash(path);
        self.entries()
            .find(|entry| entry.matches(path, segment) && (self.counts)(entry))
    }

    /// Adds the guards for one reading of the path. Open entries before the `matched` one are skipped: the request has not
    /// matched them, so they cannot exempt it.
    fn add_guards(
        &self,
        found: &mut Match<'a>,
        matched: Option<&Entry>,
        reading: &str,
    ) -> Result<(), Refusal> {
        let segment = segment_hash(reading);
        let covers = |entry: &Entry| entry.covers(reading, segment) && (self.counts)(entry);
        let mut entries = self.entries();
        let mut has_reached_match = false;
        let last = loop {
            let Some(entry) = entries.next() else {
                return Ok(());
            };
            has_reached_match |= matched.is_some_and(|matched| std::ptr::eq(entry, matched));
            if covers(entry) {
                found.add_guards_of(entry)?;
                if has_reached_match {
                    break entry;
                }
            }
        };

        // The longest path wins, so the pattern `/?(.*)` comes before the narrower `/api`.
        if matches!(last.route.matching, PathMatch::Pattern(_)) {
            for entry in entries.filter(|entry| entry.is_narrower_than(last) && covers(entry)) {
                found.add_guards_of(entry)?;
            }
        }
        Ok(())
    }
}

impl<'a> Match<'a> {
    fn add_guards_of(&mut self, entry: &'a Entry) -> Result<(), Refusal> {
        let policy = &entry.route.policy;
        if policy.is_closed {
            return Err(Refusal::Closed);
        }
        let is_same = |guard: &Entry| {
            Arc::ptr_eq(&guard.route.policy, policy) || guard.route.policy.guards == policy.guards
        };
        if policy.guards.is_empty() || self.guards().any(is_same) {
            return Ok(());
        }

        let is_of_same_kind =
            |guard: &Entry| guard.route.rule.is_some() == entry.route.rule.is_some();
        if self.guards().any(is_of_same_kind) {
            return Err(Refusal::Ambiguous);
        }
        if self.guard.is_none() {
            self.guard = Some(entry);
        } else {
            self.second_guard = Some(entry);
        }
        Ok(())
    }
}
