//! The steps of a request: normalize, answer ACME challenges, match, redirect, check limits and guards, rewrite, forward.

mod canary;
mod cors;
mod filters;
mod internal_redirect;
mod limits;
mod solver;

use crate::access_log::RequestFields;
use crate::challenges::Challenges;
use crate::client::{Client, Origin};
use crate::error_response::error_response;
use crate::failures::{Failures, Visit};
use crate::forward::Forwarder;
use crate::guards::{Admission, Guard, admit_challenge, remove_headers};
use crate::redirect::{Ports, redirect, to_https};
use crate::rewrite;
use crate::routes::{Entry, Match, Refusal, Routes};
use crate::shares::{self, Shares};
use crate::variables::Variables;
use axum::body::Body;
use coracle_connections::body::holding;
use coracle_ingress_rules::gateway::rule::RequestHead;
use coracle_ingress_rules::path::{may_traverse, normalize};
use coracle_ingress_rules::template::Variable;
use coracle_ingress_rules::tls_secret::CHALLENGE_PATH;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use std::borrow::Cow;
use std::sync::Arc;
use tokio::sync::watch;

/// The default of ingress-nginx.
const HSTS: &str = "max-age=31536000; includeSubDomains";

/// Some frameworks route by these in place of the path, which the guards have judged.
static PATH_OVERRIDES: [HeaderName; 3] = [
    HeaderName::from_static("x-original-url"),
    HeaderName::from_static("x-original-uri"),
    HeaderName::from_static("x-rewrite-url"),
];

pub struct Pipeline {
    routes: watch::Receiver<Arc<Routes>>,
    forwarder: Arc<Forwarder>,
    challenges: Option<Challenges>,
    ports: Ports,
    limiter: limits::Limiter,
    pub shares: Shares,
    pub guard: Guard,
    pub failures: Failures,
}

impl Pipeline {
    pub fn new(
        routes: watch::Receiver<Arc<Routes>>,
        forwarder: Arc<Forwarder>,
        shares: Shares,
        challenges: Option<Challenges>,
        ports: Ports,
    ) -> Pipeline {
        Pipeline {
            limiter: limits::Limiter::new(),
            guard: Guard::new(routes.clone(), forwarder.clone()),
            failures: Failures::new(routes.clone(), forwarder.clone()),
            routes,
            forwarder,
            shares,
            challenges,
            ports,
        }
    }

    pub async fn handle(
        &self,
        mut request: Request<Body>,
        client: &Client,
        origin: &Origin,
    ) -> Response<Body> {
        let uri = request.uri().clone();
        let method = request.method().clone();
        let host = host_name(client.host.host());
        let path = normalize(uri.path());
        if let Some(challenges) = &self.challenges
            && let Some(answer) = challenges.answer(&path).await
        {
            return text_response(answer);
        }

        let routes = self.routes.borrow().clone();
        let site = routes.site_at(&host, &origin.port);
        let variables_for = |route| Variables {
            route,
            address: client.address,
            method: &method,
            scheme: client.scheme(),
            host: &host,
            port: client.host.port_u16(),
            path: &path,
            query: uri.query(),
        };
        if path == "/"
            && let Some(route) = site.app_root()
            && let Some(location) = &route.policy.app_root
        {
            return redirect(StatusCode::FOUND, variables_for(route).expand(location));
        }

        let head = RequestHead {
            method: &method,
            headers: request.headers(),
            query: uri.query(),
        };
        let found = site.find_for(&path, Some(head));
        let is_for_ingress = found
            .as_ref()
            .is_ok_and(|found| found.entry.route.rule.is_none());
        if !is_for_ingress && routes.is_misdirected(&host, &origin.server_name, &origin.port) {
            let why = "this connection was opened for another host";
            return error_response(StatusCode::MISDIRECTED_REQUEST, why);
        }
        let mut found = match found {
            Ok(found) => found,
            Err(refusal) => return refuse(refusal, &host, &path),
        };
        let is_challenge = solver::is_challenge(&request, &found);
        found.entry = filters::choose_by_weight(found.entry);

        let variables = variables_for(&found.entry.route);
        let destination = if is_challenge {
            found.entry
        } else {
            canary::choose(found.entry, request.headers())
        };
        client.count_for(&destination.counters);
        if variables.route.policy.logs_requests {
            client
                .logged
                .get_or_init(|| Box::new(RequestFields::new(&request, client, &destination.route)));
        }

        let cors = variables.route.policy.cors.as_ref();
        let allowed_origin = cors.and_then(|cors| cors::allowed_origin(cors, request.headers()));
        let rule = variables.route.rule.as_deref();
        let rule_cors = rule.and_then(|rule| rule.action.filters.cors.as_deref());
        let cors_headers =
            rule_cors.and_then(|cors| filters::cors_headers(cors, request.headers()));
        let mut response = 'answer: {
            let of_rule = rule.and_then(|rule| {
                filters::own_response(rule, found.entry, &variables, request.headers())
            });
            if let Some(response) = of_rule
                .or_else(|| self.own_response(&found, &variables, client, allowed_origin.is_some()))
            {
                break 'answer response;
            }

            // Another spelling of a guarded path must not avoid the limit on guessing its password.
            let limited = found
                .guards()
                .find(|guard| guard.route.policy.limits.is_some())
                .unwrap_or(found.entry);
            let permit = match self.limiter.admit(&limited.route, client.address) {
                Ok(permit) => permit,
                Err(error) => break 'answer error_response(StatusCode::SERVICE_UNAVAILABLE, error),
            };

            // Before the guards, because a sign-in service can hang too.
            let service = &destination.service_name;
            let Some(share) = self.shares.admit_request(service, &client.connection).await else {
                break 'answer shares::refusal();
            };
            client.share.get_or_init(|| share);

            let mut admission = Admission::default();
            if is_challenge {
                if let Err(denial) = admit_challenge(&variables, request.headers_mut()) {
                    break 'answer denial.response();
                }
            } else if found.guard.is_some() {
                // Boxed, so that the future of an open route's request stays small.
                match Box::pin(self.guard.check_all(
                    &routes,
                    &found,
                    &variables,
                    request.headers_mut(),
                ))
                .await
                {
                    Ok(admitted) => admission = admitted,
                    Err(denial) => break 'answer denial.response(),
                }
            }
            if let Err(refusal) = prepare(&mut request, &found, &variables, is_challenge) {
                break 'answer refuse(refusal, &host, &path);
            }

            let visit = Visit {
                failures: &self.failures,
                entry: destination,
                client,
                path: &path,
                is_grpc: crate::headers::is_grpc(request.headers()),
                status: None,
            };
            let backend = &destination.route.backend;
            let mut response = self
                .forwarder
                .forward(&mut request, client, backend, found.entry.upstream())
                .await;
            if !is_challenge && internal_redirect::is_requested(&found, &response) {
                let original = internal_redirect::Original {
                    site: &site,
                    found: &found,
                    variables: &variables,
                    client,
                };
                response = Box::pin(original.follow(&self.forwarder, &mut request, response)).await;
            }
            visit.finish(response.status());
            admission.add_cookies(&mut response);
            match permit {
                Some(permit) => response.map(|body| holding(body, permit)),
                None => response,
            }
        };

