//! Where a channel is: in a directory, on a web server, in a registry or on the site's hub.

use crate::hub::HubChannel;
use anyhow::{Context, ensure};
use coracle_channel::channel::{BLOBS, INDEX};
use coracle_channel::store::{self, Chunks};
use coracle_channel::{Blob, INDEX_BYTES_MAX};
use coracle_client::outside::{self, Client, Options, OutsideError, Response, Trust, Url};
use coracle_image::{Artifact, Images};
use coracle_oci::Reference;
use futures::stream::{StreamExt, TryStreamExt};
use std::io::{self};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const SILENCE_MAX: Duration = Duration::from_secs(20);
pub const HUB: &str = "hub";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Directory(PathBuf),
    Web(Url),
    Registry(String),
    Hub,
}

impl std::str::FromStr for Source {
    type Err = String;

    fn from_str(text: &str) -> Result<Source, String> {
        match text.split_once("://") {
            Some(("http" | "https", _)) => text
                .parse()
                .map(Source::Web)
                .map_err(|error| error.to_string()),
            Some(("oci", name)) => Reference::parse(name)
                .map(|_| Source::Registry(name.to_owned()))
                .map_err(|error| error.to_string()),
            None if text.starts_with('/') => Ok(Source::Directory(text.into())),
            None if text == HUB => Ok(Source::Hub),
            _ => Err("it must begin with https://, http://, oci:// or /, or be `hub`".to_owned()),
        }
    }
}

/// A channel during one visit.
pub enum Visit {
    Directory(PathBuf),
    Web(Client, Url),
    Registry(Artifact),
    Hub(Arc<dyn HubChannel>),
}

impl Source {
    /// With the signed list. `None`: the directory has none, as when its stick is not plugged in.
    /// Only a registry needs `images`.
    pub async fn visit(
        &self,
        images: Option<&Images>,
        trust: &Trust,
    ) -> Result<Option<(Visit, Vec<u8>)>, anyhow::Error> {
        let visit = match self {
            Source::Directory(path) if !path.join(INDEX).try_exists()? => return Ok(None),
            Source::Directory(path) => Visit::Directory(path.clone()),
            Source::Web(url) => {
                let options = Options {
                    read_timeout: Some(SILENCE_MAX),
                    ..Options::new(trust.clone(), SILENCE_MAX)
                };
                Visit::Web(options.client()?, url.clone())
            }
            Source::Registry(name) => {
                let images = images.context("this node cannot read registries")?;
                Visit::Registry(images.artifact(name).await?)
            }
            Source::Hub => anyhow::bail!("there is no link to a hub; set --hub-address"),
        };
        let mut chunks = match &visit {
            Visit::Registry(artifact) => artifact.configuration()?.boxed(),
            _ => visit.read(INDEX, 0).await?.1,
        };
        let mut index = Vec::new();
        while let Some(chunk) = chunks.try_next().await? {
            index.extend(chunk);
            ensure!(index.len() <= INDEX_BYTES_MAX, "it is no channel");
        }
        Ok(Some((visit, index)))
    }
}

/// The URL of a file of the channel. It keeps the query, which may be a token for all files.
fn file_url(channel: &Url, name: &str) -> Url {
    let mut url = channel.clone();
    url.set_path(&format!("{}/{name}", channel.path().trim_end_matches('/')));
    url
}

impl Visit {
    /// The bytes from `from` on, or from 0 if the server cannot do that; the result says which.
    pub async fn blob(&self, blob: &Blob, from: u64) -> Result<(u64, Chunks), anyhow::Error> {
        match self {
            Visit::Registry(artifact) => Ok((
                from,
                artifact
                    .blob(&format!("sha256:{}", blob.name()), blob.bytes, from)?
                    .boxed(),
            )),
            Visit::Hub(hub) => Ok((from, hub.read(blob, from).await?)),
            _ => self.read(&format!("{BLOBS}/{}", blob.name()), from).await,
        }
    }

    /// Returns a text that changes when the blob is replaced, without reading the blob.
    pub async fn validator(&self, blob: &Blob) -> Result<String, anyhow::Error> {
        let name = format!("{BLOBS}/{}", blob.name());
        match self {
            Visit::Directory(path) => store::validator(&path.join(&name)).context(name),
            Visit::Web(client, url) => {
                let response = outside::send(client.head(file_url(url, &name))).await?;
                let headers = ["etag", "last-modified", "content-length"]
                    .map(|name| response.headers().get(name));
                Ok(format!("{headers:?}"))
            }
            // A registry's validator is the digest, which does not change.
            Visit::Registry(_) => Ok(String::new()),
            Visit::Hub(hub) => hub.validator(blob).await,
        }
    }

    async fn read(&self, name: &str, from: u64) -> Result<(u64, Chunks), anyhow::Error> {
        match self {
            Visit::Directory(path) => {
                let chunks = store::read_from(&path.join(name), from);
                Ok((from, chunks.with_context(|| name.to_owned())?))
            }
            Visit::Web(client, url) => {
                let mut request = client.get(file_url(url, name));
                if from > 0 {
                    request = request.header(http::header::RANGE, format!("bytes={from}-"));
                }
                let response = outside::send(request).await?;
                let response = response.error_for_status().map_err(OutsideError::from)?;
                let from = if response.status() == http::StatusCode::PARTIAL_CONTENT {
                    from
                } else {
                    0
                };
                let chunks =
                    futures::stream::try_unfold(response, async |mut response: Response| {
                        let chunk = response
                            .chunk()
                            .await
                            .map_err(|error| io::Error::other(error.without_url()))?;
                        Ok(chunk.map(|chunk| (chunk, response)))
                    });
                Ok((from, chunks.boxed()))
            }
            Visit::Registry(_) | Visit::Hub(_) => anyhow::bail!("this source has only blobs"),
        }
    }
}
