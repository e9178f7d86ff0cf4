//! The server's side of restic's REST protocol. <https://restic.readthedocs.io/en/stable/100_references.html#rest-backend>

use super::Permits;
use axum::body::Body;
use axum::response::IntoResponse;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_repository::backend::{File, Folder, Listing, Operation, Outcome, Remote, Upload};
use coracle_repository::{Error, FileId};
use futures::TryStreamExt;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, RANGE};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use serde::Serialize;
use std::time::Duration;

const FOLDERS: [Folder; 5] = [
    Folder::Markers,
    Folder::Snapshots,
    Folder::Images,
    Folder::Chunks,
    Folder::Locks,
];
/// It has about 150 bytes.
const CONFIG_BYTES_MAX: usize = 4096;
const CONFIG_TIMEOUT: Duration = Duration::from_mins(1);
/// restic's `--pack-size` ends at half of this.
const UPLOAD_BYTES_MAX: u64 = 256 << 20;

pub enum Call {
    Create,
    List(Folder),
    /// Its name is not its SHA-256, so it is read first.
    WriteConfig(Body),
    /// S3's answer to `HEAD` would not tell a missing file from a missing bucket, so this begins a download.
    Stat(File),
    Transfer(File, Operation),
}

pub struct Failure {
    pub status: StatusCode,
    pub error: Error,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let status = match error {
            Error::Denied(_) => StatusCode::FORBIDDEN,
            Error::Full(_) => StatusCode::INSUFFICIENT_STORAGE,
            _ => StatusCode::BAD_GATEWAY,
        };
        Failure { status, error }
    }
}

