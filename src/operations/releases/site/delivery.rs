//! Brings a release's images to the nodes that may run them, and removes old ones from a full disk.

use super::Site;
use super::error::SiteError;
use super::nodes::{self, Placement};
use axum::body::Body;
use coracle_channel::channel::{Release, Role, SignedImage};
use coracle_channel::pod_specs::{containers, template};
use coracle_client::{ClientError, Lines, encode_segment};
use coracle_object::json_fields::{Fields, list, text};
use coracle_oci::{Image, Reference};
use coracle_records::node::is_ready;
use futures::{StreamExt, TryStreamExt};
use http::{Method, Request};
use k8s_openapi::api::core::v1::Node;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::io::ReaderStream;

/// Nodes also pass layers on to each other.
const NODES_AT_ONCE: usize = 4;
const LIST_TIMEOUT: Duration = Duration::from_secs(20);
/// An import says nothing until its archive has arrived, which may cross a slow link.
const TRANSFER_TIMEOUT: Duration = Duration::from_hours(6);

/// The name in a node's store.
fn store_key(reference: &str) -> String {
    Reference::parse(reference).map_or_else(|_| reference.to_owned(), |name| name.store_key())
}

fn signed<'a>(release: &'a Release, key: &str) -> Option<&'a SignedImage> {
    release
        .images
        .iter()
        .find(|image| store_key(&image.reference()) == key)
}

fn runs_on(image: &SignedImage, architecture: &str) -> bool {
    image.platforms.is_empty()
        || image.platforms.iter().any(|platform| {
            platform.architecture == architecture
                || matches!(
                    (platform.architecture.as_str(), architecture),
                    ("", _) | ("arm", "arm64") | ("386", "amd64")
                )
        })
}

/// The images that each Ready node needs. Fails if a workload cannot run for lack of an architecture.
pub fn needs(
    release: &Release,
    objects: &[Value],
    all: &[Node],
) -> Result<BTreeMap<String, BTreeSet<String>>, SiteError> {
    let mut needs: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (template, placement) in objects
        .iter()
        .filter_map(|object| template(object).zip(Placement::of(object)))
    {
        let volumes = list(template, "/spec/volumes")
            .iter()
            .map(|volume| text(volume, "/image/reference"));
        let images = containers(template)
            .map(|container| text(container, "/image"))
            .chain(volumes);

        for key in images.filter(|image| image.contains('@')).map(store_key) {
            let image = signed(release, &key);
            let fits =
                |node: &&Node| image.is_none_or(|image| runs_on(image, nodes::architecture(node)));
            let allowed = all
                .iter()
                .filter(|node| is_ready(node) && placement.allows(node));
            let (fitting, others): (Vec<&Node>, Vec<&Node>) = allowed.partition(fits);

            if let Some((image, node)) = image.zip(others.first())
                && (placement.is_daemon || fitting.is_empty())
            {
                return Err(SiteError::Architecture {
                    image: image.name.clone(),
                    architecture: nodes::architecture(node).to_owned(),
                    node: nodes::name(node).to_owned(),
                });
            }
            for node in fitting {
                needs
                    .entry(nodes::name(node).to_owned())
                    .or_default()
                    .insert(key.clone());
            }
        }
    }
    Ok(needs)
}

pub async fn deliver(site: &Site, release: &Release, objects: &[Value]) -> Result<(), SiteError> {
    let all = nodes::list(&site.client).await?;
    let needs = needs(release, objects, &all)?;
    let architecture = |name: &str| {
        all.iter()
            .find(|node| nodes::name(node) == name)
            .map(nodes::architecture)
    };

    let mut deliveries = Vec::new();
    for (node, images) in &needs {
        let is_alike = architecture(node) == architecture(&site.node);
        deliveries.push(NodeImages { site, node }.provide(release, images, is_alike));
    }

    let known = nodes::readiness(&all);
    tokio::select! {
        result = futures::stream::iter(deliveries).buffer_unordered(NODES_AT_ONCE).try_collect() => result,
        () = nodes::changed(&site.client, &known) => Err(SiteError::Outdated),
    }
}

/// The image store of a node, through its kubelet.
pub struct NodeImages<'a> {
    pub site: &'a Site,
    pub node: &'a str,
}

