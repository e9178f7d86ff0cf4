//! Translates the matches of a rule, and ranks them.

use super::Kind;
use super::objects::{MatchSpec, MethodMatch, ValueMatch};
use super::routes::{Unsupported, refuse_unknown};
use super::rule::{Conditions, TextMatch};
use crate::pattern::{Pattern, compile, literal_start};
use crate::route::PathMatch;
use http::HeaderName;
use regex::bytes::Regex;
use std::sync::Arc;

const REGULAR_EXPRESSION: &str = "RegularExpression";

/// The greater one takes a request. Gateway API leaves the place of patterns open, and this is Envoy Gateway's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Precedence {
    path: PathKind,
    path_length: usize,
    has_method: bool,
    headers: usize,
    parameters: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PathKind {
    Prefix,
    Pattern,
    Exact,
}

pub struct Matcher {
    pub path: Box<str>,
    pub matching: PathMatch,
    pub conditions: Arc<Conditions>,
    pub precedence: Precedence,
    /// A part that cannot be checked is left out, so the matcher takes more requests than it should.
    pub fault: Option<Unsupported>,
}

impl Matcher {
    /// With `is_restricted`, a pattern also covers the paths that differ in case, as guards need.
    pub fn new(kind: Kind, spec: &MatchSpec, is_restricted: bool) -> Matcher {
        let mut fault = refuse_unknown(&spec.unknown).err();
        let mut conditions = conditions(spec, &mut fault);
        let (path_kind, mut path) = path_of(spec, &mut fault);

        // A gRPC method of any service comes after all services.
        let is_bare_method = kind == Kind::GrpcRoute
            && matches!(spec.method, Some(MethodMatch::Grpc { service: None, .. }));
        let precedence = Precedence {
            path: if is_bare_method {
                PathKind::Prefix
            } else {
                path_kind
            },
            path_length: if is_bare_method { 1 } else { path.len() },
            has_method: conditions.method.is_some(),
            headers: spec.headers.len(),
            parameters: spec.query_params.len(),
        };

        let matching = match path_kind {
            PathKind::Exact => PathMatch::Exact,
            PathKind::Prefix => PathMatch::Prefix,
            PathKind::Pattern => {
                pattern(&path, is_restricted, &mut conditions).unwrap_or_else(|error| {
                    fault = Some(error);
                    path.truncate(literal_start(&path).map_or(0, str::len));
                    PathMatch::Start(path.as_str().into())
                })
            }
        };
        Matcher {
            path: path.into(),
            matching,
            conditions: Arc::new(conditions),
            precedence,
            fault,
        }
    }
}

fn path_of(spec: &MatchSpec, fault: &mut Option<Unsupported>) -> (PathKind, String) {
    if let Some(MethodMatch::Grpc {
        kind,
        service,
        method,
    }) = &spec.method
    {
        return grpc_path(kind.as_deref(), service.as_deref(), method.as_deref());
    }
    let Some(ValueMatch { kind, value, .. }) = &spec.path else {
        return (PathKind::Prefix, String::new());
    };

    match kind.as_deref() {
        Some("Exact") => (PathKind::Exact, value.clone()),
        Some(REGULAR_EXPRESSION) => (PathKind::Pattern, value.clone()),
        other => {
            if let Some(unknown) = other.filter(|kind| *kind != "PathPrefix") {
                *fault = Some(Unsupported::Value(unknown.to_owned()));
            }
            (PathKind::Prefix, value.trim_end_matches('/').to_owned())
        }
    }
}

fn grpc_path(
    kind: Option<&str>,
    service: Option<&str>,
    method: Option<&str>,
) -> (PathKind, String) {
    const ANY: &str = "[^/]+";
    let pattern =
        |service: &str, method: &str| (PathKind::Pattern, format!("/(?:{service})/(?:{method})"));
    match (service, method) {
        _ if kind == Some(REGULAR_EXPRESSION) => {
            pattern(service.unwrap_or(ANY), method.unwrap_or(ANY))
        }
        (Some(service), Some(method)) => (PathKind::Exact, format!("/{service}/{method}")),
        (Some(service), None) => (PathKind::Prefix, format!("/{service}")),
        (None, Some(method)) => pattern(ANY, &regex::escape(method)),
        (None, None) => (PathKind::Prefix, String::new()),
    }
}

fn pattern(
    path: &str,
    is_restricted: bool,
    conditions: &mut Conditions,
) -> Result<PathMatch, Unsupported> {
    let mut regex = whole_text(path)?;
    if is_restricted {
        let folded = whole_text(&format!("(?is){path}"))?;
        conditions.cased_path = Some(std::mem::replace(&mut regex, folded));
    }
    Ok(PathMatch::Pattern(Pattern::Regex(regex)))
}

fn whole_text(pattern: &str) -> Result<Regex, Unsupported> {
    compile(&format!("^(?:{pattern})$"))
        .map_err(|error| Unsupported::Pattern(pattern.to_owned(), error))
}

fn conditions(spec: &MatchSpec, fault: &mut Option<Unsupported>) -> Conditions {
    let mut conditions = Conditions::default();
    if let Some(MethodMatch::Http(method)) = &spec.method {
        conditions.method = method.parse().ok();
        if conditions.method.is_none() {
            *fault = Some(Unsupported::Value(method.clone()));
        }
    }

    // Of several entries with one name, the first counts.
    for header in &spec.headers {
        let name = HeaderName::try_from(&header.name);
        let name = name.map_err(|_| Unsupported::Header(header.name.clone()));
        match name.and_then(|name| Ok((name, text_match(header)?))) {
            Ok((name, _)) if conditions.headers.iter().any(|(own, _)| *own == name) => {}
            Ok(condition) => conditions.headers.push(condition),
            Err(error) => *fault = Some(error),
        }
    }
    for parameter in &spec.query_params {
        match text_match(parameter) {
            Ok(_)
                if conditions
                    .query
                    .iter()
                    .any(|(own, _)| *own == parameter.name) => {}
            Ok(wanted) => conditions.query.push((parameter.name.clone(), wanted)),
            Err(error) => *fault = Some(error),
        }
    }
    conditions
}

fn text_match(spec: &ValueMatch) -> Result<TextMatch, Unsupported> {
    match spec.kind.as_deref() {
        None | Some("Exact") => Ok(TextMatch::Exact(spec.value.clone())),
        Some(REGULAR_EXPRESSION) => whole_text(&spec.value).map(TextMatch::Regex),
        Some(other) => Err(Unsupported::Value(other.to_owned())),
    }
}
