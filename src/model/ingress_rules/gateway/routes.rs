//! Translates an HTTPRoute or a GRPCRoute into the proxy's routes for one Gateway.

use super::Kind;
use super::backends::Target;
use super::cluster::Index;
use super::gateways::OwnGateway;
use super::listeners::Listener;
use super::matches::{Matcher, Precedence};
use super::objects::{self, MatchSpec, Name, RuleSpec, Timeouts, UnknownFields};
use super::rule::{Action, Filters, GatewayPort, Rule};
use super::status::{Fault, Reason};
use super::tls_policies::TlsPolicies;
use crate::annotations::{RouteAnnotations, RouteSettings};
use crate::passwords::Passwords;
use crate::pattern::PatternError;
use crate::route::{Policy, Route};
use crate::upstream::{Backend, Port, UpstreamOptions};
use std::sync::Arc;
use std::time::Duration;

/// Of hosts times matches times backends, for one Gateway. The definitions allow millions.
const COMBINATIONS_MAX: usize = 4096;

/// A part of a route that closes it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Unsupported {
    #[error("the field {0} is not supported; remove it")]
    Field(String),
    #[error("the filter {0} is not supported; remove it")]
    Filter(String),
    #[error(
        "the filter {0} belongs to another controller; replace it with a standard filter, or with the annotations for \
         a password, an address list or a sign-in"
    )]
    Extension(String),
    #[error("the value {0:?} is not supported")]
    Value(String),
    #[error("{0:?} is not a header that a route can use; WebSockets need none")]
    Header(String),
    #[error("a header's value has a line break or another control character")]
    HeaderValue,
    #[error("{0:?} is invalid: {1}")]
    Pattern(String, PatternError),
    #[error(
        "it has more than {COMBINATIONS_MAX} combinations of host, match and backend; split it"
    )]
    TooLarge,
}

pub fn refuse_unknown(fields: &UnknownFields) -> Result<(), Unsupported> {
    fields
        .keys()
        .next()
        .map_or(Ok(()), |key| Err(Unsupported::Field(key.clone())))
}

/// The backends of one match of a rule, on one host. They share its requests by their weights.
#[derive(Debug)]
pub struct Candidate {
    pub(super) precedence: Precedence,
    /// At least one.
    pub routes: Vec<Arc<Route>>,
}

/// A listener that takes the route, with the names under which it does.
pub struct Attachment<'a> {
    /// Among those of the Gateway.
    pub position: usize,
    pub hosts: Vec<&'a str>,
}

/// Where the requests of a rule go.
struct Destination {
    backend: Backend,
    upstream: UpstreamOptions,
    action: Arc<Action>,
}

struct TranslatedRule {
    matchers: Vec<Matcher>,
    destinations: Vec<Destination>,
}

/// A route as one Gateway serves it.
pub struct Translation<'a> {
    kind: Kind,
    route: &'a objects::Route,
    policy: Arc<Policy>,
    rules: Vec<TranslatedRule>,
    /// Why it is closed.
    pub refusal: Option<Fault>,
    /// The refusal of the first policy of another controller that closes it.
    pub closing_policy: Option<String>,
    pub unresolved: Option<Fault>,
    /// A sentence for each setting without effect.
    pub warnings: Vec<String>,
    pub services: Vec<Name>,
}

pub struct Context<'a> {
    pub index: &'a Index<'a>,
    pub tls_policies: &'a TlsPolicies<'a>,
    pub gateway: &'a OwnGateway<'a>,
    pub attachments: &'a [Attachment<'a>],
}

impl Context<'_> {
    fn listeners(&self) -> impl Iterator<Item = &Listener<'_>> {
        let listeners = &self.gateway.listeners;
        self.attachments
            .iter()
            .filter_map(|attachment| listeners.get(attachment.position))
    }

    fn hosts(&self) -> Vec<Box<str>> {
        let all = self
            .attachments
            .iter()
            .flat_map(|attachment| &attachment.hosts);
        all.map(|host| Box::from(*host)).collect()
    }

    fn settings(&self, route: &objects::Route) -> RouteSettings {
        let is_https =
            |listener: &Listener| listener.spec.protocol == "HTTPS" && listener.spec.port == 443;
        RouteAnnotations {
            route: &route.metadata,
            gateway: &self.gateway.object.metadata,
            class: &self.gateway.class.metadata.annotations,
            ingress_class: &self.index.cluster.ingress_defaults,
            hosts: &self.hosts(),
            has_tls: self.listeners().any(is_https),
        }
        .translate()
    }
}

