//! Logs in to a registry: requests tokens from its token server and builds the `Authorization` header.

use super::challenge::Challenge;
use super::retry;
use super::session::{read_body, stall_message};
use crate::sources::{Credentials, Endpoint};
use coracle_client::outside::{self, Redirects};
use coracle_oci::ImageError;
use http::header::{CONTENT_TYPE, HeaderValue};
use reqwest::{Client, Url};
use std::time::Duration;

/// Maximum size of the token server's response; tokens have a few KiB.
const RESPONSE_BYTES_MAX: usize = 256 * 1024;

/// A token with its lifetime, if stated.
pub type Token = (String, Option<Duration>);

/// The token server that a challenge names.
pub struct Realm<'a> {
    pub address: &'a str,
    pub service: Option<&'a str>,
    pub scope: Option<&'a str>,
}

#[derive(serde::Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
    expires_in: Option<u64>,
}

/// Requests a token for `credentials` (distribution's token specification, and its OAuth2 form for refresh tokens).
/// Returns `None` if they are rejected. The outer error is permanent; the inner one is a network error that may be
/// retried.
pub async fn request_token(
    client: &Client,
    endpoint: &Endpoint,
    stall: Duration,
    realm: Realm<'_>,
    credentials: Option<&Credentials>,
) -> Result<Result<Option<Token>, String>, ImageError> {
    let broken = |why: String| ImageError::Registry {
        registry: endpoint.host.clone(),
        why,
    };
    let address = realm.address;
    let mut url = Url::parse(address)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
        .ok_or_else(|| {
            broken(format!(
                "its token server has an invalid address: {address:?}"
            ))
        })?;
    // RFC 6750, 5.3: do not send credentials unencrypted if the registry itself uses TLS.
    if credentials.is_some() && endpoint.base.starts_with("https:") && url.scheme() == "http" {
        return Err(broken(format!(
            "its token server {address} does not use encryption, so no credentials were sent"
        )));
    }
    let own_scope = format!("repository:{}:pull", endpoint.repository);
    let scope = realm.scope.unwrap_or(&own_scope);
    let mut fields = vec![("scope", scope), ("client_id", "coracle")];
    fields.extend(realm.service.map(|service| ("service", service)));
    let request = if let Some(Credentials::Identity { token }) = credentials {
        fields.extend([("grant_type", "refresh_token"), ("refresh_token", token)]);
        let body: String = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(&fields)
            .finish();
        client
            .post(url)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(body)
    } else {
        url.query_pairs_mut().extend_pairs(&fields);
        match credentials {
            Some(Credentials::Login { username, password }) => {
                url.query_pairs_mut().append_pair("account", username);
                client.get(url).basic_auth(username, Some(password))
            }
            _ => client.get(url),
        }
    };
    let sending = async {
        match credentials {
            Some(Credentials::Identity { .. }) => {
                outside::follow(request, Redirects::SameOrigin).await
            }
            _ => outside::send(request).await,
        }
    };
    let response = match tokio::time::timeout(stall, sending).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => return Ok(Err(error.to_string())),
        Err(_) => return Ok(Err(stall_message(stall))),
    };
    let status = response.status();
    if !status.is_success() {
        return match status.as_u16() {
            400 | 401 | 403 | 404 => Ok(Ok(None)),
            code if retry::is_transient(code) => {
                Ok(Err(format!("its token server responded with {status}")))
            }
            _ => Err(broken(format!("its token server responded with {status}"))),
        };
    }
    let bytes = match read_body(response, RESPONSE_BYTES_MAX, stall).await {
        Ok(bytes) => bytes,
        Err(why) => return Ok(Err(why)),
    };
    let answer: TokenResponse = serde_json::from_slice(&bytes)
        .map_err(|_| broken("its token server sent an invalid response".to_owned()))?;
    let text = answer.token.or(answer.access_token).unwrap_or_default();
    if text.is_empty() {
        return Err(broken("its token server sent an empty token".to_owned()));
    }
    Ok(Ok(Some((text, answer.expires_in.map(Duration::from_secs)))))
}

/// The `Authorization` header for a challenge.
pub fn authorization_header(
    challenge: &Challenge,
    credentials: Option<&Credentials>,
    token: &str,
) -> Option<HeaderValue> {
    use base64::Engine as _;
    let text = match (challenge, credentials) {
        (Challenge::Basic, Some(Credentials::Login { username, password })) => {
            let pair = format!("{username}:{password}");
            let coded = base64::engine::general_purpose::STANDARD.encode(pair);
            format!("Basic {coded}")
        }
        (Challenge::Basic, _) => return None,
        (Challenge::Bearer { .. }, _) => format!("Bearer {token}"),
    };
    let mut value = HeaderValue::from_str(&text).ok()?;
    value.set_sensitive(true);
    Some(value)
}
