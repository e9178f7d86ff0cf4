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
        let path = image::path(node);
        let key = Reference::parse(reference)?.store_key();
        let is_named = |image: &Image| {
            image.id == reference || image.tags.contains(&key) || image.digests.contains(&key)
        };
        if image::fetch_all(session, &path).await?.iter().any(is_named) {
            continue;
        }

        ensure!(
            text(&new.spec, "/imagePullPolicy") != "Never",
            "node {node} has no image {reference}: run `coracle image import --node {node} ARCHIVE`"
        );
        let pulled = image::pull_one(session, &path, reference, image::Purpose::Fetch, None).await;
        pulled.with_context(|| {
            format!(
                "nothing was changed, because the new image of {} cannot be pulled",
                new.service
            )
        })?;
    }
    Ok(())
}
