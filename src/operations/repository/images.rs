//! Streams imported images from a node into the repository, and back.

use crate::chain::{Blob, StoredImage};
use crate::files::Files;
use crate::{Error, Repository};
use axum::body::Body;
use coracle_client::{Client, ClientError, Lines, ListParams, encode_segment, optional};
use coracle_records::cluster_backup::Access;
use coracle_records::imported_images::{self, ImportedImage, NodeReport, Record};
use coracle_records::node::is_ready;
use futures::StreamExt;
use futures::future::join_all;
use http::{Method, Request};
use k8s_openapi::api::core::v1::Node;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::io::StreamReader;

/// How long a node may make no progress. A slow card needs minutes to unpack a layer.
const STALL_TIMEOUT: Duration = Duration::from_mins(15);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct ImageResult {
    pub id: String,
    /// Its tags, or else a name by digest.
    pub names: Vec<String>,
    pub outcome: Result<ImageOutcome, Error>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImageOutcome {
    /// A ready node has it already.
    Present,
    Imported,
}

/// Imports each image of the cluster's record that no ready node has.
pub async fn restore_images(client: &Client, access: &Access) -> Result<Vec<ImageResult>, Error> {
    let found = client.get(Some(imported_images::NAMESPACE), imported_images::NAME);
    let record = Record::of(optional(found.await)?.as_ref())?;
    let nodes = answering_nodes(client).await?;

    let mut missing = BTreeSet::new();
    for image in &record.images {
        if !is_present(client, &nodes, &image.id).await {
            missing.insert(&image.id);
        }
    }
    let repository = if missing.is_empty() {
        None
    } else {
        Some(Repository::open(access).await?)
    };

    let mut results = Vec::new();
    for image in &record.images {
        let outcome = match &repository {
            Some(repository) if missing.contains(&image.id) => {
                let imported = repository.restore_image(client, image, &nodes).await;
                imported.map(|()| ImageOutcome::Imported)
            }
            _ => Ok(ImageOutcome::Present),
        };

        let mut names: Vec<String> = record.tags(image).map(str::to_owned).collect();
        if names.is_empty() {
            names.push(record.title(image).to_owned());
        }
        results.push(ImageResult {
            id: image.id.clone(),
            names,
            outcome,
        });
    }
    Ok(results)
}

/// After a restore, the lost nodes look as ready as they were in the snapshot.
async fn answering_nodes(client: &Client) -> Result<Vec<Node>, Error> {
    let (nodes, _) = client.list::<Node>(None, &ListParams::default()).await?;
    let probes = nodes.into_iter().filter(is_ready).map(|node| async {
        let probe = call(
            client,
            Method::GET,
            name_of(&node),
            "healthz",
            Body::empty(),
        );
        let has_answered = matches!(timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(_)));
        has_answered.then_some(node)
    });

    let answering: Vec<Node> = join_all(probes).await.into_iter().flatten().collect();
    if answering.is_empty() {
        return Err(Error::NoReadyNode);
    }
    Ok(answering)
}

/// A new board with a lost node's name has that node's report at first, so the node must also begin an export.
async fn is_present(client: &Client, nodes: &[Node], id: &str) -> bool {
    for node in nodes {
        if NodeReport::of(node).is_some_and(|report| report.has(id))
            && let Ok(Ok(_)) = timeout(PROBE_TIMEOUT, begin_export(client, name_of(node), id)).await
        {
            return true;
        }
    }
    false
}

