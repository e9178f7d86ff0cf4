//! What a rule of an HTTPRoute or GRPCRoute adds to the proxy's route.

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use regex::bytes::Regex;
use std::sync::Arc;

/// A port with a table of its own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct GatewayPort {
    /// The Gateway's Service. `None`: a port of the ingress, which Gateways share with Ingresses.
    pub service: Option<Arc<str>>,
    pub number: u16,
    pub is_tls: bool,
}

impl GatewayPort {
    pub fn shared(is_tls: bool) -> GatewayPort {
        GatewayPort {
            service: None,
            number: GatewayPort::standard_number(is_tls),
            is_tls,
        }
    }

    pub fn standard_number(is_tls: bool) -> u16 {
        if is_tls { 443 } else { 80 }
    }
}

/// One match of a rule with one of its backends, on one port.
#[derive(Debug)]
pub struct Rule {
    pub port: GatewayPort,
    pub conditions: Arc<Conditions>,
    pub action: Arc<Action>,
}

/// What a request needs besides its host and path.
#[derive(Debug, Default)]
pub struct Conditions {
    pub method: Option<Method>,
    pub headers: Vec<(HeaderName, TextMatch)>,
    pub query: Vec<(String, TextMatch)>,
    /// The path must also match this, if the route's own pattern ignores case for the sake of its guards.
    pub cased_path: Option<Regex>,
}

/// The parts of a request that conditions ask about.
#[derive(Clone, Copy)]
pub struct RequestHead<'a> {
    pub method: &'a Method,
    pub headers: &'a HeaderMap,
    pub query: Option<&'a str>,
}

#[derive(Debug)]
pub enum TextMatch {
    Exact(String),
    /// Matches the whole text.
    Regex(Regex),
}

impl TextMatch {
    fn matches(&self, text: &[u8]) -> bool {
        match self {
            TextMatch::Exact(own) => own.as_bytes() == text,
            TextMatch::Regex(regex) => regex.is_match(text),
        }
    }
}

impl Conditions {
    pub fn is_empty(&self) -> bool {
        self.method.is_none() && self.headers.is_empty() && self.query.is_empty()
    }

    /// A repeated header counts as one list (RFC 9110, section 5.3). Of a repeated parameter, the first counts.
    pub fn are_met(&self, request: RequestHead<'_>) -> bool {
        let has_header = |(name, wanted): &(HeaderName, TextMatch)| {
            let values = request.headers.get_all(name).iter();
            let values: Vec<&[u8]> = values.map(HeaderValue::as_bytes).collect();
            !values.is_empty() && wanted.matches(&values.join(&b','))
        };
        let has_parameter = |(name, wanted): &(String, TextMatch)| {
            form_urlencoded::parse(request.query.unwrap_or_default().as_bytes())
                .find(|(own, _)| own == name)
                .is_some_and(|(_, value)| wanted.matches(value.as_bytes()))
        };

        self.method.as_ref().is_none_or(|own| own == request.method)
            && self.headers.iter().all(has_header)
            && self.query.iter().all(has_parameter)
    }
}

/// What happens to the requests that a backend of the rule gets.
#[derive(Debug, Default)]
pub struct Action {
    pub weight: u32,
    /// Those of the rule, and then those of the backend.
    pub filters: Filters,
    /// Requests get 500, because the backend is missing or must not be used.
    pub has_no_backend: bool,
}

#[derive(Debug, Clone, Default)]
pub struct Filters {
    pub request_headers: Vec<HeaderChange>,
    pub response_headers: Vec<HeaderChange>,
    pub redirect: Option<Box<Redirect>>,
    /// The new start of the path, or the new path.
    pub rewrite: Option<PathChange>,
    pub cors: Option<Box<Cors>>,
}

#[derive(Debug, Clone)]
pub enum HeaderChange {
    Set(HeaderName, HeaderValue),
    Add(HeaderName, HeaderValue),
    Remove(HeaderName),
}

impl HeaderChange {
    pub fn apply(changes: &[HeaderChange], headers: &mut HeaderMap) {
        for change in changes {
            match change {
                HeaderChange::Set(name, value) => drop(headers.insert(name, value.clone())),
                HeaderChange::Add(name, value) => _ = headers.append(name, value.clone()),
                HeaderChange::Remove(name) => drop(headers.remove(name)),
            }
        }
    }
}

/// `None` keeps that part of the request's URL.
#[derive(Debug, Clone)]
pub struct Redirect {
    pub status: StatusCode,
    pub is_https: Option<bool>,
    pub host: Option<String>,
    pub port: Option<u16>,
    pub path: Option<PathChange>,
}

#[derive(Debug, Clone)]
pub enum PathChange {
    Whole(String),
    /// Replaces the matched prefix.
    Prefix(String),
}

impl PathChange {
    /// `rest` is what follows the matched prefix: nothing, or a slash and more.
    pub fn apply(&self, rest: &str) -> String {
        let path = match self {
            PathChange::Prefix(start) if !rest.is_empty() => {
                [start.trim_end_matches('/'), rest].concat()
            }
            PathChange::Whole(path) | PathChange::Prefix(path) => path.clone(),
        };
        if path.starts_with('/') {
            path
        } else {
            format!("/{path}")
        }
    }
}

#[derive(Debug, Clone)]
pub struct Cors {
    /// In lower case, and without a standard port. A `*` stands for any labels, or alone for all origins.
    pub origins: Vec<String>,
    /// The other `Access-Control-*` headers. A `*` for methods or headers allows those that a preflight asks for.
    pub headers: HeaderMap,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_replaced_by_whole_segments() {
        for (start, rest, expected) in [
            ("/xyz", "/bar", "/xyz/bar"),
            ("/xyz/", "/bar", "/xyz/bar"),
            ("/xyz", "", "/xyz"),
            ("/xyz", "/", "/xyz/"),
            ("", "/bar", "/bar"),
            ("", "", "/"),
            ("/", "/", "/"),
        ] {
            assert_eq!(PathChange::Prefix(start.into()).apply(rest), expected);
        }
    }
}
