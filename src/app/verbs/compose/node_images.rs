//! Which images a node has, those that it needs for a failover, and their removal.

use super::deployed::{Deployed, claim_nodes, name_of};
use super::{pull, wait};
use crate::image;
use anyhow::{Context, ensure};
use coracle_applications::node_images::Purpose;
use coracle_applications::workload::Container;
use coracle_applications::{images, node_images};
use coracle_kubectl::connect::Session;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::text;
use coracle_oci::{Image, Reference};
use coracle_records::compose_state::PinnedImage;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// A node that has just died still counts as ready.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

pub fn started_image<'a>(container: &Container, stored: &'a [Image]) -> Option<&'a Image> {
    let started = text(&container.status, "/imageID");
    let is_it = |image: &&Image| {
        image.id == started || image.digests.iter().any(|digest| digest == started)
    };
    stored.iter().find(is_it)
}

/// The paths of the `VOLUME`s of its image. `None`: it has not run, or its node cannot be asked.
pub async fn declared_volumes(deployed: &Deployed, container: &Container) -> Option<Vec<PathBuf>> {
    let node = container.pod.pointer("/spec/nodeName")?.as_str()?;
    let path = coracle_applications::node_images::path(node);
    let listing = node_images::list(&deployed.session.client, &path);
    let stored = tokio::time::timeout(NODE_TIMEOUT, listing)
        .await
        .ok()?
        .ok()?;
    Some(started_image(container, &stored)?.config.volumes.clone())
}

/// For `down --rmi`. As under Docker, an image stays while a container has it, and the next `up` pulls the others again.
pub async fn remove(
    deployed: &Deployed,
    node: &str,
    mut references: Vec<String>,
) -> Result<(), anyhow::Error> {
    // The node does not count stopped containers.
    let remaining = deployed.containers(&[]).await?;
    references.retain(|reference| {
        let is_used = remaining
            .iter()
            .any(|container| text(&container.spec, "/image") == reference);
        if is_used {
            eprintln!("Warning: image {reference} stays, because another service has it.");
        }
        !is_used
    });

    for reference in &references {
        match image::remove_one(
            &deployed.session,
            &coracle_applications::node_images::path(node),
            reference,
        )
        .await
        {
            Ok(()) => wait::report(reference, "Removed"),
            Err(error) if error.is_not_found() => {}
            Err(error) if error.code() == Some(409) => eprintln!("Warning: {error}"),
            Err(error) => {
                return Err(error).with_context(|| format!("cannot remove image {reference}"));
            }
        }
    }

    images::forget(deployed.objects(), &references).await?;
    let mut pulled = pull::pulled_images(deployed);
    let before = pulled.len();
    pulled.retain(|reference| !references.contains(reference));
    if pulled.len() < before && deployed.read_namespace().await?.is_some() {
        pull::note_pulled(deployed, &pulled).await?;
    }
    Ok(())
}

/// Gives the running images to the other nodes with the project's data. After a failover, the registry may be out of reach.
pub async fn for_failover(deployed: &Deployed, nodes: &[Value]) -> Result<(), anyhow::Error> {
    let with_data = claim_nodes(deployed.objects()).await?;
    if with_data.len() < 2 {
        return Ok(());
    }
    let mut images = BTreeMap::new();
    for container in deployed.containers(&[]).await? {
        let id = text(&container.status, "/imageID");
        if let Some(image) = PinnedImage::new(&container.name, text(&container.spec, "/image"), id)
        {
            images.insert(id.to_owned(), image);
        }
    }

    let session = &deployed.session;
    let ready = nodes
        .iter()
        .filter(|node| has_condition(node, "Ready"))
        .map(name_of);
    for node in ready.filter(|node| with_data.iter().any(|other| other == node)) {
        let path = coracle_applications::node_images::path(node);
        let stored = node_images::list(&session.client, &path).await?;
        for (
            id,
            PinnedImage {
                reference, pinned, ..
            },
        ) in &images
        {
            if stored
                .iter()
                .all(|image| image.id != *id && !image.digests.contains(id))
            {
                eprintln!("Fetching {reference} on node {node}, for a failover.");
                let pulled = image::pull_quietly(session, &path, pinned, Purpose::Fetch).await;
                pulled.with_context(|| format!("node {node} cannot get {reference}"))?;
            }
        }
    }
    Ok(())
}

pub async fn ensure_image(
    session: &Session,
    node: &str,
    reference: &str,
) -> Result<(), anyhow::Error> {
    let tag = Reference::parse(reference)?.store_key();
    ensure!(
        has_image(session, node, reference).await?
            || image::copies::has_tag(&session.client, &tag).await?,
        "node {node} has no image {reference}: run `coracle image import --node {node} ARCHIVE`"
    );
    Ok(())
}

pub async fn has_image(
    session: &Session,
    node: &str,
    reference: &str,
) -> Result<bool, anyhow::Error> {
    let key = Reference::parse(reference)?.store_key();
    let is_named = |image: &Image| {
        image.id == reference || image.tags.contains(&key) || image.digests.contains(&key)
    };
    Ok(node_images::list(
        &session.client,
        &coracle_applications::node_images::path(node),
    )
    .await?
    .iter()
    .any(is_named))
}