fn name_of(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

impl Repository {
    /// Tries each of these nodes until one delivers the whole image.
    pub async fn upload_image(
        &mut self,
        client: &Client,
        id: &str,
        holders: &[String],
    ) -> Result<(), Error> {
        let mut failure = Error::NoHolder;
        for node in holders {
            match export(&self.files, client, id, node).await {
                Ok(archive) => {
                    let image = StoredImage {
                        id: id.to_owned(),
                        archive,
                        ..StoredImage::default()
                    };
                    return self.add_image(image).await;
                }
                Err(error @ (Error::Api(_) | Error::Source(_))) => failure = error,
                Err(error) => return Err(error),
            }
        }
        Err(failure)
    }

    async fn restore_image(
        &self,
        client: &Client,
        image: &ImportedImage,
        nodes: &[Node],
    ) -> Result<(), Error> {
        let fits = |node: &&Node| {
            let mut infos = node.status.iter().flat_map(|status| &status.node_info);
            infos.any(|info| info.architecture == image.architecture)
        };
        let names: Vec<&str> = nodes.iter().filter(fits).map(name_of).collect();

        let mut failure = Error::ImageMissing;
        for copy in self.copies_of(&image.id) {
            failure = Error::NoArchitecture(image.architecture.clone());
            for node in &names {
                match import(&self.files, client, &copy.archive, node).await {
                    Ok(()) => return Ok(()),
                    Err(error) => failure = error,
                }
                // Another node helps only if this one has failed.
                if !matches!(failure, Error::Import { .. } | Error::Api(_)) {
                    break;
                }
            }
            if !matches!(failure, Error::Damaged(_)) {
                break;
            }
        }
        Err(failure)
    }
}

async fn call(
    client: &Client,
    method: Method,
    node: &str,
    route: &str,
    body: Body,
) -> Result<Body, ClientError> {
    let uri = format!("/api/v1/nodes/{}/proxy/{route}", encode_segment(node));
    let request = Request::builder().method(method).uri(uri).body(body);
    let request = request.map_err(|error| ClientError::Request(error.to_string()))?;
    Ok(client.request(request).await?.into_body())
}

async fn begin_export(client: &Client, node: &str, id: &str) -> Result<Body, ClientError> {
    let route = format!("images/export?reference={}", encode_segment(id));
    call(client, Method::POST, node, &route, Body::empty()).await
}

async fn export(files: &Files, client: &Client, id: &str, node: &str) -> Result<Blob, Error> {
    let begun = timeout(STALL_TIMEOUT, begin_export(client, node, id)).await;
    let body = begun.map_err(Error::source_of)??;

    let parts = futures::stream::unfold(body.into_data_stream(), |mut body| async move {
        let part = match timeout(STALL_TIMEOUT, body.next()).await {
            Ok(part) => part?.map_err(io::Error::other),
            Err(elapsed) => Err(elapsed.into()),
        };
        Some((part, body))
    });
    files.write_blob(StreamReader::new(Box::pin(parts))).await
}

/// A line of the node's answer to an import.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Progress {
    phase: String,
    message: String,
}

async fn import(files: &Files, client: &Client, archive: &Blob, node: &str) -> Result<(), Error> {
    let failed = |cause: String| Error::Import {
        node: node.to_owned(),
        cause,
    };
    let stalled = |_| failed("it makes no progress".to_owned());

    let (sender, mut receiver) = tokio::sync::mpsc::channel::<io::Result<Vec<u8>>>(1);
    let body = Body::from_stream(futures::stream::poll_fn(move |cx| receiver.poll_recv(cx)));

    let sending = async move {
        for chunk in &archive.chunks {
            let content = files.read_chunk(chunk.id).await.inspect_err(|_| {
                let _ = sender.try_send(Err(io::ErrorKind::UnexpectedEof.into()));
            })?;
            let sent = timeout(STALL_TIMEOUT, sender.send(Ok(content))).await;
            if sent.map_err(stalled)?.is_err() {
                break;
            }
        }
        drop(sender);
        tokio::time::sleep(STALL_TIMEOUT).await;
        Err(failed("it does not finish".to_owned()))
    };

    let answering = async {
        // The restored record has the tags, so this import must move none.
        let route = "images/import?replaceable=true";
        let mut lines = Lines::new(call(client, Method::POST, node, route, body).await?);
        let mut result = Err(failed("its answer ends early".to_owned()));
        while let Some(line) = lines.next().await {
            let progress: Progress = serde_json::from_slice(&line?).unwrap_or_default();
            match progress.phase.as_str() {
                "error" => return Err(failed(progress.message)),
                "done" => result = Ok(()),
                _ => {}
            }
        }
        result
    };

    tokio::select! {
        biased;
        result = sending => result,
        result = answering => result,
    }
}
