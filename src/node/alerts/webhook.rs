//! Requests to the user's webhook and heartbeat. Errors name the host, and never the rest of a URL.

use super::formats::Post;
use super::settings::host_of;
use reqwest::{Client, redirect};
use std::error::Error;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

/// A POST, or a GET for the heartbeat.
pub async fn send(url: &str, post: Option<Post>) -> Result<(), String> {
    let host = host_of(url);
    let failed = |error: reqwest::Error| {
        let error = error.without_url();
        let causes = std::iter::successors(Some(&error as &dyn Error), |&error| error.source());
        format!(
            "{host}: {}",
            causes.last().map(ToString::to_string).unwrap_or_default()
        )
    };
    // A redirect would turn the POST into a GET, and its success would hide that.
    let mut builder = Client::builder()
        .timeout(TIMEOUT)
        .redirect(redirect::Policy::none());
    builder = builder.user_agent(concat!("coracle/", env!("CARGO_PKG_VERSION")));
    if url.starts_with("http:") {
        // A small system may have no certificates.
        builder = builder.tls_certs_only([]);
    }
    // Also finds names below `.local`. Behind a proxy this fails, and is not needed.
    if let Ok(addresses) = coracle_client::resolve::lookup(&host, 0).await {
        builder = builder.resolve_to_addrs(&host, &addresses);
    }
    let client = builder.build().map_err(failed)?;
    let request = match post {
        Some(Post { headers, body }) => headers
            .iter()
            .fold(client.post(url), |request, (name, value)| {
                request.header(*name, *value)
            })
            .body(body),
        None => client.get(url),
    };
    match request.send().await.map_err(failed)?.status() {
        status if status.is_success() => Ok(()),
        status => Err(format!("{host} answers {status}")),
    }
}
