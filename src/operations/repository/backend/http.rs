//! Requests to a repository's server, with timeouts and retries.

use super::{Folder, Outcome, Upload};
use crate::Error;
use crate::sealing::FILE_BYTES_MAX;
use bytes::Bytes;
use coracle_client::outside::{
    self, Client, Options, OutsideError, Redirects, Response, Trust, Url,
};
use coracle_host::back_off::exponential;
use http::{HeaderMap, Method, StatusCode};
use std::collections::BTreeMap;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RECORD_TIMEOUT: Duration = Duration::from_secs(30);
/// Enough for a chunk at 64 kbit/s.
const CHUNK_TIMEOUT: Duration = Duration::from_mins(3);
/// Enough for one of restic's files of 16 MiB at 64 kbit/s.
const TRANSFER_TIMEOUT: Duration = Duration::from_hours(1);
const RETRIES: u32 = 3;
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// A REST server lists 90,000 chunks in this size.
const BODY_BYTES_MAX: usize = 2 * FILE_BYTES_MAX;
const REFUSAL_BYTES_MAX: usize = 64 << 10;
const MESSAGE_CHARS_MAX: usize = 160;

pub type Variables = BTreeMap<String, String>;

pub struct Request {
    pub method: Method,
    pub url: Url,
    pub headers: BTreeMap<&'static str, String>,
    pub body: Bytes,
    pub folder: Folder,
}

impl Request {
    pub fn new(method: Method, url: Url, folder: Folder) -> Request {
        Request {
            method,
            url,
            headers: BTreeMap::new(),
            body: Bytes::new(),
            folder,
        }
    }
}

pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

impl Answer {
    async fn read(response: Response, bytes_max: usize) -> Result<Answer, OutsideError> {
        Ok(Answer {
            status: response.status(),
            headers: response.headers().clone(),
            body: outside::read_body(response, bytes_max).await?,
        })
    }

    pub fn text(&self) -> &str {
        str::from_utf8(&self.body).unwrap_or_default()
    }

    fn is_temporary(&self) -> bool {
        matches!(self.status.as_u16(), 408 | 429 | 500 | 502..=504)
    }
}

pub struct Connection {
    client: Client,
    /// Some servers quote them in their errors.
    credentials: Vec<String>,
}

impl Connection {
    pub fn new(variables: &Variables, mut credentials: Vec<String>) -> Result<Connection, Error> {
        let certificates = variable(variables, "CERTIFICATES");
        let trust = Trust::adding(certificates).map_err(Error::Connection)?;
        let client = Options::new(trust, CONNECT_TIMEOUT)
            .client_with(&|name| variables.get(name).cloned())
            .map_err(|error| Error::Connection(error.to_string()))?;

        credentials.retain(|credential| !credential.is_empty());
        Ok(Connection {
            client,
            credentials,
        })
    }

    /// Repeats the request after errors that may pass. `authorize` adds the credentials to each try.
    pub async fn send(
        &self,
        request: &mut Request,
        authorize: &(dyn Fn(&mut Request) + Sync),
    ) -> Result<Answer, Error> {
        let mut retries = 0;
        loop {
            authorize(request);
            let result = self.send_once(request).await;

            let back_off = exponential(RETRY_MIN, retries, RETRY_MAX);
            let delay = match &result {
                Ok(answer) if answer.is_temporary() => {
                    outside::requested_delay(answer.status, &answer.headers).or(Some(back_off))
                }
                Err(OutsideError::Request(error)) => outside::certificate_error(error)
                    .is_none()
                    .then_some(back_off),
                _ => None,
            };
            match delay {
                Some(delay) if retries < RETRIES && delay <= RETRY_MAX => {
                    tokio::time::sleep(delay).await;
                }
                _ => return result.map_err(|error| Error::Unreachable(error.to_string())),
            }
            retries += 1;
        }
    }

    async fn send_once(&self, request: &Request) -> Result<Answer, OutsideError> {
        let timeout = match request.folder {
            Folder::Chunks => CHUNK_TIMEOUT,
            _ => RECORD_TIMEOUT,
        };
        let mut builder = self.builder(request).timeout(timeout);
        if [Method::PUT, Method::POST].contains(&request.method) {
            let sized = builder.header("content-length", request.body.len());
            builder = sized.body(request.body.clone());
        }

        let response = outside::follow(builder, Redirects::SameOrigin).await?;
        Answer::read(response, BODY_BYTES_MAX).await
    }

    /// Tries once, and holds neither body in memory. The inner error is the server's refusal.
    pub async fn stream(
        &self,
        request: &Request,
        upload: Option<Upload>,
    ) -> Result<Result<Response, Answer>, Error> {
        let mut builder = self.builder(request).timeout(TRANSFER_TIMEOUT);
        if let Some(upload) = upload {
            let body = reqwest::Body::wrap_stream(upload.body.into_data_stream());
            builder = builder.header("content-length", upload.bytes).body(body);
        }

        let unreachable = |error: OutsideError| Error::Unreachable(error.to_string());
        let response = outside::follow(builder, Redirects::SameOrigin).await;
        let response = response.map_err(unreachable)?;
        if response.status().is_success() {
            return Ok(Ok(response));
        }
        let answer = Answer::read(response, REFUSAL_BYTES_MAX).await;
        answer.map(Err).map_err(unreachable)
    }

    fn builder(&self, request: &Request) -> reqwest::RequestBuilder {
        let (method, url) = (request.method.clone(), request.url.clone());
        let mut builder = self.client.request(method, url);
        for (name, value) in &request.headers {
            builder = builder.header(*name, value.as_bytes());
        }
        builder
    }

    pub fn refused(&self, status: StatusCode, words: &str) -> Outcome {
        Outcome::Refused {
            status,
            is_full: coracle_backups::lacks_space(Some(status.as_u16()), words),
            error: self.refusal(status, words),
        }
    }

    /// The error for an answer, with the server's own words.
    pub fn refusal(&self, status: StatusCode, words: &str) -> Error {
        let line = words.trim().lines().next().unwrap_or_default();
        let credentials = self.credentials.iter();
        let line = credentials.fold(line.to_owned(), |line, secret| line.replace(secret, "…"));
        let printable = line.chars().filter(|letter| !letter.is_control());
        let line: String = printable.take(MESSAGE_CHARS_MAX).collect();

        let adds_nothing = line.starts_with('<') || status.to_string().contains(&line);
        let text = if adds_nothing {
            status.to_string()
        } else {
            format!("{status}: {line}")
        };
        match status.as_u16() {
            401 | 403 | 405 => Error::Denied(text),
            507 => Error::Full(text),
            _ => Error::Server(text),
        }
    }
}

/// An empty variable counts as unset, as in restic.
pub fn variable<'a>(variables: &'a Variables, name: &str) -> Option<&'a str> {
    let value = variables.get(name).map(String::as_str);
    value.filter(|value| !value.is_empty())
}

pub fn parse_url(address: &str) -> Result<Url, Error> {
    let url = Url::parse(address).ok();
    url.filter(|url| matches!(url.scheme(), "http" | "https"))
        .filter(|url| url.query().is_none() && url.fragment().is_none())
        .ok_or(Error::Location("it has no valid HTTP or HTTPS address"))
}
