//! Changes of the names in the record. No I/O.

use coracle_oci::Reference;
use coracle_records::imported_images::{
    Cause, ImportedImage, Name, NameState, Record, ReportedImage, Shortage,
};
use jiff::Timestamp;

/// Every node holds the record in memory, and it must fit into a ConfigMap.
const NAMES_MAX: usize = 500;
/// Entries of removed names. A node that was off for longer may bring such a name back.
const FORMER_NAMES_MAX: usize = 200;
const DIGESTS_MAX: usize = 4;

#[derive(Debug, thiserror::Error)]
#[error("the cluster has {NAMES_MAX} imported images; remove some with `coracle image rm`")]
pub struct Full;

/// An image on the node that has imported it.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    pub node: &'a str,
    pub architecture: &'a str,
    pub image: &'a ReportedImage,
}

/// Gives `tag` to the image, or adds an image that has only digests.
pub fn insert(
    record: &mut Record,
    tag: Option<&str>,
    state: NameState,
    source: Source<'_>,
    now: Timestamp,
) -> Result<(), Full> {
    let current = record.names.iter().filter(|name| name.is_current());
    let known = tag.and_then(|tag| record.name(tag, source.architecture));
    let count = current.count().max(record.images.len());
    if count >= NAMES_MAX && !known.is_some_and(Name::is_current) {
        return Err(Full);
    }

    insert_image(record, tag, source, now);
    if let Some(tag) = tag {
        (record.names).retain(|name| name.tag != tag || name.architecture != source.architecture);
        record.serial += 1;
        record.names.push(Name {
            tag: tag.to_owned(),
            architecture: source.architecture.to_owned(),
            id: source.image.id.clone(),
            state,
            serial: record.serial,
            ..Name::default()
        });
    }
    Ok(())
}

fn insert_image(record: &mut Record, tag: Option<&str>, source: Source<'_>, now: Timestamp) {
    let (id, architecture) = (&source.image.id, source.architecture);
    let mut digests = source.image.digests.clone();
    digests.retain(|name| is_full_name(name));

    let mut images = record.images.iter_mut();
    if let Some(known) = images.find(|image| image.id == *id && image.architecture == architecture)
    {
        digests.retain(|name| !known.digests.contains(name));
        known.digests.extend(digests);
        known.digests.truncate(DIGESTS_MAX);
        return;
    }

    if digests.is_empty() {
        let name = tag.and_then(|tag| Reference::parse(tag).ok());
        digests.extend(name.map(|name| name.with_digest(id)));
    }
    digests.truncate(DIGESTS_MAX);
    record.images.push(ImportedImage {
        id: id.clone(),
        architecture: architecture.to_owned(),
        size_bytes: source.image.size_bytes,
        digests,
        holders: vec![source.node.to_owned()],
        // Until the leader has looked at it.
        shortage: Some(Shortage {
            since: now,
            cause: Cause::Unavailable { is_wanted: false },
        }),
    });
}

/// Ends the current names that `is_meant` accepts. Removal also drops their images, unless they have another name.
pub fn withdraw(record: &mut Record, state: &NameState, is_meant: impl Fn(&Name) -> bool) {
    let mut ids = Vec::new();
    for name in &mut record.names {
        if name.is_current() && is_meant(name) {
            record.serial += 1;
            name.serial = record.serial;
            name.state = state.clone();
            name.disputed_by.clear();
            ids.push(name.id.clone());
        }
    }
    if *state == NameState::Removed {
        drop_nameless(record, |image| ids.contains(&image.id));
    }

    record.names.sort_by_key(|name| name.serial);
    let former = record.names.iter().filter(|name| !name.is_current());
    let mut excess = former.count().saturating_sub(FORMER_NAMES_MAX);
    record.names.retain(|name| {
        let is_dropped = excess > 0 && !name.is_current();
        excess -= usize::from(is_dropped);
        !is_dropped
    });
}

pub fn is_nameless(record: &Record, image: &ImportedImage) -> bool {
    record.tags(image).next().is_none()
}

pub fn drop_nameless(record: &mut Record, may_go: impl Fn(&ImportedImage) -> bool) {
    let mut images = std::mem::take(&mut record.images);
    images.retain(|image| !(is_nameless(record, image) && may_go(image)));
    record.images = images;
}

/// What an agent reports is unchecked text.
pub fn is_full_name(name: &str) -> bool {
    Reference::parse(name).is_ok_and(|parsed| parsed.store_key() == name)
}

pub fn is_id(id: &str) -> bool {
    is_full_name(&format!("localhost/image@{id}"))
}
