//! Follows redirects, and sends credentials only to the origin that they are for.

use super::OutsideError;
use http::header::{AUTHORIZATION, COOKIE, LOCATION};
use http::{Method, StatusCode};
use reqwest::{RequestBuilder, Response, Url};
use tokio::time::Instant;

/// As Go's client.
const REDIRECTS_MAX: usize = 10;

/// Where a redirect may lead. One that is not followed is the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redirects {
    AnyOrigin,
    /// For a request whose body is a credential.
    SameOrigin,
}

/// Sends a request, and follows its redirects within the request's timeout.
pub async fn follow(request: RequestBuilder, allowed: Redirects) -> Result<Response, OutsideError> {
    let (client, first) = request.build_split();
    let first = first?;
    let began = Instant::now();
    let origin = first.url().origin();
    let mut url = first.url().clone();

    for _ in 0..=REDIRECTS_MAX {
        let Some(mut request) = first.try_clone() else {
            // A streamed body cannot be sent twice.
            return Ok(client.execute(first).await?);
        };
        if url.origin() != origin {
            request.headers_mut().remove(AUTHORIZATION);
            request.headers_mut().remove(COOKIE);
        }
        *request.url_mut() = url;
        *request.timeout_mut() = first
            .timeout()
            .map(|limit| limit.saturating_sub(began.elapsed()));

        let response = client.execute(request).await?;
        match target(first.method(), &response) {
            Some(next) if allowed == Redirects::AnyOrigin || next.origin() == origin => url = next,
            _ => return Ok(response),
        }
    }
    Err(OutsideError::TooManyRedirects)
}

fn target(method: &Method, response: &Response) -> Option<Url> {
    match response.status() {
        StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT => {}
        // These turn a POST into a GET, whose success would hide that the body was lost.
        StatusCode::MOVED_PERMANENTLY | StatusCode::FOUND | StatusCode::SEE_OTHER
            if method.is_safe() => {}
        _ => return None,
    }

    let location = str::from_utf8(response.headers().get(LOCATION)?.as_bytes()).ok()?;
    let url = response.url().join(location).ok()?;
    matches!(url.scheme(), "http" | "https").then_some(url)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outside::{Client, Options, Trust};
    use axum::extract::Request;
    use axum::response::IntoResponse;
    use std::time::Duration;

    /// Answers `/CODE?URL` with that redirect, and other requests with their credentials and body.
    async fn server() -> String {
        async fn answer(request: Request) -> axum::response::Response {
            let (head, body) = request.into_parts();
            if let Ok(code) = head
                .uri
                .path()
                .trim_start_matches('/')
                .parse::<StatusCode>()
            {
                return (code, [(LOCATION, head.uri.query().unwrap_or("/302"))]).into_response();
            }
            let body = axum::body::to_bytes(body, 100).await.unwrap();
            let has_credentials = head.headers.contains_key(AUTHORIZATION);
            format!("{has_credentials} {}", body.len()).into_response()
        }

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
        format!("http://{address}")
    }

    fn client() -> Client {
        Options::new(Trust::Any, Duration::from_secs(30))
            .client()
            .unwrap()
    }

    async fn outcome(request: RequestBuilder, allowed: Redirects) -> String {
        match follow(request, allowed).await {
            Ok(response) if response.status().is_success() => response.text().await.unwrap(),
            Ok(response) => response.status().as_str().to_owned(),
            Err(error) => error.to_string(),
        }
    }

    #[tokio::test]
    async fn credentials_reach_only_their_origin() {
        let (own, other) = (server().await, server().await);
        for (path, expected) in [
            ("/301?/303?/end".to_owned(), "true 0"),
            (format!("/307?{other}/end"), "false 0"),
            (format!("/307?{other}/302?/end"), "false 0"),
            (format!("/307?{other}/302?{own}/end"), "true 0"),
            ("/302?file:///end".to_owned(), "302"),
            ("/302".to_owned(), "too many redirects"),
        ] {
            let in_header = client().get(format!("{own}{path}")).bearer_auth("token");
            let in_url = client().get(own.replace("//", "//user:password@") + &path);
            for request in [in_header, in_url] {
                assert_eq!(
                    outcome(request, Redirects::AnyOrigin).await,
                    expected,
                    "{path}"
                );
            }
        }
    }

    #[tokio::test]
    async fn a_body_is_neither_lost_nor_given_away() {
        let (own, other) = (server().await, server().await);
        for (path, allowed, expected) in [
            (format!("/308?{other}/end"), Redirects::AnyOrigin, "false 4"),
            (format!("/308?{other}/end"), Redirects::SameOrigin, "308"),
            ("/307?/end".to_owned(), Redirects::SameOrigin, "false 4"),
            ("/302?/end".to_owned(), Redirects::AnyOrigin, "302"),
        ] {
            let request = client().post(format!("{own}{path}")).body("body");
            assert_eq!(outcome(request, allowed).await, expected, "{path}");
        }
    }
}
