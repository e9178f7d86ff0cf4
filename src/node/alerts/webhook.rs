//! Requests to the user's webhook and heartbeat. Errors name the host, and never the rest of a URL.

use super::alarm::Notification;
use super::formats::{self, Post};
use super::settings::{Format, Settings, host_of};
use coracle_object::time::parse_http_date;
use jiff::Timestamp;
use reqwest::{Client, redirect};
use std::error::Error;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Sends a notification. Alertmanager gets it again if the board's time would make it misread the first.
pub async fn notify(
    url: &str,
    notification: &Notification,
    settings: &Settings,
) -> Result<(), String> {
    let post = |notification: &Notification| {
        Some(formats::post(notification, settings.format, &settings.name))
    };
    if let Some(time) = send(url, post(notification)).await?
        && settings.format == Format::Alertmanager
        && let Some(corrected) = formats::at_receivers_time(notification, time)
    {
        send(url, post(&corrected)).await?;
    }
    Ok(())
}

pub async fn heartbeat(url: &str) -> Result<(), String> {
    send(url, None).await.map(drop)
}

/// A POST, or a GET without a body. Returns the receiver's time, if it tells it.
async fn send(url: &str, post: Option<Post>) -> Result<Option<Timestamp>, String> {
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
    let response = request.send().await.map_err(failed)?;
    let date = response.headers().get(http::header::DATE);
    match response.status() {
        status if status.is_success() => Ok(date.and_then(|date| parse_http_date(date.as_bytes()))),
        status => Err(format!("{host} answers {status}")),
    }
}
