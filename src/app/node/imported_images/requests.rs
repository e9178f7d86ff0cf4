//! Records the imports, pulls and removals that this server forwards to a kubelet.
//!
//! The API has authorized the person, so the server can vouch for a name where an agent alone could not.

use super::names::{self, Source};
use super::{RecordError, read, update};
use axum::body::Body;
use bytes::Bytes;
use coracle_api::status::ApiError;
use coracle_client::{Client, Lines, ListParams};
use coracle_image::WantedImages;
use coracle_object::clock;
use coracle_object::url::is_true;
use coracle_oci::{Image, ImageError, Reference};
use coracle_records::imported_images::{Name, NameState, Record, ReportedImage};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use http::{Method, Request, Response, Uri};
use k8s_openapi::api::core::v1::Node;
use serde::Deserialize;
use std::time::Duration;
use tokio::time::timeout;

/// Longer than an election.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The `done` lines wait here until their images are recorded. One has about 2 KiB.
const RESULT_BYTES_MAX: usize = 4 << 20;

/// A line of the kubelet's answer with the phase `done`.
#[derive(Deserialize)]
struct Done {
    image: Image,
    #[serde(default)]
    facts: Facts,
}

/// Nodes of 0.4.0 send none.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Facts {
    architecture: Option<String>,
    from_registry: bool,
}

enum Order {
    Import,
    Pull(String),
    Remove(String),
}

impl Order {
    fn of(method: &Method, uri: &Uri) -> Option<Order> {
        let value = |name: &str| {
            let mut pairs = form_urlencoded::parse(uri.query()?.as_bytes());
            Some(pairs.find(|(key, _)| key == name)?.1.into_owned())
        };
        let is_replaceable = || value("replaceable").is_some_and(|text| is_true(&text));
        match (method.as_str(), uri.path()) {
            ("POST", "/images/import") if !is_replaceable() => Some(Order::Import),
            ("POST", "/images/pull") => value("reference").map(Order::Pull),
            ("DELETE", "/images") => value("reference").map(Order::Remove),
            _ => None,
        }
    }
}

/// Sends any request to the kubelet of `node` with `send`, and records what it does to imported images.
pub async fn forward(
    client: Option<Client>,
    node: String,
    request: Request<Body>,
    send: impl FnOnce(Request<Body>) -> BoxFuture<'static, Response<Body>>,
) -> Response<Body> {
    let Some((client, order)) = client.zip(Order::of(request.method(), request.uri())) else {
        return send(request).await;
    };
    let pulled = match order {
        Order::Import => None,
        Order::Pull(reference) => Some(reference),
        Order::Remove(reference) => {
            return Box::pin(remove(&client, &reference, send(request))).await;
        }
    };

    let response = send(request).await;
    if !response.status().is_success() {
        return response;
    }
    let answer = |body| Answer {
        client,
        node,
        pulled,
        lines: Lines::new(body),
        results: Vec::new(),
    };
    response.map(|body| {
        let lines = stream::unfold(Some(answer(body)), |answer| async {
            Some(answer?.next().await)
        });
        Body::from_stream(lines.map(Ok::<_, std::convert::Infallible>))
    })
}

/// The kubelet's answer on its way to the client.
struct Answer {
    client: Client,
    node: String,
    /// The reference of a pull. `None`: it is an import.
    pulled: Option<String>,
    lines: Lines,
    results: Vec<u8>,
}

impl Answer {
    /// The next lines for the client, and the answer unless it has ended.
    async fn next(mut self) -> (Bytes, Option<Answer>) {
        while let Some(line) = self.lines.next().await {
            let line = match line {
                Ok(line) => [&line[..], b"\n"].concat(),
                Err(error) => return (failure(&error.to_string()), None),
            };
            if serde_json::from_slice::<Done>(&line).is_err() {
                return (line.into(), Some(self));
            }
            self.results.extend(line);
            if self.results.len() > RESULT_BYTES_MAX {
                return (failure("the archive has too many names; split it"), None);
            }
        }

        let lines = self.results.split(|byte| *byte == b'\n');
        let done: Vec<Done> = lines
            .filter_map(|line| serde_json::from_slice(line).ok())
            .collect();
        let recording = record(&self.client, &self.node, self.pulled.as_deref(), done);
        match timeout(TIMEOUT, Box::pin(recording))
            .await
            .unwrap_or(Err(RecordError::Late))
        {
            Ok(()) => (self.results.into(), None),
            Err(error) => {
                let node = &self.node;
                let message = format!(
                    "node {node} has the image, but the cluster has not recorded it, so other nodes may run another one: {error}"
                );
                (failure(&message), None)
            }
        }
    }
}

fn failure(message: &str) -> Bytes {
    let line = serde_json::json!({"phase": "error", "message": message});
    format!("{line}\n").into()
}

async fn record(
    client: &Client,
    node: &str,
    pulled: Option<&str>,
    done: Vec<Done>,
) -> Result<(), RecordError> {
    let Some(first) = done.first() else {
        return Ok(());
    };
    if let Some(reference) = pulled {
        return release_tag(client, node, reference, first).await;
    }

    let architecture = match &first.facts.architecture {
        Some(architecture) => architecture.clone(),
        None => architecture_of(client, node).await?,
    };
    let reported = |Done { image, .. }| ReportedImage {
        id: image.id,
        tags: image.tags,
        digests: image.digests,
        size_bytes: image.size_bytes,
        is_original: true,
    };
    let mut images: Vec<ReportedImage> = done.into_iter().map(reported).collect();
    images.retain(|image| names::is_id(&image.id));

    let change = |record: &mut Record| {
        for image in &images {
            let source = Source {
                node,
                architecture: &architecture,
                image,
            };
            // Each line has at most one tag.
            let tag = image.tags.first().filter(|tag| names::is_full_name(tag));
            let tag = tag.map(String::as_str);
            names::insert(record, tag, NameState::Binding, source, clock::now())?;
        }
        Ok(())
    };
    update(client, change).await.map(drop)
}