/// The password of HTTP's basic authentication.
pub fn token(headers: &HeaderMap) -> Option<Vec<u8>> {
    let encoded = headers.get(AUTHORIZATION)?.as_bytes();
    let decoded = STANDARD.decode(encoded.strip_prefix(b"Basic ")?).ok()?;
    let (_, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some(password.into())
}

pub fn empty(status: StatusCode) -> Response<Body> {
    status.into_response()
}

impl Call {
    /// `path` is inside the repository. None of its text reaches the real server.
    pub fn parse(request: &mut Request<Body>, path: &str) -> Result<Call, StatusCode> {
        let method = request.method().clone();
        let file = match path.split_once('/') {
            None if path.is_empty() && method == Method::POST => return Ok(Call::Create),
            None if path == "config" => File::Config,
            None => return Err(StatusCode::BAD_REQUEST),
            Some((folder, name)) => {
                let folder = FOLDERS.into_iter().find(|known| known.name() == folder);
                let folder = folder.ok_or(StatusCode::BAD_REQUEST)?;
                if name.is_empty() && method == Method::GET {
                    return Ok(Call::List(folder));
                }
                File::In(folder, FileId::parse(name).ok_or(StatusCode::BAD_REQUEST)?)
            }
        };

        let body = std::mem::take(request.body_mut());
        let headers = request.headers();
        let operation = match (method, file) {
            (Method::HEAD, _) => return Ok(Call::Stat(file)),
            (Method::POST, File::Config) => return Ok(Call::WriteConfig(body)),
            (Method::GET, _) => Operation::Read {
                range: range(headers)?,
            },
            (Method::POST, File::In(_, digest)) => Operation::Write(Upload {
                digest,
                bytes: length(headers).ok_or(StatusCode::BAD_REQUEST)?,
                body,
            }),
            (Method::DELETE, File::In(..)) => Operation::Remove,
            _ => return Err(StatusCode::METHOD_NOT_ALLOWED),
        };
        Ok(Call::Transfer(file, operation))
    }

    pub async fn forward(
        self,
        remote: &Remote,
        permits: Permits,
    ) -> Result<Response<Body>, Failure> {
        let has_content = matches!(self, Call::Transfer(_, Operation::Read { .. }));
        let is_stat = matches!(self, Call::Stat(_));
        let (file, operation) = match self {
            Call::Create => return Ok(remote.create().await?.into_response()),
            Call::List(folder) => return Ok(list(&remote.list(folder).await?, permits)),
            Call::WriteConfig(body) => match read_config(body).await {
                Some(upload) => (File::Config, Operation::Write(upload)),
                None => return Ok(empty(StatusCode::BAD_REQUEST)),
            },
            Call::Stat(file) => (file, Operation::Read { range: None }),
            Call::Transfer(file, operation) => (file, operation),
        };

        let is_upload = matches!(operation, Operation::Write(_));
        let found = match remote.transfer(file, operation).await? {
            Outcome::Done(found) if has_content || is_stat => found,
            Outcome::Done(_) => return Ok(empty(StatusCode::OK)),
            Outcome::Absent => return Ok(empty(StatusCode::NOT_FOUND)),
            Outcome::Refused {
                status,
                is_full,
                error,
            } => {
                let status = refusal_status(status, is_upload && is_full);
                return Err(Failure { status, error });
            }
        };

        let mut response = Response::new(Body::empty());
        *response.status_mut() = found.status();
        for name in [CONTENT_LENGTH, CONTENT_RANGE] {
            let value = found.headers().get(&name).cloned();
            response
                .headers_mut()
                .extend(value.map(|value| (name, value)));
        }
        if has_content {
            let content = found.bytes_stream().map_err(move |error| {
                let _held = &permits;
                error.without_url()
            });
            *response.body_mut() = Body::from_stream(content);
        }
        Ok(response)
    }
}

/// restic gives up after 401, 403, 416 and 507, and tries again after the others.
fn refusal_status(status: StatusCode, is_full: bool) -> StatusCode {
    match status.as_u16() {
        _ if is_full => StatusCode::INSUFFICIENT_STORAGE,
        401 | 403 | 416 | 429 | 507 => status,
        _ => StatusCode::BAD_GATEWAY,
    }
}

fn length(headers: &HeaderMap) -> Option<u64> {
    let bytes = headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()?;
    (bytes <= UPLOAD_BYTES_MAX).then_some(bytes)
}

/// restic asks for `bytes=FIRST-LAST` or `bytes=FIRST-`.
fn range(headers: &HeaderMap) -> Result<Option<String>, StatusCode> {
    let Some(value) = headers.get(RANGE) else {
        return Ok(None);
    };
    let parse = || {
        let (first, last) = value
            .to_str()
            .ok()?
            .strip_prefix("bytes=")?
            .split_once('-')?;
        let first: u64 = first.parse().ok()?;
        Some(match last {
            "" => format!("bytes={first}-"),
            _ => format!("bytes={first}-{}", last.parse::<u64>().ok()?),
        })
    };
    parse().map(Some).ok_or(StatusCode::BAD_REQUEST)
}

async fn read_config(body: Body) -> Option<Upload> {
    let reading = axum::body::to_bytes(body, CONFIG_BYTES_MAX);
    let content = tokio::time::timeout(CONFIG_TIMEOUT, reading)
        .await
        .ok()?
        .ok()?;
    Some(Upload {
        digest: FileId::of(&content),
        bytes: content.len() as u64,
        body: content.into(),
    })
}

#[derive(Serialize)]
struct Entry {
    name: FileId,
    size: u64,
}

/// If the real server tells no sizes, version 1 makes restic ask for each.
fn list(listing: &Listing, permits: Permits) -> Response<Body> {
    let entry =
        |(name, size): (&FileId, &Option<u64>)| size.map(|size| Entry { name: *name, size });
    let entries: Option<Vec<Entry>> = listing.iter().map(entry).collect();
    let (version, json) = match entries {
        Some(entries) => (2, serde_json::to_vec(&entries)),
        None => (1, serde_json::to_vec(&listing.keys().collect::<Vec<_>>())),
    };

    let content = futures::stream::iter([json]).inspect_ok(move |_| {
        let _held = &permits;
    });
    let kind = format!("application/vnd.x.restic.rest.v{version}");
    ([(CONTENT_TYPE, kind)], Body::from_stream(content)).into_response()
}
