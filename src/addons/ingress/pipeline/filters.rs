//! Applies the weights and filters of a Gateway's rule. Pure, but for chance.

use crate::error_response::error_response;
use crate::headers;
use crate::redirect::redirect;
use crate::routes::{Entry, Refusal};
use crate::variables::{Variables, authority};
use axum::body::Body;
use coracle_ingress_rules::gateway::rule::{
    Cors, GatewayPort, HeaderChange, PathChange, Redirect, Rule,
};
use coracle_ingress_rules::path::may_traverse;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};

/// One of the rule's backends.
pub fn choose_by_weight(first: &Entry) -> &Entry {
    if first.alternatives.is_empty() {
        return first;
    }

    let weight = |entry: &Entry| {
        entry
            .route
            .rule
            .as_ref()
            .map_or(1, |rule| u64::from(rule.action.weight))
    };
    let mut rest = rand::random_range(0..first.with_alternatives().map(weight).sum::<u64>());
    let is_drawn = |entry: &&Entry| {
        rest.checked_sub(weight(entry))
            .map(|less| rest = less)
            .is_none()
    };
    first.with_alternatives().find(is_drawn).unwrap_or(first)
}

/// A preflight's answer, a redirect, or the error for a rule without a backend.
pub fn own_response(
    rule: &Rule,
    entry: &Entry,
    variables: &Variables,
    request: &HeaderMap,
) -> Option<Response<Body>> {
    let filters = &rule.action.filters;
    if filters.cors.is_some()
        && variables.method == Method::OPTIONS
        && request.contains_key(ORIGIN)
        && request.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
    {
        let mut response = Response::default();
        *response.status_mut() = StatusCode::NO_CONTENT;
        return Some(response);
    }
    if let Some(target) = &filters.redirect {
        return Some(redirect(
            target.status,
            location(target, &rule.port, entry, variables),
        ));
    }

    rule.action.has_no_backend.then(|| {
        // Gateway API asks for gRPC's UNAVAILABLE, and for HTTP's 500.
        let status = if headers::is_grpc(request) {
            StatusCode::SERVICE_UNAVAILABLE
        } else {
            StatusCode::INTERNAL_SERVER_ERROR
        };
        error_response(
            status,
            "its route has no backend that it may use; `coracle status` says why",
        )
    })
}

fn location(target: &Redirect, port: &GatewayPort, entry: &Entry, variables: &Variables) -> String {
    let was_https = variables.scheme == "https";
    let is_https = target.is_https.unwrap_or(was_https);
    // A client of a proxy that ends TLS does not use the listener's port.
    let keeps_port = target.is_https.is_none() && was_https == port.is_tls;
    let number = target.port.or(keeps_port.then_some(port.number));
    let number = number.filter(|number| *number != GatewayPort::standard_number(is_https));

    format!(
        "{}://{}{}",
        if is_https { "https" } else { "http" },
        authority(target.host.as_deref().unwrap_or(variables.host), number),
        path_and_query(target.path.as_ref(), entry, variables)
    )
}

fn path_and_query(change: Option<&PathChange>, entry: &Entry, variables: &Variables) -> String {
    let rest = variables
        .path
        .strip_prefix(entry.own_path())
        .unwrap_or_default();
    let mut target = change.map_or_else(|| variables.path.to_owned(), |change| change.apply(rest));
    if let Some(query) = variables.query {
        target.extend([if target.contains('?') { "&" } else { "?" }, query]);
    }
    target
}

/// Changes the headers. Returns the new path and query, if the rule rewrites them.
pub fn change_request(
    rule: &Rule,
    entry: &Entry,
    variables: &Variables,
    request: &mut HeaderMap,
) -> Result<Option<String>, Refusal> {
    let filters = &rule.action.filters;
    HeaderChange::apply(&filters.request_headers, request);

    match &filters.rewrite {
        // The application could leave the new prefix.
        Some(_) if may_traverse(variables.path) => Err(Refusal::Ambiguous),
        Some(change) => Ok(Some(path_and_query(Some(change), entry, variables))),
        None => Ok(None),
    }
}

/// The `Access-Control-*` headers of the response. `None`: the request's origin is not allowed.
pub fn cors_headers(cors: &Cors, request: &HeaderMap) -> Option<Box<HeaderMap>> {
    let value = request.get(ORIGIN)?;
    let origin = value.to_str().ok()?.to_ascii_lowercase();
    cors.origins
        .iter()
        .find(|allowed| allows(allowed, &origin))?;

    let mut headers = Box::new(cors.headers.clone());
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, value.clone());
    // With credentials, browsers take a `*` for a name.
    for (allowed, requested) in [
        (ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_REQUEST_METHOD),
        (ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_REQUEST_HEADERS),
    ] {
        if headers::has_token(&headers, &allowed, "*") {
            headers.remove(&allowed);
            headers.extend(request.get(requested).map(|value| (allowed, value.clone())));
        }
    }
    Some(headers)
}

fn allows(allowed: &str, origin: &str) -> bool {
    let Some((start, end)) = allowed.split_once('*') else {
        return allowed == origin;
    };
    let labels = origin
        .strip_prefix(start)
        .and_then(|rest| rest.strip_suffix(end));
    let is_of_name = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    allowed == "*"
        || labels.is_some_and(|labels| !labels.is_empty() && labels.bytes().all(is_of_name))
}

pub fn change_response(
    rule: &Rule,
    cors_headers: Option<Box<HeaderMap>>,
    response: &mut HeaderMap,
) {
    let filters = &rule.action.filters;
    if filters.cors.is_some() {
        // The rule decides about origins, and not the application.
        response.remove(ACCESS_CONTROL_ALLOW_ORIGIN);
        response.append(VARY, HeaderValue::from_static("Origin"));
        response.extend(cors_headers.map_or_default(|headers| *headers));
    }
    HeaderChange::apply(&filters.response_headers, response);
}
