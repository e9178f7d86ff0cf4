//! Turns the rules and the default backend of an Ingress into routes.
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/#ingress-rules>

use super::Dialect;
use super::backends::cookie_attribute;
use super::reader::Reader;
use super::values::boolean;
use crate::pattern::{Pattern, literal_start};
use crate::route::{PathMatch, Policy, Route};
use crate::upstream::{Backend, BackendProtocol, Port, UpstreamOptions};
use coracle_object::json_fields::{at, integer, list, text};
use serde_json::Value;
use std::sync::Arc;

/// For one Ingress. Each pattern takes memory, and time to compile.
const PATTERNS_MAX: usize = 256;

pub struct Rule<'a> {
    host: Box<str>,
    path: &'a str,
    /// `None` for a default backend.
    path_type: Option<&'a str>,
    pattern: Option<Pattern>,
    /// It comes after `PATTERNS_MAX` others that may be patterns.
    is_over_limit: bool,
    backend: &'a Value,
}

pub fn host_of(rule: &Value) -> Box<str> {
    text(rule, "/host").to_ascii_lowercase().into()
}

impl<'a> Rule<'a> {
    /// `target` is the value of `rewrite-target`, which turns all other paths into patterns.
    ///
    /// # Annotations: Patterns and rewrites
    /// - `use-regex`: Paths are regular expressions that match at the start and ignore case. This includes paths with
    ///   special characters in the host's other Ingresses.
    pub fn all(ingress: &'a Value, reader: &mut Reader, target: Option<&str>) -> Vec<Rule<'a>> {
        let uses_regex = reader.nginx("use-regex", boolean) == Some(true);
        let fallback = |host| {
            let backend =
                at(ingress, "/spec/defaultBackend").filter(|backend| !backend.is_null())?;
            Some(Rule {
                host,
                path: "",
                path_type: None,
                pattern: None,
                is_over_limit: false,
                backend,
            })
        };

        // In ingress-nginx, the default backend of an Ingress with rules serves only their hosts.
        let catches_all =
            Dialect::of(ingress) != Dialect::Nginx || list(ingress, "/spec/rules").is_empty();

        let mut patterns = 0;
        let mut rules = Vec::from_iter(fallback(Box::default()).filter(|_| catches_all));
        for rule in list(ingress, "/spec/rules") {
            rules.extend(fallback(host_of(rule)));
            for entry in list(rule, "/http/paths") {
                let path = Some(text(entry, "/path"))
                    .filter(|path| !path.is_empty())
                    .unwrap_or("/");
                let is_pattern = target.map_or(uses_regex, |target| target != path);
                patterns += usize::from(is_pattern || literal_start(path).is_some());
                let is_over_limit = patterns > PATTERNS_MAX;
                let pattern = (is_pattern && !is_over_limit)
                    .then(|| Pattern::new(path))
                    .transpose();
                if let Err(error) = &pattern {
                    reader.reject(&format!("the pattern {path:?}"), error);
                }

                rules.push(Rule {
                    host: host_of(rule),
                    path,
                    path_type: Some(text(entry, "/pathType")),
                    pattern: pattern.unwrap_or_default(),
                    is_over_limit,
                    backend: &entry["backend"],
                });
            }
        }

        if patterns > PATTERNS_MAX {
            reader.reject(
                "a pattern",
                &format!("an Ingress can have only {PATTERNS_MAX}"),
            );
        }
        rules
    }

    pub fn routes(
        self,
        ingress: &Value,
        policy: &Arc<Policy>,
        upstream: &UpstreamOptions,
    ) -> Vec<Route> {
        let dialect = Dialect::of(ingress);
        let backend = self.backend(text(ingress, "/metadata/namespace"));
        let matching = self.matching(policy, dialect);
        let route = Route {
            namespace: backend.namespace.clone(),
            owner: text(ingress, "/metadata/name").into(),
            host: self.host.clone(),
            path: match matching {
                PathMatch::Exact => self.path.into(),
                _ => self.path.trim_end_matches('/').into(),
            },
            matching,
            needs_other_pattern: false,
            policy: policy.clone(),
            upstream: self.upstream(upstream.clone(), &backend.port, dialect),
            backend,
            rule: None,
        };

        let implied = self.implied_pattern(policy).map(|matching| Route {
            matching,
            needs_other_pattern: !policy.restricts_access(),
            ..route.clone()
        });
        [route].into_iter().chain(implied).collect()
    }

    fn matching(&self, policy: &Policy, dialect: Dialect) -> PathMatch {
        if let Some(pattern) = &self.pattern {
            return PathMatch::Pattern(pattern.clone());
        }

        // For ingress-nginx, `ImplementationSpecific` may end inside a segment. For Traefik, `Prefix` may too.
        let ends_anywhere = match self.path_type {
            Some("Prefix") => dialect == Dialect::Traefik && policy.restricts_access(),
            _ => dialect != Dialect::Plain || policy.restricts_access(),
        };
        match self.path_type {
            None => PathMatch::Fallback,
            Some("Exact") => PathMatch::Exact,
            Some(_) if ends_anywhere && !self.path.ends_with('/') => {
                PathMatch::Start(self.path.into())
            }
            Some(_) => PathMatch::Prefix,
        }
    }

    /// In ingress-nginx, one Ingress with patterns turns all paths of its host into patterns.
    fn implied_pattern(&self, policy: &Policy) -> Option<PathMatch> {
        let widest = PathMatch::Start(literal_start(self.path)?.into());
        if policy.is_closed {
            return Some(widest);
        }
        if self.pattern.is_some() || self.is_over_limit {
            return None;
        }
        match Pattern::new(self.path) {
            Ok(pattern) => Some(PathMatch::Pattern(pattern)),
            Err(_) => policy.restricts_access().then_some(widest),
        }
    }

    fn backend(&self, namespace: &str) -> Backend {
        Backend {
            namespace: namespace.into(),
            service: text(self.backend, "/service/name").into(),
            port: match text(self.backend, "/service/port/name") {
                "" => Port::Number(
                    integer(self.backend, "/service/port/number")
                        .try_into()
                        .unwrap_or(0),
                ),
                name => Port::Name(name.into()),
            },
        }
    }

    fn upstream(
        &self,
        mut options: UpstreamOptions,
        port: &Port,
        dialect: Dialect,
    ) -> UpstreamOptions {
        if let Some(cookie) = options
            .sticky
            .as_mut()
            .filter(|cookie| cookie.path.is_empty())
        {
            let own = cookie_attribute(self.path)
                .ok()
                .filter(|path| !path.is_empty() && literal_start(path).is_none());
            cookie.path = own.unwrap_or_else(|| "/".into());
        }

        // Traefik infers HTTPS from the port.
        let is_https_port = match port {
            Port::Number(number) => *number == 443,
            Port::Name(name) => name.starts_with("https"),
        };
        if dialect == Dialect::Traefik && is_https_port {
            options.protocol.get_or_insert(BackendProtocol::Https);
        }
        options
    }
}
