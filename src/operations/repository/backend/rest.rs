//! restic's REST protocol. <https://restic.readthedocs.io/en/stable/100_references.html#rest-backend>

use super::http::{Answer, Connection, Request, Variables, parse_url, variable};
use super::{File, Folder, Listing, Operation, Outcome};
use crate::{Error, FileId};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use coracle_client::outside::Url;
use http::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use serde::Deserialize;

const VERSION_2: &str = "application/vnd.x.restic.rest.v2";

pub struct Server {
    connection: Connection,
    /// Without credentials.
    base: Url,
    authorization: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Entry {
    Version2 { name: String, size: u64 },
    Version1(String),
}

impl Server {
    /// Credentials in the address win over those in the variables, as in restic.
    pub fn new(address: &str, variables: &Variables) -> Result<Server, Error> {
        let mut base = parse_url(address)?;
        let [user, password] = if base.username().is_empty() && base.password().is_none() {
            ["RESTIC_REST_USERNAME", "RESTIC_REST_PASSWORD"]
                .map(|name| variable(variables, name).unwrap_or_default().to_owned())
        } else {
            [base.username(), base.password().unwrap_or_default()]
                .map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned())
        };
        // These fail only for a URL without a host.
        let _ = base.set_username("");
        let _ = base.set_password(None);

        let token = STANDARD.encode(format!("{user}:{password}"));
        let has_credentials = !user.is_empty() || !password.is_empty();
        Ok(Server {
            authorization: has_credentials.then(|| format!("Basic {token}")),
            connection: Connection::new(variables, vec![token, password])?,
            base,
        })
    }

    pub async fn create(&self) -> Result<(), Error> {
        let mut request = self.request(Method::POST, Folder::Markers, "");
        request.url.set_path(&format!("{}/", self.base.path()));
        request.url.set_query(Some("create=true"));
        self.accepted(self.send(request).await?).map(drop)
    }

    pub async fn list(&self, folder: Folder) -> Result<Listing, Error> {
        let Some(body) = self.find(self.request(Method::GET, folder, "")).await? else {
            return Ok(Listing::new());
        };
        let entries: Option<Vec<Entry>> = serde_json::from_slice(&body)
            .map_err(|_| Error::Server("with no list of restic's REST protocol".to_owned()))?;

        let files = entries.into_iter().flatten().map(|entry| match entry {
            Entry::Version2 { name, size } => Some((FileId::parse(&name)?, Some(size))),
            Entry::Version1(name) => Some((FileId::parse(&name)?, None)),
        });
        Ok(files.flatten().collect())
    }

    pub async fn get(&self, folder: Folder, id: FileId) -> Result<Option<Vec<u8>>, Error> {
        let request = self.request(Method::GET, folder, &id.to_string());
        self.find(request).await
    }

    pub async fn put(&self, folder: Folder, id: FileId, content: Bytes) -> Result<(), Error> {
        let mut request = self.request(Method::POST, folder, &id.to_string());
        request.body = content.clone();
        let answer = self.send(request).await?;

        // The server overwrites nothing, and the answer to an earlier try may have been lost.
        if answer.status == StatusCode::FORBIDDEN
            && let Ok(Some(stored)) = self.get(folder, id).await
            && stored == content
        {
            return Ok(());
        }
        self.accepted(answer).map(drop)
    }

    pub async fn remove(&self, folder: Folder, id: FileId) -> Result<(), Error> {
        let request = self.request(Method::DELETE, folder, &id.to_string());
        self.find(request).await.map(drop)
    }

    pub async fn transfer(&self, file: File, operation: Operation) -> Result<Outcome, Error> {
        let mut request = self.request(operation.method(Method::POST), Folder::Chunks, "");
        let path = match file {
            File::Config => "config".to_owned(),
            File::In(folder, id) => format!("{}/{id}", folder.name()),
        };
        request
            .url
            .set_path(&format!("{}/{path}", self.base.path()));
        let upload = operation.complete(&mut request);

        Ok(match self.connection.stream(&request, upload).await? {
            Ok(response) => Outcome::Done(response),
            Err(answer) if answer.status == StatusCode::NOT_FOUND => Outcome::Absent,
            Err(answer) => self.connection.refused(answer.status, answer.text()),
        })
    }

    fn request(&self, method: Method, folder: Folder, name: &str) -> Request {
        let mut url = self.base.clone();
        url.set_path(&format!("{}/{}/{name}", self.base.path(), folder.name()));

        let mut request = Request::new(method, url, folder);
        request.headers.insert("accept", VERSION_2.to_owned());
        if let Some(value) = &self.authorization {
            request.headers.insert("authorization", value.clone());
        }
        request
    }

    async fn send(&self, mut request: Request) -> Result<Answer, Error> {
        self.connection.send(&mut request, &|_| ()).await
    }

    async fn find(&self, request: Request) -> Result<Option<Vec<u8>>, Error> {
        let answer = self.send(request).await?;
        if answer.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        self.accepted(answer).map(Some)
    }

    fn accepted(&self, answer: Answer) -> Result<Vec<u8>, Error> {
        if answer.status.is_success() {
            return Ok(answer.body);
        }
        Err(self.connection.refusal(answer.status, answer.text()))
    }
}
