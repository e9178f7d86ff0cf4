//! Sign-in with the ID tokens of OpenID Connect providers.
//! <https://kubernetes.io/docs/reference/access-authn-authz/authentication/#openid-connect-tokens>
//!
//! A provider's keys are fetched when a token needs them, so that nothing is sent while nobody signs in, and a server
//! starts without its provider. Keys that were fetched stay in use while the provider is away.

mod config;
mod signature;

pub use config::AuthenticationConfig;

use crate::outbound::{Endpoint, Location, Outbound};
use crate::tokens::FLOOR_SECONDS;
use crate::{Api, User};
use axum::body::Body;
use config::Provider;
use coracle_containment::host_problems::{self, HostProblem};
use coracle_object::json_fields::{Fields, list, text};
use http::{Request, Uri};
use serde_json::Value;
use signature::Token;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const UNREACHABLE: &str = "SignInProviderUnreachable";
/// So that a key which the provider has withdrawn stops working.
const KEYS_AGE_MAX: Duration = Duration::from_hours(1);
/// Anybody can send tokens with unknown keys.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(2);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const DOCUMENT_BYTES_MAX: usize = 256 * 1024;

#[derive(Debug, Default)]
struct Keys {
    all: parking_lot::Mutex<(Vec<Value>, Option<Instant>)>,
    /// Held during a fetch; has the end of the last one.
    fetching: tokio::sync::Mutex<Option<Instant>>,
}

impl Api {
    pub fn set_authentication_config(&self, config: std::sync::Arc<AuthenticationConfig>) {
        let _ = self.inner.oidc.set(config);
    }

    fn providers(&self) -> impl Iterator<Item = &Provider> {
        self.inner
            .oidc
            .get()
            .into_iter()
            .flat_map(|config| &config.providers)
    }

    /// Fetches the keys for the bearer token of a request, unless they are known.
    pub(crate) async fn load_oidc_keys_for(&self, headers: &http::HeaderMap) {
        let header = self
            .inner
            .oidc
            .get()
            .and(headers.get(http::header::AUTHORIZATION));
        let token = header
            .and_then(|header| Token::parse(header.to_str().ok()?.split_whitespace().nth(1)?))
            .map(Token::into_key_reference);
        if let Some(token) = token {
            Box::pin(self.load_oidc_keys(Some(&token))).await;
        }
    }

    /// `None`: those of all providers, if they are old.
    pub(crate) async fn load_oidc_keys(&self, token: Option<&Token>) {
        for provider in self.providers().filter(|provider| {
            token.is_none_or(|token| text(&token.claims, "/iss") == provider.issuer)
        }) {
            let is_known = || {
                let (keys, fetched) = &*provider.keys.all.lock();
                fetched.is_some_and(|at| at.elapsed() < KEYS_AGE_MAX)
                    && token.is_none_or(|token| keys.iter().any(|key| token.names(key)))
            };
            if is_known() {
                continue;
            }
            let mut tried = provider.keys.fetching.lock().await;
            if is_known() || tried.is_some_and(|at| at.elapsed() < FETCH_INTERVAL_MIN) {
                continue;
            }
            let fetched = timeout(FETCH_TIMEOUT, fetch_keys(&self.inner.outbound, provider)).await;
            *tried = Some(Instant::now());
            match fetched.unwrap_or_else(|_| Err("it does not answer".to_owned())) {
                Ok(keys) => {
                    *provider.keys.all.lock() = (keys, *tried);
                    host_problems::clear(UNREACHABLE);
                }
                Err(why) => host_problems::set(UNREACHABLE, HostProblem {
                    predicate: format!("cannot get the keys of {}: {why}", provider.issuer),
                    remedy: "check the provider and its certificate authority, and sign in again; admin.kubeconfig still works".to_owned(),
                    is_urgent: false,
                }),
            }
        }
    }

    /// The user of a token and its expiry. `None`: no provider has issued it.
    pub(crate) fn verify_oidc(&self, token: &str, now: i64) -> Option<Result<(User, i64), String>> {
        let token = self.inner.oidc.get().and_then(|_| Token::parse(token))?;
        let provider = self
            .providers()
            .find(|provider| text(&token.claims, "/iss") == provider.issuer)?;
        Some(verify(provider, &token, now))
    }
}

fn verify(provider: &Provider, token: &Token, now: i64) -> Result<(User, i64), String> {
    /// How far the provider's clock may be ahead.
    const SKEW_SECONDS: i64 = 300;
    let is_allowed = provider.algorithms.is_empty()
        || provider
            .algorithms
            .iter()
            .any(|name| name == token.algorithm());
    if !is_allowed
        || !provider
            .keys
            .all
            .lock()
            .0
            .iter()
            .any(|key| token.is_signed_by(key))
    {
        return Err("no key of the provider has signed it with an allowed algorithm".to_owned());
    }
    let seconds = |claim: &str| {
        token
            .claims
            .field(claim)
            .as_f64()
            .map(|seconds| seconds as i64)
    };
    // A clock before the floor is wrong, and cannot tell which tokens have expired.
    let expiry = seconds("exp").filter(|expiry| now >= FLOOR_SECONDS && *expiry >= now);
    let expiry = expiry.ok_or("it has expired, or this server's clock is not set")?;
    if seconds("nbf").is_some_and(|start| start > now + SKEW_SECONDS) {
        return Err("it is not valid yet".to_owned());
    }
    Ok((provider.user(&token.claims)?, expiry))
}

async fn fetch_keys(outbound: &Outbound, provider: &Provider) -> Result<Vec<Value>, String> {
    let discovery = fetch(outbound, provider, &provider.discovery_url).await?;
    if text(&discovery, "/issuer") != provider.issuer {
        return Err(format!("it calls itself {:?}", text(&discovery, "/issuer")));
    }
    Ok(list(
        &fetch(outbound, provider, text(&discovery, "/jwks_uri")).await?,
        "/keys",
    )
    .to_vec())
}

async fn fetch(outbound: &Outbound, provider: &Provider, url: &str) -> Result<Value, String> {
    let failed = |error: &dyn std::fmt::Display| format!("{url}: {error}");
    let url = url
        .parse::<Uri>()
        .ok()
        .filter(|url| url.scheme_str() == Some("https"))
        .ok_or_else(|| failed(&"not an https URL"))?;
    let request = Request::get(url.path_and_query().map_or("/", |path| path.as_str()))
        .body(Body::empty())
        .map_err(|error| failed(&error))?;
    let endpoint = Endpoint {
        location: Location::Url(url),
        ca_bundle: provider.certificate_authority.clone().into_bytes(),
        insecure: false,
    };
    let response = outbound
        .forward(&endpoint, request)
        .await
        .map_err(|error| failed(&error))?;
    if !response.status().is_success() {
        return Err(failed(&response.status()));
    }
    let body = axum::body::to_bytes(response.into_body(), DOCUMENT_BYTES_MAX)
        .await
        .map_err(|error| failed(&error))?;
    serde_json::from_slice(&body).map_err(|error| failed(&error))
}
