//! Requests to the user's webhook and heartbeat. Errors never show a URL.
//!
//! They avoid `outside::send`, which would obey any `Retry-After` in full, and hold up a test too. `pacing` has our rule.

use super::confirmation::{self, Confirmation, Receiver, Unconfirmed};
use super::formats::Post;
use coracle_alert_settings::{Format, Settings, host_of};
use coracle_client::outside::{
    self, Client, Options, OutsideError, Redirects, Response, Trust, Url,
};
use coracle_object::time::parse_http_date;
use http::StatusCode;
use jiff::Timestamp;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const TIMEOUT: Duration = Duration::from_secs(20);
/// Enough of an answer to recognise a web page, and to find the form of most sign-in pages.
const SNIFFED_BYTES: usize = 32 * 1024;
/// A web server answers 404 for this path, and a captive portal its page.
const ABSENT_PATH: &str = "/coracle-captive-portal-check";

#[derive(Debug, thiserror::Error)]
pub enum SendError {
    #[error("cannot be reached: {0}")]
    Request(#[from] OutsideError),
    #[error("answers {0}")]
    Status(StatusCode),
    #[error("answers {status}, and asks for a pause (Retry-After)")]
    Deferred { status: StatusCode, delay: Duration },
    #[error(transparent)]
    Unconfirmed(#[from] Unconfirmed),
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
            SendError::Unconfirmed(reason) => matches!(reason, Unconfirmed::Denied(_)),
            SendError::Request(_) | SendError::Deferred { .. } => false,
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

        let response = outside::follow(request, Redirects::AnyOrigin).await?;
        let date = response.headers().get(http::header::DATE);
        let time = date.and_then(|date| parse_http_date(date.as_bytes()));
        let receiver = if self.settings.format == Format::Json {
            Receiver::Script
        } else {
            Receiver::Service
        };
        self.confirm(response, receiver).await?;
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
        let response = outside::follow(request, Redirects::AnyOrigin).await?;
        self.confirm(response, Receiver::Heartbeat).await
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

    /// Checks that the receiver has taken the request.
    async fn confirm(&self, mut response: Response, receiver: Receiver) -> Result<(), SendError> {
        let status = response.status();
        if let Some(delay) = outside::requested_delay(status, response.headers()) {
            return Err(SendError::Deferred { status, delay });
        }
        if !status.is_success() {
            return Err(SendError::Status(status));
        }

        let answered = response.url().clone();
        // The request was made from this text, so it parses.
        let requested = Url::parse(self.url).unwrap_or_else(|_| answered.clone());
        let is_same_origin = answered.origin() == requested.origin();
        let is_direct = is_same_origin && answered.path() == requested.path();

        let mut start = Vec::new();
        while start.len() < SNIFFED_BYTES {
            match response.chunk().await {
                Ok(Some(chunk)) => start.extend_from_slice(&chunk),
                Err(error) if !is_direct => return Err(SendError::Request(error.into())),
                // The receiver's own status stands, so a body that breaks off is judged as far as it came.
                Ok(None) | Err(_) => break,
            }
        }
        let start = String::from_utf8_lossy(&start);

        let confirmation = confirmation::judge(receiver, &requested, &answered, &start)?;
        // Only the requested URL has the user and the password.
        let server = if is_same_origin { requested } else { answered };
        if confirmation == Confirmation::Certain || self.knows_its_paths(&server).await {
            Ok(())
        } else {
            Err(Unconfirmed::Page.into())
        }
    }

    async fn knows_its_paths(&self, server: &Url) -> bool {
        let (Ok(client), Ok(absent)) = (self.client(), server.join(ABSENT_PATH)) else {
            return false;
        };
        // A portal would redirect this, so no redirect is followed.
        let answer = client.get(absent).timeout(TIMEOUT).send().await;
        answer.is_ok_and(|answer| answer.status() == StatusCode::NOT_FOUND)
    }
}
