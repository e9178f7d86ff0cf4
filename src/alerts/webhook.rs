//! Requests to the user's webhook and heartbeat. Errors name the host, and never the rest of a URL.

use super::alarm::Notification;
use super::formats::{self, Post};
use super::settings::{Format, Settings, host_of};
use coracle_client::outside::{self, Options, OutsideError, Trust};
use coracle_object::time::parse_http_date;
use jiff::Timestamp;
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
    if let Some(time) = send(url, post(notification), settings).await?
        && settings.format == Format::Alertmanager
        && let Some(corrected) = formats::at_receivers_time(notification, time)
    {
        send(url, post(&corrected), settings).await?;
    }
    Ok(())
}

pub async fn heartbeat(url: &str, settings: &Settings) -> Result<(), String> {
    send(url, None, settings).await.map(drop)
}

/// A POST, or a GET without a body. Returns the receiver's time, if it tells it.
async fn send(
    url: &str,
    post: Option<Post>,
    settings: &Settings,
) -> Result<Option<Timestamp>, String> {
    let host = host_of(url);
    let failed = |error: OutsideError| format!("{host}: {error}");
    let options = Options {
        https_only: url.starts_with("https:"),
        keeps_method: post.is_some(),
        ..Options::new(Trust::adding(settings.authority.as_deref())?, TIMEOUT)
    };
    let client = options.client().map_err(failed)?;

    let request = match post {
        Some(Post { headers, body }) => headers
            .iter()
            .fold(client.post(url), |request, (name, value)| {
                request.header(*name, *value)
            })
            .body(body),
        None => client.get(url),
    };
    let response = outside::send(request.timeout(TIMEOUT))
        .await
        .map_err(failed)?;
    let date = response.headers().get(http::header::DATE);
    match response.status() {
        status if status.is_success() => Ok(date.and_then(|date| parse_http_date(date.as_bytes()))),
        status => Err(format!("{host} answers {status}")),
    }
}
