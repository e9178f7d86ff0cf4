//! The copies of imported images: waits for the second one, and finds those that a node has alone.

use anyhow::bail;
use coracle_applications::project::if_allowed;
use coracle_client::{Client, ClientError, optional};
use coracle_kubectl::connect::retrying;
use coracle_oci::Image;
use coracle_records::imported_images::{
    Cause, NAME, NAMESPACE, NameState, NodeReport, Record, Refusal,
};
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A copy gets this long, and its time at the rate of a poor link.
const WAIT_MIN: Duration = Duration::from_mins(2);
const BYTES_PER_SECOND_MIN: u64 = 500_000;

async fn fetch(client: &Client) -> Result<Option<ConfigMap>, ClientError> {
    optional(client.get(Some(NAMESPACE), NAME).await)
}

async fn read(client: &Client) -> Result<Record, anyhow::Error> {
    Ok(Record::of(fetch(client).await?.as_ref())?)
}

/// The record is empty for a user who may not read it.
pub async fn read_if_allowed(client: &Client) -> Result<Record, anyhow::Error> {
    let stored = if_allowed(fetch(client).await)?.flatten();
    Ok(Record::of(stored.as_ref())?)
}

/// Waits until each image is on a second node. Where no node can hold one, that is only a warning.
pub async fn await_second(client: &Client, images: &[Image]) -> Result<(), anyhow::Error> {
    let client = &retrying(client, None);
    let bytes: u64 = images.iter().map(|image| image.size_bytes).sum();
    let deadline = Instant::now() + WAIT_MIN + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);

    let ids: BTreeSet<&str> = images.iter().map(|image| image.id.as_str()).collect();
    for id in ids {
        let mut has_announced = false;
        loop {
            let record = read(client).await?;
            let Some(image) = record.images.iter().find(|image| image.id == id) else {
                eprintln!("Warning: the cluster does not keep {id}, so only this node has it.");
                break;
            };
            let title = record.title(image);
            let Some(cause) = image.shortage.as_ref().map(|shortage| &shortage.cause) else {
                eprintln!("{title} is kept on {}.", image.holders.join(" and "));
                break;
            };

            let is_pending = matches!(cause, Cause::Unavailable { .. } | Cause::Copying { .. });
            let has_failed = matches!(
                cause,
                Cause::Refused {
                    refusal: Refusal::Failed(_),
                    ..
                }
            );
            if has_failed || is_pending && Instant::now() >= deadline {
                bail!(
                    "{title} was imported, but has no second copy: {cause}. The cluster keeps trying"
                );
            }
            match cause {
                Cause::Copying { node } if !has_announced => {
                    eprintln!("Copying {title} to node {node}.");
                    has_announced = true;
                }
                Cause::NoOtherNode => {
                    eprintln!("{title} has one copy: {cause}.");
                    break;
                }
                _ if is_pending => {}
                _ => {
                    eprintln!("Warning: {title} has no second copy: {cause}.");
                    break;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// The names of the imported images that `node` has, and none of the other `ready` nodes.
pub async fn only_on(
    client: &Client,
    node: &str,
    ready: &BTreeSet<String>,
) -> Result<BTreeSet<String>, anyhow::Error> {
    let record = read(client).await?;
    let mut names = BTreeSet::new();
    for image in &record.images {
        let mut others = image.holders.iter().filter(|holder| *holder != node);
        if image.holders.iter().any(|holder| holder == node)
            && !others.any(|other| ready.contains(other))
        {
            names.insert(record.title(image).to_owned());
        }
    }

    // Its own image of a tag about which the nodes differ.
    let object = optional(client.get::<Node>(None, node).await)?;
    let report = object.as_ref().and_then(NodeReport::of).unwrap_or_default();
    for name in (record.names.iter()).filter(|name| name.disputed_by.contains(node)) {
        let mut own = report.images.iter();
        if own.any(|image| image.is_original && image.tags.contains(&name.tag)) {
            names.insert(name.tag.clone());
        }
    }
    Ok(names)
}

/// Whether the cluster has an imported image with this full tag.
pub async fn has_tag(client: &Client, tag: &str) -> Result<bool, anyhow::Error> {
    let record = read(client).await?;
    let mut names = record.names.iter();
    Ok(names.any(|name| name.tag == tag && name.state == NameState::Binding))
}