impl<'a> Translation<'a> {
    pub fn new(context: &Context, kind: Kind, route: &'a objects::Route) -> Translation<'a> {
        let settings = context.settings(route);
        let refusal = settings.findings.refusal();
        let mut translation = Translation {
            kind,
            route,
            policy: Arc::new(settings.policy),
            rules: Vec::new(),
            refusal: refusal.map(|why| {
                Reason::UnsupportedValue.because(format!(
                    "{why}; correct that annotation on the route, its Gateway or its class"
                ))
            }),
            closing_policy: None,
            unresolved: None,
            warnings: settings.findings.warnings,
            services: Vec::new(),
        };

        translation.check_policies(context);
        if let Err(error) = translation.add_destinations(context, &settings.upstream) {
            translation.close(error.to_string());
        }
        translation.check_password(context.index);
        translation.add_matchers();

        if translation.refusal.is_some() {
            translation.policy = Policy::closed();
            for rule in &mut translation.rules {
                rule.destinations = vec![Destination::none(
                    &route.metadata.namespace,
                    1,
                    Filters::default(),
                )];
            }
        }
        translation
    }

    fn close(&mut self, why: impl Into<String>) {
        self.refusal
            .get_or_insert_with(|| Reason::UnsupportedValue.because(why));
    }

    fn check_policies(&mut self, context: &Context) {
        let gateway = context.gateway;
        for policy in &context.index.foreign_policies {
            let targets_listener = |listener: &Listener| {
                policy.targets(
                    Kind::Gateway,
                    &gateway.object.metadata,
                    Some(&listener.spec.name),
                )
            };
            let is_own = policy.targets(self.kind, &self.route.metadata, None);
            let applies = is_own
                || policy.targets(Kind::GatewayClass, &gateway.class.metadata, None)
                || context.listeners().any(targets_listener);
            match applies.then(|| policy.refusal()).flatten() {
                Some(why) => {
                    self.close(&why);
                    self.closing_policy.get_or_insert(why);
                }
                None if is_own => self.warnings.push(policy.warning()),
                None => {}
            }
        }
    }

    fn check_password(&mut self, index: &Index) {
        let Some(password) = &self.policy.guards.password else {
            return;
        };
        let name = Name::new(&password.secret.namespace, &password.secret.name);
        let passwords = index
            .secret(&name)
            .map(|secret| Passwords::of(secret, password.secret.layout));
        if passwords.is_none_or(|passwords| passwords.users.is_empty()) {
            self.unresolved.get_or_insert(Reason::Invalid.because(format!(
                "Secret {name} does not exist or has no usable password, so nobody is admitted; put an htpasswd file \
                 under its key auth"
            )));
        }
    }

    /// A route without rules has the default one.
    fn specs(&self) -> std::borrow::Cow<'a, [RuleSpec]> {
        match self.route.spec.rules.as_slice() {
            [] => vec![RuleSpec::default()].into(),
            rules => rules.into(),
        }
    }

    fn add_destinations(
        &mut self,
        context: &Context,
        defaults: &UpstreamOptions,
    ) -> Result<(), Unsupported> {
        let specs = self.specs();
        let mut outcome = refuse_unknown(&self.route.spec.unknown);
        let mut combinations = 0;
        for spec in specs.iter() {
            let destinations = self
                .destinations(context, spec, defaults)
                .unwrap_or_else(|error| {
                    outcome = Err(error);
                    Vec::new()
                });
            combinations += spec.matches.len().max(1) * destinations.len();
            self.rules.push(TranslatedRule {
                matchers: Vec::new(),
                destinations,
            });
        }

        let refused = self.services.iter().find_map(|name| {
            let why = context.index.cluster.services.get(name)?.refusal.as_ref()?;
            Some(format!(
                "Service {name}: {why}; move that protection to the route's annotations"
            ))
        });
        if let Some(why) = refused {
            self.close(why);
        }

        let namespaces = self
            .services
            .iter()
            .map(|service| service.namespace.as_str());
        let unreadable = namespaces
            .chain([self.route.metadata.namespace.as_str()])
            .find_map(|name| context.index.unreadable.get(name).copied());
        if let Some(why) = unreadable {
            self.close(why);
        }
        if combinations * context.hosts().len() > COMBINATIONS_MAX {
            return Err(Unsupported::TooLarge);
        }
        outcome
    }