        if found.entry.sends_hsts && client.is_secure {
            response
                .headers_mut()
                .entry(header::STRICT_TRANSPORT_SECURITY)
                .or_insert(HeaderValue::from_static(HSTS));
        }
        if let Some(cors) = cors {
            cors::add_headers(cors, allowed_origin, response.headers_mut());
        }
        if let Some(rule) = rule {
            filters::change_response(rule, cors_headers, response.headers_mut());
        }
        response
    }

    /// Redirects and CORS preflights. They reveal nothing of the backend, and come before the guards as in ingress-nginx.
    fn own_response(
        &self,
        found: &Match,
        variables: &Variables,
        client: &Client,
        allows_origin: bool,
    ) -> Option<Response<Body>> {
        if allows_origin && variables.method == Method::OPTIONS {
            let mut response = Response::default();
            *response.status_mut() = StatusCode::NO_CONTENT;
            return Some(response);
        }
        if let Some(target) = &variables.route.policy.redirect {
            return Some(redirect(target.status, variables.expand(&target.location)));
        }

        let needs_https =
            found.entry.redirects_to_https || found.guards().any(|guard| guard.redirects_to_https);
        // The route of an ACME solver must work before the host has a certificate.
        let is_solver = || {
            variables
                .route
                .path
                .starts_with(CHALLENGE_PATH.trim_end_matches('/'))
        };
        let rule = variables.route.rule.as_ref();
        let has_own_address = rule.is_some_and(|rule| rule.port.service.is_some());
        let ports = if has_own_address {
            Ports::default()
        } else {
            self.ports
        };
        (needs_https && !client.is_secure && !is_solver()).then(|| to_https(variables, ports))
    }
}

/// The name in lower case, without a final dot.
pub fn host_name(host: &str) -> Cow<'_, str> {
    let host = host.trim_end_matches('.');
    if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Cow::Owned(host.to_ascii_lowercase());
    }
    Cow::Borrowed(host)
}

/// Sets the path and the headers for the backend.
pub fn prepare(
    request: &mut Request<Body>,
    found: &Match,
    variables: &Variables,
    is_challenge: bool,
) -> Result<(), Refusal> {
    if found.host_has_guards {
        remove_headers(request.headers_mut(), &PATH_OVERRIDES);
    }
    let rewritten = change_request(found.entry, variables, request.headers_mut());

    let sent = request.uri().path();
    // The rewrite is meant for the application, in whose Ingress a solver may have its route.
    let target = match rewritten.transpose().filter(|_| !is_challenge) {
        Some(target) => target?,
        _ if sent != variables.path && (found.host_has_guards || may_traverse(sent)) => {
            variables.get(Variable::PathAndQuery)
        }
        // Signed URLs and object keys depend on their spelling, which can do no harm here.
        _ => return Ok(()),
    };
    *request.uri_mut() = target.try_into().map_err(|_| Refusal::Ambiguous)?;
    Ok(())
}

/// Sets the route's headers. Returns the new path and query, if it rewrites them.
pub fn change_request(
    entry: &Entry,
    variables: &Variables,
    headers: &mut HeaderMap,
) -> Result<Option<String>, Refusal> {
    let route = &entry.route;
    if let Some(rule) = &route.rule {
        return filters::change_request(rule, entry, variables, headers);
    }

    variables.set_headers(&route.policy.headers, headers);
    let rewritten =
        rewrite::of(route).map(|rule| rewrite::apply(rule, variables).ok_or(Refusal::Ambiguous));
    rewritten.transpose()
}

fn text_response(text: String) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

fn refuse(refusal: Refusal, host: &str, path: &str) -> Response<Body> {
    match refusal {
        Refusal::NoRule => error_response(
            StatusCode::NOT_FOUND,
            format_args!("no Ingress or route has a rule for {host}{path}"),
        ),
        Refusal::Closed => error_response(
            StatusCode::FORBIDDEN,
            "its Ingress or route asks for a protection that this server does not give, or has an invalid setting; `coracle status` names it",
        ),
        Refusal::Ambiguous => error_response(
            StatusCode::BAD_REQUEST,
            "the path is ambiguous: the application could read it as a path outside of its route",
        ),
    }
}
