//! Follows `X-Accel-Redirect`, with which an application lets nginx send a file from another path of its host.

use super::{prepare, refuse};
use crate::client::Client;
use crate::error_response::error_response;
use crate::forward::Forwarder;
use crate::routes::{Entry, Match, Site};
use crate::variables::Variables;
use axum::body::Body;
use coracle_ingress_rules::path::normalize;
use coracle_ingress_rules::upstream::Dialect;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

const TARGET: HeaderName = HeaderName::from_static("x-accel-redirect");
const REDIRECTS_MAX: usize = 3;
/// Applications write file names as they are.
const ESCAPED: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'`');
/// The application's response decides these.
static KEPT: [HeaderName; 6] = [
    header::ACCEPT_RANGES,
    header::CACHE_CONTROL,
    header::CONTENT_DISPOSITION,
    header::CONTENT_TYPE,
    header::EXPIRES,
    header::SET_COOKIE,
];

pub fn is_requested(found: &Match, response: &Response<Body>) -> bool {
    found.entry.upstream().dialect == Dialect::Nginx && response.headers().contains_key(TARGET)
}

/// The request that the client has made, and whose guards it has passed.
pub struct Original<'a> {
    pub site: &'a Site<'a>,
    pub found: &'a Match<'a>,
    pub variables: &'a Variables<'a>,
    pub client: &'a Client,
}

impl Original<'_> {
    pub async fn follow(
        self,
        forwarder: &Forwarder,
        request: &mut Request<Body>,
        mut response: Response<Body>,
    ) -> Response<Body> {
        if request.method() != Method::HEAD {
            *request.method_mut() = Method::GET;
        }
        request.headers_mut().remove(header::CONTENT_LENGTH);

        let mut redirects = 0;
        while let Some(target) = response.headers_mut().remove(TARGET) {
            redirects += 1;
            if redirects > REDIRECTS_MAX {
                return failure("it leads in a circle");
            }

            // Dropping the body frees a backend that serves one connection at a time.
            let earlier = response.into_parts().0.headers;
            response = self.fetch(forwarder, request, &target).await;
            if response.status() < StatusCode::BAD_REQUEST {
                keep_headers(&earlier, response.headers_mut());
            }
        }
        response
    }

    async fn fetch(
        &self,
        forwarder: &Forwarder,
        request: &mut Request<Body>,
        target: &HeaderValue,
    ) -> Response<Body> {
        let escaped = percent_encode(target.as_bytes(), ESCAPED).to_string();
        let target = match escaped.parse::<PathAndQuery>() {
            Ok(target) if escaped.starts_with('/') => target,
            _ => return failure("it is not a path"),
        };

        // Errors name the client's own path, because the target may be a secret.
        let refused = |refusal| refuse(refusal, self.variables.host, self.variables.path);
        let path = normalize(target.path());
        let found = match self.site.find(&path) {
            Ok(found) if self.may_use(&found) => found,
            Ok(_) => return failure("its route has other guards, another namespace or a redirect"),
            Err(refusal) => return refused(refusal),
        };

        let route = &found.entry.route;
        let variables = Variables {
            route,
            path: &path,
            query: target.query(),
            ..*self.variables
        };
        *request.uri_mut() = target.clone().into();
        if let Ok(host) = HeaderValue::from_str(self.client.host.as_str()) {
            request.headers_mut().insert(header::HOST, host);
        }
        if let Err(refusal) = prepare(request, &found, &variables, false) {
            return refused(refusal);
        }
        forwarder
            .forward(request, self.client, &route.backend, found.entry.upstream())
            .await
    }

    /// The request has lost its credentials and may carry an identity, so it cannot pass other guards or leave its owner.
    fn may_use(&self, target: &Match) -> bool {
        let route = &target.entry.route;
        let is_passed = |guard: &Entry| {
            let mut passed = self.found.guards();
            passed.any(|own| own.route.policy.guards == guard.route.policy.guards)
        };
        target.guards().all(is_passed)
            && route.namespace == self.found.entry.route.namespace
            && route.rule.is_none()
            && route.policy.redirect.is_none()
            && (self.client.is_secure || !target.entry.redirects_to_https)
    }
}

fn keep_headers(earlier: &HeaderMap, headers: &mut HeaderMap) {
    for name in KEPT.iter().filter(|name| earlier.contains_key(*name)) {
        if name != header::SET_COOKIE {
            headers.remove(name);
        }
        for value in earlier.get_all(name) {
            headers.append(name, value.clone());
        }
    }
}

fn failure(why: &str) -> Response<Body> {
    error_response(
        StatusCode::BAD_GATEWAY,
        format_args!("cannot follow the backend's X-Accel-Redirect: {why}"),
    )
}
