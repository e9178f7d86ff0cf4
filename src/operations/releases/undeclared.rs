//! Notices a copy of a channel that no longer declares a value which its releases mention.

use crate::source::Visit;
use anyhow::{Context, ensure};
use coracle_channel::channel::{Channel, Release};
use coracle_channel::files;
use coracle_channel::history::{History, Regression};
use coracle_channel::render::ObjectList;
use coracle_channel::values::substitute;
use futures::TryStreamExt;
use std::collections::{BTreeMap, BTreeSet};

/// Twice the size that `release build` allows.
const OBJECTS_BYTES_MAX: u64 = 32 << 20;

/// Looks for the placeholders of names that a later copy no longer declares. Without such names it reads nothing.
pub async fn find_undeclared(
    history: &History,
    channel: &Channel,
    visit: &Visit,
) -> Result<Option<Regression>, anyhow::Error> {
    let mut forgotten: BTreeSet<String> = history.declared_names().map(str::to_owned).collect();
    for declaration in &channel.declared {
        forgotten.remove(&declaration.name);
    }
    if forgotten.is_empty() {
        return Ok(None);
    }

    for release in channel.releases.iter().rev() {
        let mut mentioned = placeholders(release, visit).await?;
        mentioned.retain(|name| release.values.iter().all(|value| value.name != *name));
        if let Some(name) = mentioned.intersection(&forgotten).next() {
            return Ok(Some(Regression::Undeclared {
                number: release.number,
                name: name.clone(),
            }));
        }
    }
    Ok(None)
}

async fn placeholders(release: &Release, visit: &Visit) -> Result<BTreeSet<String>, anyhow::Error> {
    let file = release.objects()?;
    let blob = &file.encodings.last().context("a file is empty")?.blob;
    ensure!(
        blob.bytes.max(file.content.bytes) <= OBJECTS_BYTES_MAX,
        "the objects of a release are too large"
    );

    let (_, mut chunks) = visit.blob(blob, 0).await?;
    let mut encoded = Vec::new();
    while encoded.len() as u64 <= blob.bytes
        && let Some(chunk) = chunks.try_next().await?
    {
        encoded.extend(chunk);
    }
    ensure!(
        coracle_channel::Blob::of(&encoded) == *blob,
        "the file {} is damaged",
        blob.name()
    );

    let mut content = vec![0; file.content.bytes as usize];
    files::decode_from(encoded.as_slice(), None, &mut content.as_mut_slice())?;
    let mut objects: ObjectList = serde_json::from_slice(&content)?;
    Ok(substitute(&mut objects.items, &BTreeMap::new())?)
}
