//! Fetches images before they are needed, so that a slow or failing pull takes no service down.

use super::containers::Workload;
use super::deployed::{Deployed, claim_nodes, name_of};
use crate::admin::image;
use anyhow::{Context, ensure};
use coracle_image::{Image, Reference};
use coracle_kubectl::connect::Session;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{list, text};
use coracle_records::compose_state::PinnedImage;
use serde_json::Value;
use std::collections::BTreeMap;

pub async fn prefetch(
    session: &Session,
    wanted: &[Workload],
    live: &[Workload],
) -> Result<(), anyhow::Error> {
    for new in wanted.iter().flat_map(|workload| &workload.containers) {
        let reference = text(&new.spec, "/image");
        let mut deployed = live.iter().flat_map(|workload| &workload.containers);
        let Some(old) =
            deployed.find(|old| old.service == new.service && has_condition(&old.pod, "Ready"))
        else {
            continue;
        };
        // Only the kubelet uses a pod's credentials.
        if text(&old.spec, "/image") == reference
            || !list(&old.pod, "/spec/imagePullSecrets").is_empty()
        {
            continue;
        }

        let node = text(&old.pod, "/spec/nodeName");
        if text(&new.spec, "/imagePullPolicy") == "Never" {
            ensure_image(session, node, reference).await?;
        } else if !has_image(session, node, reference).await? {
            let path = image::path(node);
            let pulled =
                image::pull_one(session, &path, reference, image::Purpose::Fetch, None).await;
            pulled.with_context(|| {
                format!(
                    "nothing was changed, because the new image of {} cannot be pulled",
                    new.service
                )
            })?;
        }
    }
    Ok(())
}

/// Gives the running images to the other nodes with the project's data. After a failover, nobody else may have them.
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
        let stored = image::fetch_all(session, &path).await?;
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
    ensure!(
        has_image(session, node, reference).await?,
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
    Ok(image::fetch_all(session, &image::path(node))
        .await?
        .iter()
        .any(is_named))
}
