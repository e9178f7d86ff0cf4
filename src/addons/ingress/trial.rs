//! Tries a route as a browser would: requests its own path from the backend, and follows redirects with their cookies.
//!
//! A trial never repeats a client's request, has no credentials, reads no body and reaches no other backend.

use crate::error_response::ForwardError;
use crate::forward::Forwarder;
use crate::headers;
use crate::pipeline::{host_name, prepare};
use crate::routes::{Match, Routes};
use crate::variables::{Variables, authority};
use axum::body::Body;
use coracle_client::outside::Url;
use coracle_ingress_rules::route::Listener;
use coracle_ingress_rules::upstream::Backend;
use http::{HeaderMap, Method, Request, StatusCode, header};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

/// For routes that set no shorter limit.
const TIMEOUT: Duration = Duration::from_mins(2);
const REDIRECTS_MAX: usize = 10;
const USER_AGENT: &str = "coracle-ingress-trial";
/// gRPC servers refuse a GET, but answer any call with the HTTP status 200.
const GRPC_PATH: &str = "/grpc.health.v1.Health/Check";

#[derive(Debug, thiserror::Error)]
pub enum TrialError {
    #[error(transparent)]
    Forward(#[from] ForwardError),
    #[error("it answers {0}")]
    ServerError(StatusCode),
    #[error(
        "it answers 400 Bad Request, so it may expect HTTPS, another host name, or a proxy that it trusts"
    )]
    BadRequest,
    #[error("it redirects in a loop, so it may not trust X-Forwarded-Proto")]
    RedirectLoop,
    #[error("it does not answer within {} s", TIMEOUT.as_secs())]
    Timeout,
}

/// 501 and 505 blame the request.
pub fn is_failure(status: StatusCode) -> bool {
    status.is_server_error() && !matches!(status.as_u16(), 501 | 505)
}

pub fn is_redirect(status: StatusCode) -> bool {
    matches!(status.as_u16(), 301..=303 | 307 | 308)
}

/// The values by their names.
type Cookies = BTreeMap<String, String>;

pub struct Trial<'a> {
    pub routes: &'a Routes,
    pub forwarder: &'a Forwarder,
    pub found: Match<'a>,
    /// That of the route, or of its canary.
    pub backend: &'a Backend,
    pub url: Url,
    pub is_grpc: bool,
}

impl Trial<'_> {
    /// Returns the last status.
    pub async fn run(self) -> Result<StatusCode, TrialError> {
        let answer = tokio::time::timeout(TIMEOUT, Box::pin(self.follow_redirects())).await;
        match answer.map_err(|_| TrialError::Timeout)?? {
            StatusCode::BAD_REQUEST => Err(TrialError::BadRequest),
            status if is_failure(status) => Err(TrialError::ServerError(status)),
            status => Ok(status),
        }
    }

    async fn follow_redirects(mut self) -> Result<StatusCode, TrialError> {
        let mut cookies = Cookies::new();
        for _ in 0..REDIRECTS_MAX {
            let request = self.request(&cookies).ok_or(ForwardError::InvalidTarget)?;
            let options = self.found.entry.upstream();
            let response = self
                .forwarder
                .fetch_from(request, self.backend, options)
                .await?;

            if !is_redirect(response.status()) || self.follow(response.headers()).is_none() {
                return Ok(response.status());
            }
            let lines = response.headers().get_all(header::SET_COOKIE).iter();
            cookies.extend(lines.filter_map(|line| {
                let (name, value) = line.to_str().ok()?.split(';').next()?.split_once('=')?;
                Some((name.to_owned(), value.to_owned()))
            }));
        }
        Err(TrialError::RedirectLoop)
    }

    /// Moves on to the `Location`, unless that leaves the host or the backend, or lies behind other guards.
    fn follow(&mut self, headers: &HeaderMap) -> Option<()> {
        let location = headers.get(header::LOCATION)?.to_str().ok()?;
        let mut url = self.url.join(location).ok()?;
        let listener = match url.scheme() {
            "http" => Listener::Http,
            "https" => Listener::Https,
            _ => return None,
        };

        let route = &self.found.entry.route;
        let host = host_name(url.host_str()?);
        let site = match &route.rule {
            None => self.routes.site(&host, listener),
            Some(rule) if url.scheme() == self.url.scheme() => {
                self.routes.site_at(&host, &rule.port)
            }
            Some(_) => return None,
        };
        let next = site.find(url.path()).ok()?;
        let stays = url.authority() == self.url.authority()
            && next.entry.route.backend == route.backend
            && next.entry.route.forwards()
            && next
                .guards()
                .all(|guard| guard.route.policy.guards == route.policy.guards);
        if !stays {
            return None;
        }

        if next.entry.redirects_to_https {
            url.set_scheme("https").ok()?;
        }
        self.url = url;
        self.found = next;
        Some(())
    }

    fn request(&self, cookies: &Cookies) -> Option<Request<Body>> {
        let url = &self.url;
        let variables = Variables {
            route: &self.found.entry.route,
            // An application that bans addresses must not blame a client for the trial.
            address: Ipv4Addr::UNSPECIFIED.into(),
            method: &Method::GET,
            scheme: url.scheme(),
            host: url.host_str()?,
            port: url.port(),
            path: url.path(),
            query: url.query(),
        };
        let host = authority(variables.host, variables.port);

        let mut builder = Request::get(url.as_str())
            .header(header::HOST, &host)
            .header(header::USER_AGENT, USER_AGENT)
            .header(header::ACCEPT, "*/*")
            .header(headers::X_FORWARDED_FOR, variables.address.to_string())
            .header(headers::X_REAL_IP, variables.address.to_string())
            .header(headers::X_FORWARDED_HOST, &host)
            .header(headers::X_FORWARDED_PORT, url.port_or_known_default()?)
            .header(headers::X_FORWARDED_PROTO, url.scheme())
            .header("x-forwarded-scheme", url.scheme())
            .header("x-scheme", url.scheme());
        if !cookies.is_empty() {
            let pairs: Vec<_> = cookies
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            builder = builder.header(header::COOKIE, pairs.join("; ").into_bytes());
        }
        if self.is_grpc {
            builder = builder
                .method(Method::POST)
                .header(header::CONTENT_TYPE, "application/grpc")
                .header(header::TE, "trailers");
        }
        let mut request = builder.body(Body::empty()).ok()?;
        prepare(&mut request, &self.found, &variables, false).ok()?;

        let target = if self.is_grpc {
            GRPC_PATH
        } else {
            request.uri().path_and_query()?.as_str()
        };
        *request.uri_mut() = format!("{}://{host}{target}", url.scheme()).parse().ok()?;
        Some(request)
    }
}