impl NodeImages<'_> {
    fn path(&self, rest: &str) -> String {
        format!(
            "/api/v1/nodes/{}/proxy/images{rest}",
            encode_segment(self.node)
        )
    }

    fn silent(&self) -> ClientError {
        ClientError::Connect {
            server: self.node.to_owned(),
            failure: coracle_client::ConnectFailure::Interrupted,
            cause: "no answer in time".to_owned(),
        }
    }

    async fn list(&self, query: &str) -> Result<Vec<Image>, ClientError> {
        let path = self.path(query);
        let listed = timeout(
            LIST_TIMEOUT,
            self.site.client.send_value(Method::GET, &path, None),
        )
        .await;
        serde_json::from_value(listed.map_err(|_| self.silent())??)
            .map_err(|error| ClientError::Decode(error.to_string()))
    }

    async fn has(&self, key: &str) -> Result<bool, ClientError> {
        Ok(self
            .list("?synced=true")
            .await?
            .iter()
            .flat_map(|image| &image.digests)
            .any(|name| name == key))
    }

    /// `is_alike`: the node has the follower's architecture, so it can pull from there, with deltas.
    async fn provide(
        self,
        release: &Release,
        images: &BTreeSet<String>,
        is_alike: bool,
    ) -> Result<(), SiteError> {
        for key in images {
            if self.has(key).await? {
                continue;
            }
            let pull = format!("/pull?reference={}", encode_segment(key));

            let Some(image) = signed(release, key) else {
                // A registry has it, and may want the pod's pull secret.
                if let Err(error) = self.post(key, &pull, Body::empty()).await {
                    tracing::warn!("{error}; its pods will pull it");
                }
                continue;
            };
            if is_alike && self.post(key, &pull, Body::empty()).await.is_ok() {
                continue;
            }

            let archive = release.files.iter().find(
                |file| matches!(&file.role, Role::Image(names) if names.contains(&image.name)),
            );
            if let Some(archive) = archive {
                let file = tokio::fs::File::open(self.site.path(archive)).await?;
                self.post(
                    &image.name,
                    "/import?replaceable=true",
                    Body::from_stream(ReaderStream::new(file)),
                )
                .await?;
            }
            if !self.has(key).await? && self.post(key, &pull, Body::empty()).await.is_err() {
                return Err(SiteError::NoDigests(self.node.to_owned()));
            }
        }
        Ok(())
    }

    async fn post(&self, image: &str, rest: &str, body: Body) -> Result<(), SiteError> {
        let request = Request::post(self.path(rest))
            .body(body)
            .map_err(|error| ClientError::Request(error.to_string()))?;
        let transfer = async {
            let mut lines = Lines::new(self.site.client.request(request).await?.into_body());
            let mut last = Value::Null;
            while let Some(line) = lines.next().await {
                last = serde_json::from_slice(&line?).unwrap_or_default();
            }
            Ok::<_, ClientError>(last)
        };

        let last = timeout(TRANSFER_TIMEOUT, transfer)
            .await
            .map_err(|_| self.silent())??;
        if last.field("phase") == "done" {
            return Ok(());
        }
        let cause = last
            .field("message")
            .as_str()
            .unwrap_or("the connection broke")
            .to_owned();
        Err(SiteError::Delivery {
            image: image.to_owned(),
            node: self.node.to_owned(),
            cause,
        })
    }

    /// Removes unused versions of the images of `kept`. Returns whether it has removed any.
    pub async fn make_room(&self, kept: [&Release; 2]) -> Result<bool, SiteError> {
        let stock = self
            .site
            .archives
            .images()
            .inventory(&|_| false, coracle_object::clock::steady_ms());
        let pinned: Vec<String> = stock
            .into_iter()
            .filter(|usage| usage.is_pinned)
            .map(|usage| usage.image.id)
            .collect();
        let needed: BTreeSet<String> = kept.into_iter().flat_map(image_names).collect();

        let mut has_removed = false;
        for image in self.list("").await? {
            if pinned.contains(&image.id) || !is_old_version(&image, &needed) {
                continue;
            }
            match self
                .site
                .client
                .send_value(
                    Method::DELETE,
                    &self.path(&format!("?reference={}", image.id)),
                    None,
                )
                .await
            {
                // A pod uses it.
                Err(error) if error.is_conflict() || error.is_not_found() => continue,
                result => drop(result?),
            }
            tracing::info!(
                node = self.node,
                image = image.id,
                "old image removed to make room for a release"
            );
            has_removed = true;
        }
        Ok(has_removed)
    }
}

fn image_names(release: &Release) -> Vec<String> {
    let mut names = release.pulled_images.clone();
    names.extend(
        release
            .images
            .iter()
            .map(|image| store_key(&image.reference())),
    );
    for file in &release.files {
        if let Role::Image(tags) = &file.role
            && release.images.is_empty()
        {
            names.extend_from_slice(tags);
        }
    }
    names
}

/// Images of other repositories stay, because an offline site could not get them again.
fn is_old_version(image: &Image, needed: &BTreeSet<String>) -> bool {
    let repository = |name: &str| Reference::parse(name).ok().map(|name| name.repository());
    image.tags.iter().chain(&image.digests).all(|name| {
        !needed.contains(name)
            && needed
                .iter()
                .any(|other| repository(other) == repository(name))
    })
}
