//! An index of the hosts and paths of all Ingresses, and the conflicts between them.

use super::ingress::{Ingress, Path, Route};
use crate::cause::Cause;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy)]
struct Claim<'a> {
    ingress: &'a Ingress,
    route: &'a Route,
}

#[derive(Default)]
pub struct Claims<'a> {
    /// The rule that the built-in ingress uses, by host and path.
    winners: BTreeMap<(&'a str, &'a Path), Claim<'a>>,
    /// The canary of each winner.
    canaries: BTreeMap<(&'a str, &'a Path), &'a Ingress>,
    /// For all controllers.
    hosts: BTreeSet<&'a str>,
    /// The hosts without their first label.
    domains: BTreeSet<&'a str>,
}

impl<'a> Claims<'a> {
    /// `ingresses` come oldest first.
    pub fn new(ingresses: &'a [Ingress]) -> Claims<'a> {
        let all = ingresses.iter().flat_map(|ingress| {
            ingress
                .routes
                .iter()
                .map(move |route| Claim { ingress, route })
        });

        let mut claims = Claims::default();
        for claim @ Claim { ingress, route } in all.clone() {
            claims.hosts.insert(&route.host);
            claims
                .domains
                .extend(route.host.split_once('.').map(|(_, domain)| domain));
            if ingress.is_ours && ingress.policy.canary.is_none() {
                let winner = claims
                    .winners
                    .entry((&route.host, &route.path))
                    .or_insert(claim);
                if winner.ingress.name.namespace == ingress.name.namespace
                    && ingress.policy.strictness() > winner.ingress.policy.strictness()
                {
                    *winner = claim;
                }
            }
        }

        for Claim { ingress, route } in
            all.filter(|claim| claim.ingress.is_ours && claim.ingress.policy.canary.is_some())
        {
            let key = (route.host.as_str(), &route.path);
            let accepts = |main: &Claim| {
                main.ingress.name.namespace == ingress.name.namespace
                    && main.ingress.policy.accepts_canary(&ingress.policy)
            };
            if claims.winners.get(&key).is_some_and(accepts) {
                claims.canaries.entry(key).or_insert(ingress);
            }
        }
        claims
    }

    /// Whether any rule is for this name. Either may be a wildcard.
    pub fn has_host(&self, host: &str) -> bool {
        let has_wildcard_match = match host.split_once('.') {
            Some(("*", domain)) => self.domains.contains(domain),
            Some((_, domain)) => self.hosts.contains(format!("*.{domain}").as_str()),
            None => false,
        };
        has_wildcard_match || self.hosts.contains(host)
    }

    /// Why a rule gets no requests.
    pub fn shadowed(&self, ingress: &Ingress, route: &Route) -> Option<Cause> {
        let requests = match &route.path {
            Path::Exact(path) => format!("{}{path}", route.host),
            Path::Prefix(path) => format!("{}{path}/", route.host),
            Path::Default if ingress.routes.len() == 1 => "its default backend".to_owned(),
            Path::Default => return None,
        };
        let cause = Cause::new(format!(
            "Ingress {} gets no requests for {requests}",
            ingress.name.name
        ));
        let key = (route.host.as_str(), &route.path);

        let own = &ingress.policy;
        if own.canary.is_some() {
            let cause = match self.canaries.get(&key) {
                Some(first) if first.name == ingress.name => return None,
                Some(first) => cause.because(format!("{} is the canary of that path already", first.name)),
                None => cause.because("it is a canary, and no main Ingress in its namespace has that path and its guards"),
            };
            return Some(
                cause.mend(
                    "give each path one main Ingress with the guards, and at most one canary",
                ),
            );
        }

        let winner = self.winners.get(&key)?;
        let other = &winner.ingress.policy;
        let service = &winner.route.backend.service;
        let is_equivalent = *service == route.backend.service
            && (own.guards.is_empty() || own.guards == other.guards);
        let is_on_other_listener = own
            .listener
            .zip(other.listener)
            .is_some_and(|(own, other)| own != other);
        if winner.ingress.name.namespace == ingress.name.namespace
            && (is_equivalent || is_on_other_listener)
        {
            return None;
        }

        let why = format!(
            "an earlier or stricter rule of {} sends them to Service {service}",
            winner.ingress.name
        );
        Some(
            cause
                .because(why)
                .mend("change the host or path, or remove one of the rules"),
        )
    }
}
