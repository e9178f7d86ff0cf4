//! Which images a node has, and those that it needs for a failover.

use super::deployed::{Deployed, claim_nodes, name_of};
use crate::admin::image;
use anyhow::{Context, ensure};
use coracle_applications::node_images;
use coracle_image::{Image, Reference};
use coracle_kubectl::connect::Session;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::text;
use coracle_records::compose_state::PinnedImage;
use serde_json::Value;
use std::collections::BTreeMap;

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
        let path = image::path(node);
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
                let pulled =
                    image::pull_quietly(session, &path, pinned, image::Purpose::Fetch).await;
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
    Ok(node_images::list(&session.client, &image::path(node))
        .await?
        .iter()
        .any(is_named))
}