/// A person who pulls another image under an imported tag wants the registry's from now on.
async fn release_tag(
    client: &Client,
    node: &str,
    reference: &str,
    done: &Done,
) -> Result<(), RecordError> {
    let tag = full_name(reference);
    let is_replaced = |name: &Name| name.tag == tag && name.id != done.image.id;
    if !done.facts.from_registry || !has_name(client, is_replaced).await {
        return Ok(());
    }

    let architecture = architecture_of(client, node).await?;
    let change = |record: &mut Record| {
        let is_meant = |name: &Name| is_replaced(name) && name.architecture == architecture;
        names::withdraw(record, &NameState::Pulled, is_meant);
        Ok(())
    };
    update(client, change).await.map(drop)
}

/// It asks no other server, so that commands for pulled images work without a quorum. A record that cannot be read may have the name.
async fn has_name(client: &Client, is_meant: impl Fn(&Name) -> bool) -> bool {
    match read(&client.clone().with_cached_reads()).await {
        Ok((record, _)) => (record.names.iter()).any(|name| name.is_current() && is_meant(name)),
        Err(_) => true,
    }
}

async fn architecture_of(client: &Client, node: &str) -> Result<String, RecordError> {
    let node = client.get::<Node>(None, node).await?;
    Ok(super::plan::NodeFacts::of(&node).architecture)
}

fn full_name(reference: &str) -> String {
    match Reference::parse(reference) {
        Ok(name) if !names::is_id(reference) => name.store_key(),
        _ => reference.to_owned(),
    }
}

enum Removal {
    /// The cluster has no such image, but the node may.
    NotRecorded,
    InUse,
    Done,
}

/// `on_node` removes the image on the node that the request names.
async fn remove(
    client: &Client,
    reference: &str,
    on_node: BoxFuture<'static, Response<Body>>,
) -> Response<Body> {
    let removal = timeout(TIMEOUT, remove_from_record(client, reference)).await;
    let error = match removal.unwrap_or(Err(RecordError::Late)) {
        Ok(Removal::NotRecorded) => return on_node.await,
        Ok(Removal::Done) => {
            // The node follows the record anyway. This only lets its next list show the result.
            let _ = timeout(TIMEOUT, on_node).await;
            return Response::new(Body::from("{}\n"));
        }
        Ok(Removal::InUse) => {
            let reference = reference.to_owned();
            ApiError {
                code: 409,
                reason: "Conflict".into(),
                ..ApiError::internal(ImageError::InUse { reference }.to_string())
            }
        }
        Err(error) => ApiError::unavailable(format!("image {reference} was not removed: {error}")),
    };
    error.into_response()
}

async fn remove_from_record(client: &Client, reference: &str) -> Result<Removal, RecordError> {
    let (before, _) = read(&client.clone().with_cached_reads()).await?;
    let (given, tag) = (WantedImages::new([reference]), full_name(reference));
    let exact = before.images.iter();
    let exact: Vec<&String> = exact
        .filter(|image| !given.references(&image.id, &image.digests).is_empty())
        .map(|image| &image.id)
        .collect();
    let change = |record: &mut Record| {
        let is_meant = |name: &Name| name.tag == tag || exact.contains(&&name.id);
        names::withdraw(record, &NameState::Removed, is_meant);
        names::drop_nameless(record, |image| exact.contains(&&image.id));
        Ok(())
    };

    let mut after = before.clone();
    change(&mut after)?;
    if after == before {
        return Ok(Removal::NotRecorded);
    }

    let used = images_of_pods(client).await?;
    for image in &before.images {
        let mut names = image.digests.clone();
        names.extend(before.tags(image).map(str::to_owned));
        let is_dropped = after.image(&image.id, &image.architecture).is_none();
        if is_dropped && !used.references(&image.id, &names).is_empty() {
            return Ok(Removal::InUse);
        }
    }
    update(client, change).await?;
    Ok(Removal::Done)
}

/// The parts of a pod that name images.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodImages {
    spec: PodPart,
    status: PodPart,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodPart {
    init_containers: Vec<Container>,
    containers: Vec<Container>,
    container_statuses: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    image: String,
    #[serde(rename = "imageID")]
    image_id: String,
}

async fn images_of_pods(client: &Client) -> Result<WantedImages, RecordError> {
    let unfinished = ListParams {
        field_selector: Some("status.phase!=Succeeded,status.phase!=Failed".to_owned()),
        ..ListParams::default()
    };
    let (pods, _) = client
        .list_at::<PodImages>("/api/v1/pods", &unfinished)
        .await?;

    let references = pods.iter().flat_map(|pod| {
        let named = pod.spec.init_containers.iter().chain(&pod.spec.containers);
        let started = pod.status.container_statuses.iter();
        let named = named.map(|container| container.image.as_str());
        named.chain(started.map(|container| container.image_id.as_str()))
    });
    Ok(WantedImages::new(references))
}
