//! The typed route. It knows neither Ingresses nor annotations, so that other kinds can produce it too.

use crate::gateway::rule::Rule;
use crate::guards::Guards;
use crate::pattern::Pattern;
use crate::template::Template;
use crate::upstream::{Backend, UpstreamOptions};
use http::{HeaderMap, HeaderName, StatusCode};
use ipnet::IpNet;
use std::num::NonZeroU32;
use std::sync::Arc;

/// All that one object asks of the proxy.
#[derive(Debug, Default)]
pub struct RouteSet {
    pub namespace: Box<str>,
    pub routes: Vec<Arc<Route>>,
    /// On these hosts, all routes of the namespace are closed.
    pub closed_hosts: Vec<Box<str>>,
    /// The hosts for which the object sets up TLS.
    pub tls_hosts: Vec<Box<str>>,
}

#[derive(Debug, Clone)]
pub struct Route {
    /// That of its object. With a grant, the backend may be in another one.
    pub namespace: Box<str>,
    /// The name of its Ingress, or one such as `httproute/web`.
    pub owner: Box<str>,
    /// In lower case. `*.` stands for one label of an Ingress, or more of a Gateway. An empty host stands for all hosts.
    pub host: Box<str>,
    /// As written, but without a trailing slash unless the match is exact. The longest path wins.
    pub path: Box<str>,
    pub matching: PathMatch,
    /// The route counts only if another route of its host has a pattern.
    pub needs_other_pattern: bool,
    pub policy: Arc<Policy>,
    pub backend: Backend,
    pub upstream: UpstreamOptions,
    /// `None` for an Ingress.
    pub rule: Option<Arc<Rule>>,
}

impl Route {
    /// Whether requests go to its backend.
    pub fn forwards(&self) -> bool {
        let answers_itself =
            |rule: &Arc<Rule>| rule.action.has_no_backend || rule.action.filters.redirect.is_some();
        self.policy.redirect.is_none() && !self.rule.as_ref().is_some_and(answers_itself)
    }
}

#[derive(Debug, Clone)]
pub enum PathMatch {
    Exact,
    /// Whole segments: `/a` does not match `/ab`.
    Prefix,
    /// Any path that begins with this text.
    Start(Box<str>),
    Pattern(Pattern),
    /// The requests that no other route takes.
    Fallback,
}

/// The steps between the match and the backend.
#[derive(Debug, Default)]
pub struct Policy {
    /// Every request is refused.
    pub is_closed: bool,
    /// Decides between two routes with the same path.
    pub listener: Option<Listener>,
    /// Requests for the host's `/` are redirected to this path.
    pub app_root: Option<Template>,
    pub redirect: Option<Redirect>,
    pub https: HttpsRedirect,
    /// Responses by HTTPS get `Strict-Transport-Security`, if any object sets up TLS for the route's host.
    pub sends_hsts: bool,
    pub logs_requests: bool,
    pub cors: Option<Cors>,
    pub limits: Option<ClientLimits>,
    pub guards: Guards,
    pub rewrite: Option<Rewrite>,
    /// Headers of the request to the backend.
    pub headers: Vec<SetHeader>,
    /// The route only takes a share of the requests of another route with the same path.
    pub canary: Option<Canary>,
}

/// If routes of one namespace have the same path, the strictest one wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Strictness {
    Open,
    HttpsOnly,
    Guarded,
    Closed,
}

impl Policy {
    pub fn closed() -> Arc<Policy> {
        Arc::new(Policy {
            is_closed: true,
            ..Policy::default()
        })
    }

    pub fn strictness(&self) -> Strictness {
        if self.is_closed {
            Strictness::Closed
        } else if !self.guards.is_empty() {
            Strictness::Guarded
        } else if self.https == HttpsRedirect::Always {
            Strictness::HttpsOnly
        } else {
            Strictness::Open
        }
    }

    pub fn restricts_access(&self) -> bool {
        self.strictness() >= Strictness::Guarded
    }

    /// A canary's requests pass the guards of the main route, so it must not ask for other guards.
    pub fn accepts_canary(&self, canary: &Policy) -> bool {
        !canary.is_closed && (canary.guards.is_empty() || canary.guards == self.guards)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listener {
    Http,
    Https,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum HttpsRedirect {
    #[default]
    Never,
    /// If any object sets up TLS for the route's host.
    WithTls,
    Always,
}

#[derive(Debug)]
pub struct Redirect {
    pub status: StatusCode,
    pub location: Template,
}

/// Replaces the whole path of a request that has matched a pattern.
#[derive(Debug)]
pub struct Rewrite {
    pub path: Template,
    /// Comes before the request's own query.
    pub query: Template,
    pub keeps_query: bool,
}

/// An empty value removes the header.
#[derive(Debug, PartialEq, Eq)]
pub struct SetHeader {
    pub name: HeaderName,
    pub value: Template,
}

#[derive(Debug)]
pub struct Cors {
    /// In lower case; a `*` stands for one label. `None`: all origins.
    pub origins: Option<Vec<String>>,
    /// The other `Access-Control-*` headers.
    pub headers: HeaderMap,
}

/// Limits of one client address's requests, shared by the routes of an object.
#[derive(Debug, Hash)]
pub struct ClientLimits {
    pub per_second: Option<NonZeroU32>,
    pub per_minute: Option<NonZeroU32>,
    /// A client may be this many seconds or minutes ahead of its rate.
    pub burst_multiplier: u32,
    pub concurrent: Option<NonZeroU32>,
    pub exempt: Vec<IpNet>,
}

/// The header decides first, then the cookie, then chance.
#[derive(Debug)]
pub struct Canary {
    pub header: Option<HeaderName>,
    /// `None`: the header says `always` or `never`, like the cookie.
    pub header_pattern: Option<regex::bytes::Regex>,
    pub cookie: Option<Box<str>>,
    pub weight: u32,
    pub weight_total: u32,
}
