//! The Manifest that lists the objects of the site's release.

use super::store::delete;
use coracle_channel::site_objects::{get, send};
use coracle_client::{Client, ClientError, ListParams};
use coracle_manifests::manifest::{
    self, COLLECTION, Manifest, ObjectId, Progress, RELEASE, Status,
};
use coracle_manifests::objects::Objects;
use http::Method;

/// It is empty if there is none.
pub async fn read(client: &Client) -> Result<Manifest, ClientError> {
    let found = get(client, &format!("{COLLECTION}/{RELEASE}")).await?;
    let manifest = found.map(serde_json::from_value).transpose();
    Ok(manifest
        .map_err(|error| ClientError::Decode(error.to_string()))?
        .unwrap_or_default())
}

/// The objects that come from folders.
pub async fn of_folders(client: &Client) -> Result<Vec<ObjectId>, ClientError> {
    let (manifests, _) = match client
        .list_at::<Manifest>(COLLECTION, &ListParams::default())
        .await
    {
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        listed => listed?,
    };
    let others = manifests
        .into_iter()
        .filter(|manifest| manifest.metadata.name != RELEASE);
    Ok(others
        .flat_map(|manifest| manifest.status.objects)
        .collect())
}

/// It has no sources, so no manifests folder takes it for its own.
pub async fn write(
    client: &Client,
    node: &str,
    objects: &[ObjectId],
    progress: Progress,
) -> Result<(), ClientError> {
    let path = format!("{COLLECTION}/{RELEASE}");
    if objects.is_empty() {
        return delete(client, &path).await;
    }

    let present = read(client).await?;
    let mut status = Status {
        checksum: coracle_manifests::checksum(&[serde_json::json!(objects)]),
        node: node.to_owned(),
        progress,
        objects: objects.to_vec(),
        conditions: present.status.conditions.clone(),
        ..Status::default()
    };
    status.summarize(&format!("{:.0}", coracle_object::clock::now()));

    let version = present.metadata.resource_version;
    if version.is_empty() {
        let defined = Objects::new(client, manifest::PLURAL)
            .apply(manifest::definition())
            .await;
        defined.map_err(|error| ClientError::Request(error.message))?;
        send(
            client,
            Method::POST,
            COLLECTION,
            &manifest::to_object(RELEASE, None, &status),
        )
        .await?;
    } else if status != present.status {
        send(
            client,
            Method::PUT,
            &path,
            &manifest::to_object(RELEASE, Some(&version), &status),
        )
        .await?;
    }
    Ok(())
}
