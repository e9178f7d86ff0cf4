//! Fetches the new images of running services, so that a slow or failing pull does not take them down.

use super::containers::Workload;
use crate::admin::image;
use anyhow::{Context, ensure};
use coracle_image::{Image, Reference};
use coracle_kubectl::connect::Session;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{list, text};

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
