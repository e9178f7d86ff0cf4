//! Stores a file in the channel: compressed, and as deltas against files that sites may have.

use super::Publisher;
use super::error::{PublishError, at};
use crate::channel::{Encoding, File, Release, Role, repository};
use crate::{Blob, files};
use std::io::Write;
use std::path::{Path, PathBuf};

/// A new file gets deltas against this many releases, and against the newest one that all sites take.
const DELTA_RELEASES: usize = 3;

/// The path of the encoding that needs no base.
fn whole(blobs: &Path, file: &File) -> Result<PathBuf, PublishError> {
    let blob = file.blobs().last().unwrap_or(&file.content);
    let path = blobs.join(blob.name());
    if files::is_intact(blobs, blob) {
        Ok(path)
    } else {
        Err(PublishError::DamagedBlob(path))
    }
}

pub(super) fn read_json<T: serde::de::DeserializeOwned>(
    blobs: &Path,
    file: &File,
) -> Result<T, PublishError> {
    let path = whole(blobs, file)?;
    let mut bytes = Vec::new();
    files::decode(&path, None, &mut bytes).map_err(at(&path))?;
    Ok(serde_json::from_slice(&bytes)?)
}

/// The bytes that a site downloads for `release` if it has the files of `running`.
pub(super) fn download_bytes(release: &Release, running: Option<&Release>) -> u64 {
    let files = running.into_iter().flat_map(|running| &running.files);
    let mut present: Vec<&Blob> = files.map(|file| &file.content).collect();

    let mut bytes = 0;
    for file in &release.files {
        if !present.contains(&&file.content) {
            let mut encodings = file.encodings.iter();
            let usable = encodings.find(|encoding| {
                encoding
                    .base
                    .as_ref()
                    .is_none_or(|base| present.contains(&base))
            });
            bytes += usable.map_or(0, |encoding| encoding.blob.bytes);
            present.push(&file.content);
        }
    }
    bytes
}

fn is_related(old: &Role, new: &Role) -> bool {
    match (old, new) {
        (Role::Image(old), Role::Image(new)) => old
            .iter()
            .any(|old| new.iter().any(|new| repository(old) == repository(new))),
        _ => old == new,
    }
}

impl Publisher {
    /// The earlier versions of a file.
    pub fn bases(&self, role: &Role) -> Vec<&File> {
        let newest = self.channel.releases.iter().rev().take(DELTA_RELEASES);
        let files = newest
            .chain(self.channel.release_for(99))
            .flat_map(|release| &release.files);
        files.filter(|file| is_related(&file.role, role)).collect()
    }

    pub(super) fn add_bytes(
        &self,
        role: Role,
        bytes: &[u8],
        bases: &[&File],
    ) -> Result<File, PublishError> {
        let content =
            files::store(&self.scratch, |file| file.write_all(bytes)).map_err(at(&self.scratch))?;
        self.add_file(role, &self.scratch.join(content.name()), bases)
    }

    pub(super) fn add_file(
        &self,
        role: Role,
        path: &Path,
        bases: &[&File],
    ) -> Result<File, PublishError> {
        let content = files::describe(path).map_err(at(path))?;
        let encode = |base: Option<&Path>| {
            files::store(&self.blobs, |out| files::encode(path, base, out)).map_err(at(&self.blobs))
        };

        // A file that is in the channel already keeps its encodings.
        let unchanged = bases.iter().filter(|old| old.content == content);
        let existing = |base: Option<&Blob>| {
            let mut encodings = unchanged.clone().flat_map(|old| &old.encodings);
            encodings
                .find(|encoding| {
                    encoding.base.as_ref() == base && files::is_intact(&self.blobs, &encoding.blob)
                })
                .cloned()
        };
        let compressed = match existing(None) {
            Some(encoding) => encoding,
            None => Encoding {
                base: None,
                blob: encode(None)?,
            },
        };

        let mut encodings = Vec::new();
        let mut done = vec![&content];
        for old in bases {
            if done.contains(&&old.content) {
                continue;
            }
            done.push(&old.content);

            if let Some(encoding) = existing(Some(&old.content)) {
                encodings.push(encoding);
            // A damaged base only costs its delta. `build` warns of it.
            } else if let Ok(stored) = whole(&self.blobs, old) {
                let base = self.scratch.join("base");
                std::fs::File::create(&base)
                    .and_then(|mut out| files::decode(&stored, None, &mut out))
                    .map_err(at(&base))?;
                encodings.push(Encoding {
                    base: Some(old.content.clone()),
                    blob: encode(Some(&base))?,
                });
            }
        }

        encodings.retain(|encoding| encoding.blob.bytes < compressed.blob.bytes);
        encodings.sort_by_key(|encoding| encoding.blob.bytes);
        encodings.push(compressed);
        Ok(File {
            role,
            content,
            encodings,
            architecture: None,
        })
    }
}
