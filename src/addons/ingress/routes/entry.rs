//! One route, prepared for matching.

use crate::metrics::{self, Counters};
use coracle_ingress_rules::gateway::hostname;
use coracle_ingress_rules::gateway::rule::RequestHead;
use coracle_ingress_rules::path::{fold, normalize};
use coracle_ingress_rules::pattern::literal_start;
use coracle_ingress_rules::route::{Listener, PathMatch, Route};
use coracle_ingress_rules::upstream::UpstreamOptions;
use std::sync::Arc;

pub struct Entry {
    pub route: Arc<Route>,
    pub counters: Arc<Counters>,
    /// Whose share its requests use.
    pub service_name: Arc<str>,
    pub redirects_to_https: bool,
    pub sends_hsts: bool,
    pub canary: Option<Box<Entry>>,
    /// The other backends of a Gateway's rule.
    pub alternatives: Box<[Entry]>,
    /// Replaces the route's options.
    pub(super) upstream: Option<Box<UpstreamOptions>>,
    /// Another route has the same path on the other listener.
    pub(super) only_on: Option<Listener>,
    /// The normalized text with which all matching paths begin.
    literal: Box<str>,
    folded: Box<str>,
    /// The hash of the first segment, if all matching paths share it. It rules out most entries of a large host.
    segment: Option<u32>,
}

/// Hashes the first segment of a path, ignoring ASCII case.
pub fn segment_hash(path: &str) -> u32 {
    let segment = path.bytes().skip(1).take_while(|byte| *byte != b'/');
    segment.fold(0, |hash, byte| {
        hash.wrapping_mul(31)
            .wrapping_add(byte.to_ascii_lowercase().into())
    })
}

impl Entry {
    pub(super) fn new(route: &Arc<Route>) -> Entry {
        let start: &str = match &route.matching {
            PathMatch::Start(start) => start,
            PathMatch::Pattern(_) => literal_start(&route.path).unwrap_or(&route.path),
            _ => &route.path,
        };

        // The last segment may be incomplete, as in `/.`. A further character keeps it from being resolved.
        let extended = format!("{start}x");
        let mut literal = normalize(&extended).into_owned();
        let mut folded = fold(&extended);
        literal.pop();
        folded.pop();

        let is_whole = matches!(route.matching, PathMatch::Exact | PathMatch::Prefix);
        let has_segment = is_whole || literal.matches('/').count() > 1 && !literal.contains('.');
        Entry {
            route: route.clone(),
            counters: metrics::counters(&route.namespace, &route.owner),
            service_name: crate::shares::service_name(&route.backend),
            redirects_to_https: false,
            sends_hsts: false,
            canary: None,
            alternatives: Box::default(),
            upstream: None,
            only_on: None,
            segment: (has_segment && literal.eq_ignore_ascii_case(&folded))
                .then(|| segment_hash(&literal)),
            literal: literal.into(),
            folded: if is_whole {
                folded.trim_end_matches('/').into()
            } else {
                folded.into()
            },
        }
    }

    pub fn upstream(&self) -> &UpstreamOptions {
        self.upstream.as_deref().unwrap_or(&self.route.upstream)
    }

    /// Its own route, and that of its canary.
    pub fn routes(&self) -> impl Iterator<Item = &Arc<Route>> {
        std::iter::once(&self.route).chain(self.canary.as_ref().map(|canary| &canary.route))
    }

    pub fn with_alternatives(&self) -> impl Iterator<Item = &Entry> {
        std::iter::once(self).chain(&self.alternatives)
    }

    /// Its own, and those of its backends.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = &str> {
        let backends = self
            .with_alternatives()
            .map(|own| &*own.route.backend.namespace);
        let own = &*self.route.namespace;
        std::iter::once(own).chain(backends.filter(move |other| *other != own))
    }

    /// Compares an Ingress with a Gateway's route. The greater is more specific.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        let route = &self.route;
        (
            !matches!(route.matching, PathMatch::Fallback),
            hostname::specificity(&route.host),
            self.literal.len(),
            matches!(route.matching, PathMatch::Exact),
            route
                .rule
                .as_ref()
                .is_some_and(|rule| !rule.conditions.is_empty()),
        )
    }

    /// Without a request, only a rule without conditions counts.
    pub(super) fn meets_conditions(&self, request: Option<RequestHead<'_>>) -> bool {
        self.route.rule.as_ref().is_none_or(|rule| {
            let conditions = &rule.conditions;
            conditions.is_empty() || request.is_some_and(|request| conditions.are_met(request))
        })
    }

    /// The fixed start of the route's path. It may be empty.
    pub fn own_path(&self) -> &str {
        &self.literal
    }

    /// Whether any request gets as far as its backend.
    pub fn is_open_to_trials(&self) -> bool {
        self.route.forwards() && !self.route.policy.is_closed
    }

    /// Whether the route's path has no fixed part besides `/`.
    pub fn is_catch_all(&self) -> bool {
        self.literal.len() <= 1
    }

    pub(super) fn is_narrower_than(&self, other: &Entry) -> bool {
        self.literal.len() > other.literal.len().max(1) && self.route.host == other.route.host
    }

    pub(super) fn matches(&self, path: &str, segment: u32) -> bool {
        let cased = || self.route.rule.as_ref()?.conditions.cased_path.as_ref();
        self.segment.is_none_or(|own| own == segment)
            && self.accepts(path, path.strip_prefix(&*self.literal))
            && cased().is_none_or(|pattern| pattern.is_match(path.as_bytes()))
    }

    /// Like `matches`, but ignores case, escapes and a trailing slash.
    pub(super) fn covers(&self, path: &str, segment: u32) -> bool {
        if self.segment.is_some_and(|own| own != segment) {
            return false;
        }

        let rest = path
            .split_at_checked(self.folded.len())
            .filter(|(start, _)| start.eq_ignore_ascii_case(&self.folded));
        let rest = rest.map(|(_, rest)| rest.trim_end_matches('/'));
        self.accepts(path, rest.or_else(|| path.strip_prefix(&*self.literal)))
    }

    /// `rest` is the path after the literal start, if it has that start.
    fn accepts(&self, path: &str, rest: Option<&str>) -> bool {
        match &self.route.matching {
            PathMatch::Exact => rest == Some(""),
            PathMatch::Prefix => {
                self.literal.is_empty()
                    || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }
            PathMatch::Start(_) => rest.is_some(),
            PathMatch::Pattern(pattern) => pattern.matches(path),
            PathMatch::Fallback => true,
        }
    }
}
