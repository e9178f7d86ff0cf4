//! Describes a channel for its publisher.

use super::PublishError;
use super::directory::StoredIndex;
use super::encode::download_bytes;
use super::sites::{missing, read_table};
use crate::channel::{BLOBS, Channel, Role, SignedImage};
use crate::values::{Declaration, SiteEntry};
use crate::{PublicKey, files};
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Listing {
    /// The oldest first.
    pub releases: Vec<ListedRelease>,
    pub withdrawn: Vec<u64>,
    /// Empty until the first key change.
    pub trusted_keys: Vec<PublicKey>,
    pub revoked_keys: Vec<PublicKey>,
    pub damaged_files: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedRelease {
    pub number: u64,
    pub share: u8,
    /// The download of a new site.
    pub bytes: u64,
    /// The download of a site that runs the release before it.
    pub delta_bytes: u64,
    pub images: Vec<SignedImage>,
    /// The names of its images and binaries.
    pub contents: Vec<String>,
    pub values: Vec<Declaration>,
    pub min_version: Option<String>,
}

#[derive(Debug, Serialize)]
pub struct ListedSite {
    pub name: String,
    pub key: String,
    pub values: BTreeMap<String, String>,
    /// Their names.
    pub secrets: Vec<String>,
    /// Names that the newest release needs.
    #[serde(skip)]
    pub required: Vec<String>,
    /// Those of them that the site lacks.
    pub missing: Vec<String>,
}

pub(super) fn describe_releases(channel: &Channel) -> Vec<ListedRelease> {
    let mut listed = Vec::new();
    let mut previous = None;
    for release in &channel.releases {
        let mut contents: Vec<String> = release
            .images
            .iter()
            .map(|image| image.name.clone())
            .collect();
        for file in &release.files {
            match &file.role {
                Role::Image(names) if release.images.is_empty() => {
                    contents.extend_from_slice(names);
                }
                Role::Binary(name) => contents.push(name.clone()),
                _ => {}
            }
        }
        contents.extend_from_slice(&release.pulled_images);

        listed.push(ListedRelease {
            number: release.number,
            share: release.share,
            bytes: download_bytes(release, None),
            delta_bytes: download_bytes(release, previous.replace(release)),
            images: release.images.clone(),
            contents,
            values: release.values.clone(),
            min_version: release.min_version.clone(),
        });
    }
    listed
}

pub(super) fn damaged_files(directory: &Path, channel: &Channel) -> Vec<String> {
    let mut blobs = channel.blobs();
    blobs.retain(|blob| !files::is_intact(directory, blob));
    blobs
        .iter()
        .map(|blob| format!("{BLOBS}/{}", blob.name()))
        .collect()
}

/// Verifies all files, and the signature if there is a `signer`.
pub fn list(root: &Path, signer: Option<PublicKey>) -> Result<Listing, PublishError> {
    let StoredIndex { channel, keys, .. } = StoredIndex::read(root, signer)?;
    Ok(Listing {
        releases: describe_releases(&channel),
        withdrawn: channel
            .withdrawn
            .iter()
            .map(|withdrawal| withdrawal.number)
            .collect(),
        trusted_keys: keys.trusted,
        revoked_keys: keys.revoked,
        damaged_files: damaged_files(&root.join(BLOBS), &channel),
    })
}

/// Returns the sites by name, with the values that the next release gets.
pub fn list_sites(root: &Path, signer: Option<PublicKey>) -> Result<Vec<ListedSite>, PublishError> {
    let mut channel = StoredIndex::read(root, signer)?.channel;
    let declarations = channel.releases.pop().unwrap_or_default().values;

    let table = read_table(&root.join(BLOBS), channel.sites.as_ref())?;
    let mut sites: Vec<_> = table
        .into_iter()
        .map(|(key, entry)| ListedSite {
            required: missing(&SiteEntry::default(), &declarations),
            missing: missing(&entry, &declarations),
            name: entry.name,
            key,
            values: entry.values,
            secrets: entry.secrets.into_keys().collect(),
        })
        .collect();
    sites.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(sites)
}