    fn destinations(
        &mut self,
        context: &Context,
        spec: &RuleSpec,
        defaults: &UpstreamOptions,
    ) -> Result<Vec<Destination>, Unsupported> {
        refuse_unknown(&spec.unknown)?;
        let namespace = &self.route.metadata.namespace;
        let filters = Filters::default().with(&spec.filters)?;
        let deadline = deadline(&spec.timeouts)?;

        let mut destinations = Vec::new();
        for backend in &spec.backend_refs {
            refuse_unknown(&backend.unknown)?;
            let weight = backend.weight.unwrap_or(1);
            let filters = filters.clone().with(&backend.filters)?;
            let mut upstream = UpstreamOptions {
                deadline,
                ..defaults.clone()
            };

            let target = Target::find(context.index, self.kind, namespace, &backend.reference);
            let target = target
                .map_err(|fault| self.unresolved.get_or_insert(fault))
                .ok();
            self.services
                .extend(target.as_ref().map(|target| target.service.clone()));
            let usable = target.filter(|target| {
                target
                    .configure(
                        &mut upstream,
                        self.kind,
                        context.gateway,
                        context.tls_policies,
                    )
                    .is_ok()
            });
            destinations.push(match usable {
                Some(target) => Destination {
                    backend: target.backend(),
                    upstream,
                    action: Arc::new(Action {
                        weight,
                        filters,
                        has_no_backend: false,
                    }),
                },
                None => Destination::none(namespace, weight, filters),
            });
        }

        destinations.retain(|destination| destination.action.weight > 0);
        if destinations.is_empty() {
            destinations.push(Destination::none(namespace, 1, filters));
        }
        Ok(destinations)
    }

    fn add_matchers(&mut self) {
        let is_restricted = self.refusal.is_some() || self.policy.restricts_access();
        let everything = [MatchSpec::default()];
        let mut fault = None;
        for (spec, rule) in self.specs().iter().zip(&mut self.rules) {
            let specs = if spec.matches.is_empty() {
                &everything[..]
            } else {
                &spec.matches
            };
            for spec in specs {
                let matcher = Matcher::new(self.kind, spec, is_restricted);
                fault = fault.or_else(|| matcher.fault.clone());

                // Only a protection is a reason to keep more requests from other routes than the author meant.
                if matcher.fault.is_none() || is_restricted {
                    rule.matchers.push(matcher);
                }
            }
        }
        if let Some(error) = fault {
            self.close(error.to_string());
        }
    }

    /// For a listener that cannot serve: closes the matches of a guarded route, so that no open Ingress takes them.
    pub fn reservations(&self, port: &GatewayPort, host: &str) -> Vec<Candidate> {
        if port.service.is_some() || !self.policy.restricts_access() {
            return Vec::new();
        }

        let closed = Policy::closed();
        let mut candidates = self.candidates(port, host);
        for route in candidates.iter_mut().flat_map(|own| &mut own.routes) {
            Arc::make_mut(route).policy = closed.clone();
        }
        candidates
    }

    /// In the order of the rules, which decides a tie.
    pub fn candidates(&self, port: &GatewayPort, host: &str) -> Vec<Candidate> {
        let metadata = &self.route.metadata;
        let route = |matcher: &Matcher, destination: &Destination| Route {
            namespace: metadata.namespace.as_str().into(),
            owner: self.kind.owner(&metadata.name).into(),
            host: host.into(),
            path: matcher.path.clone(),
            matching: matcher.matching.clone(),
            needs_other_pattern: false,
            policy: self.policy.clone(),
            backend: destination.backend.clone(),
            upstream: destination.upstream.clone(),
            rule: Some(Arc::new(Rule {
                port: port.clone(),
                conditions: matcher.conditions.clone(),
                action: destination.action.clone(),
            })),
        };

        let mut candidates = Vec::new();
        for rule in &self.rules {
            candidates.extend(rule.matchers.iter().map(|matcher| {
                Candidate {
                    precedence: matcher.precedence,
                    routes: rule
                        .destinations
                        .iter()
                        .map(|own| Arc::new(route(matcher, own)))
                        .collect(),
                }
            }));
        }
        candidates
    }
}

impl Destination {
    /// For a redirect, or for the share of a backend that cannot be used.
    fn none(namespace: &str, weight: u32, filters: Filters) -> Destination {
        Destination {
            backend: Backend {
                namespace: namespace.into(),
                service: Box::default(),
                port: Port::Number(0),
            },
            upstream: UpstreamOptions::default(),
            action: Arc::new(Action {
                weight,
                filters,
                has_no_backend: true,
            }),
        }
    }
}

/// Without retries both timeouts mean the same, so the shorter counts. Zero stands for none.
fn deadline(timeouts: &Timeouts) -> Result<Option<Duration>, Unsupported> {
    let parse = |text: &String| {
        let nanoseconds =
            coracle_object::duration::parse_ns(text).and_then(|ns| u64::try_from(ns).ok());
        nanoseconds
            .map(Duration::from_nanos)
            .ok_or_else(|| Unsupported::Value(text.clone()))
    };
    let stated = timeouts.request.iter().chain(&timeouts.backend_request);
    let stated: Vec<Duration> = stated.map(parse).collect::<Result<_, _>>()?;
    Ok(stated
        .into_iter()
        .min_by_key(|time| (time.is_zero(), *time)))
}
