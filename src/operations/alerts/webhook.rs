//! Requests to the user's webhook and heartbeat. Errors never show a URL.

use super::formats::Post;
use super::settings::{Format, Settings, host_of};
use coracle_client::outside::{self, Client, Options, OutsideError, Response, Trust, Url};
use coracle_object::time::parse_http_date;
use http::StatusCode;
use jiff::Timestamp;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const TIMEOUT: Duration = Duration::from_secs(20);
/// Enough of an answer to recognise a web page.
const SNIFFED_BYTES: usize = 1024;
/// A web server answers 404 for this path, and a captive portal its page.
const ABSENT_PATH: &str = "/coracle-captive-portal-check";

#[derive(Debug, thiserror::Error)]
pub enum SendError {
    #[error("cannot be reached: {0}")]
    Request(#[from] OutsideError),
    #[error("answers {0}")]
    Status(StatusCode),
    #[error("answers with a web page, as a captive portal does")]
    Portal,
}

impl SendError {
    /// The receiver works, and will never take this message.
    pub fn is_refusal(&self) -> bool {
        matches!(self, SendError::Status(status) if matches!(status.as_u16(), 400 | 413 | 422))
    }

    /// Either the receiver or the message may be at fault.
    pub fn may_be_refusal(&self) -> bool {
        match self {
            SendError::Status(status) => {
                matches!(status.as_u16(), 400..=406 | 409..=428 | 430..=502)
            }
            SendError::Request(OutsideError::Request(error)) => {
                !error.is_connect() && !error.is_timeout()
            }
            SendError::Request(_) | SendError::Portal => false,
        }
    }
}

#[derive(Clone, Copy)]
pub struct Webhook<'a> {
    pub url: &'a str,
    pub settings: &'a Settings,
}

impl Webhook<'_> {
    pub fn describe(&self, error: &SendError) -> String {
        format!("{} {error}", host_of(self.url))
    }

    fn client(&self) -> Result<Client, OutsideError> {
        let trust = Trust::adding(self.settings.authority.as_deref()).map_err(OutsideError::Tls)?;
        let options = Options {
            https_only: self.url.starts_with("https:"),
            ..Options::new(trust, CONNECT_TIMEOUT)
        };
        options.client()
    }

    /// Returns the receiver's time, if it tells it.
    pub async fn post(&self, post: Post) -> Result<Option<Timestamp>, SendError> {
        let mut request = self
            .client()?
            .post(self.url)
            .timeout(TIMEOUT)
            .body(post.body);
        for (name, value) in post.headers {
            request = request.header(*name, *value);
        }

        let response = outside::send(request).await?;
        let date = response.headers().get(http::header::DATE);
        let time = date.and_then(|date| parse_http_date(date.as_bytes()));
        self.confirm(response, self.settings.format == Format::Json)
            .await?;
        Ok(time)
    }

    /// Posts each form until one is not refused.
    pub async fn post_first_accepted(
        &self,
        mut forms: Vec<Post>,
        is_refusal: fn(&SendError) -> bool,
    ) -> Result<(), SendError> {
        forms.dedup();
        let mut outcome = Ok(());
        for form in forms {
            outcome = self.post(form).await.map(drop);
            if !outcome.as_ref().is_err_and(is_refusal) {
                break;
            }
        }
        outcome
    }

    /// The release is in headers, because receivers may be strict about the method and the query.
    pub async fn heartbeat(&self, release: Option<&str>) -> Result<(), SendError> {
        let mut request = self.client()?.get(self.url).timeout(TIMEOUT);
        if let Some(release) = release {
            let agent = format!("coracle/{} ({release})", env!("CARGO_PKG_VERSION"));
            request = request
                .header("coracle-release", release)
                .header(http::header::USER_AGENT, agent);
        }
        self.confirm(outside::send(request).await?, true).await
    }

    /// Whether a connection to the receiver's host can be made. The webhook's own path is not requested.
    pub async fn is_reachable(&self) -> bool {
        let (Ok(client), Ok(root)) = (
            self.client(),
            Url::parse(self.url).and_then(|url| url.join("/")),
        ) else {
            return false;
        };
        let answer = client.head(root).timeout(TIMEOUT).send().await;
        !answer.is_err_and(|error| error.is_connect())
    }

    /// Checks that a success comes from the receiver. `may_be_page`: it may be a user's script that answers in HTML.
    async fn confirm(&self, mut response: Response, may_be_page: bool) -> Result<(), SendError> {
        if !response.status().is_success() {
            return Err(SendError::Status(response.status()));
        }
        let is_same_host = response.url().host_str() == Some(host_of(self.url).as_str());
        if self.url.starts_with("https:") || (is_same_host && response.url().scheme() == "https") {
            return Ok(());
        }

        // The status has confirmed the request, so a body that breaks off is judged as far as it came.
        let mut start = Vec::new();
        while start.len() < SNIFFED_BYTES
            && let Ok(Some(chunk)) = response.chunk().await
        {
            start.extend_from_slice(&chunk);
        }
        let start = String::from_utf8_lossy(&start).to_lowercase();

        if !is_page(&start)
            || (may_be_page && is_same_host && (is_receipt(&start) || self.knows_its_paths().await))
        {
            Ok(())
        } else {
            Err(SendError::Portal)
        }
    }

    async fn knows_its_paths(&self) -> bool {
        let (Ok(client), Ok(absent)) = (
            self.client(),
            Url::parse(self.url).and_then(|url| url.join(ABSENT_PATH)),
        ) else {
            return false;
        };
        // A portal would redirect this, so no redirect is followed.
        let answer = client.get(absent).timeout(TIMEOUT).send().await;
        answer.is_ok_and(|answer| answer.status() == StatusCode::NOT_FOUND)
    }
}

/// The content type does not tell: many frameworks call a plain "ok" HTML.
fn is_page(body: &str) -> bool {
    const TAGS: [&str; 8] = [
        "<!doctype html",
        "<!--",
        "<html",
        "<body",
        "<meta",
        "<script",
        "<form",
        "<h1",
    ];

    body.trim_start_matches('\u{feff}')
        .trim_start()
        .starts_with('<')
        && TAGS.iter().any(|tag| body.contains(tag))
}

/// A short page that confirms something, and leads nowhere.
fn is_receipt(page: &str) -> bool {
    const WORDS: [&str; 7] = [
        "ok", "thanks", "thank", "received", "accepted", "success", "done",
    ];
    const LINKS: [&str; 4] = ["<form", "<a ", "<script", "refresh"];

    page.len() < SNIFFED_BYTES
        && !LINKS.iter().any(|link| page.contains(link))
        && page
            .split(|letter: char| !letter.is_alphabetic())
            .any(|word| WORDS.contains(&word))
}
