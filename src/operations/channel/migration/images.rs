//! The images of releases that 0.1.0 has built. Their pods use tags, and the release lists no digests.

use crate::Blob;
use crate::channel::{Channel, Release, Role, SignedImage};
use crate::render::RenderError;
use coracle_object::json_fields::{list, text};
use coracle_oci::Reference;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::path::Path;

/// Of an index or a configuration in an image's archive.
const DOCUMENT_BYTES_MAX: u64 = 4 << 20;

/// Whether pods of such a release use this tag. It must keep its content for sites that go back.
pub fn has_unbound_tag(channel: &Channel, tag: &String) -> bool {
    let releases = channel.releases.iter();
    releases
        .filter(|release| release.images.is_empty())
        .flat_map(|release| &release.files)
        .any(|file| matches!(&file.role, Role::Image(names) if names.contains(tag)))
}

/// The release's images. If it lists none, they are derived from its archives, which the caller has verified.
pub fn images_of(release: &Release, directory: &Path) -> Result<Vec<SignedImage>, RenderError> {
    if !release.images.is_empty() {
        return Ok(release.images.clone());
    }

    let mut digests = BTreeMap::new();
    for file in &release.files {
        if matches!(file.role, Role::Image(_)) {
            let path = directory.join(file.content.name());
            collect_digests(&path, &mut digests)
                .map_err(|cause| RenderError::Unreadable { path, cause })?;
        }
    }

    // A tag with an archive for each processor has no digest that holds on all nodes.
    let images = digests.into_iter().filter_map(|(name, mut digests)| {
        let digest = digests.pop_first().filter(|_| digests.is_empty())?;
        Some(SignedImage {
            name,
            digest,
            platforms: Vec::new(),
        })
    });
    Ok(images.collect())
}

/// Adds the digest that an import records for each tag. The import reports an archive that is incomplete.
fn collect_digests(
    archive: &Path,
    digests: &mut BTreeMap<String, BTreeSet<String>>,
) -> io::Result<()> {
    let mut add = |name: &str, digest: String| {
        if let Some(name) = Reference::parse(name).ok().and_then(|name| name.with_tag()) {
            digests.entry(name).or_default().insert(digest);
        }
    };

    if let Some(index) = read_member(archive, "index.json")? {
        let index: Value = serde_json::from_slice(&index)?;
        for entry in list(&index, "/manifests") {
            let names = [
                "/annotations/io.containerd.image.name",
                "/annotations/org.opencontainers.image.ref.name",
            ]
            .map(|pointer| text(entry, pointer));
            if let Some(name) = names.iter().find(|name| name.contains(['/', ':'])) {
                add(name, text(entry, "/digest").to_owned());
            }
        }
    } else if let Some(manifest) = read_member(archive, "manifest.json")? {
        for entry in serde_json::from_slice::<Vec<Value>>(&manifest)? {
            if let Some(configuration) = read_member(archive, text(&entry, "/Config"))? {
                for tag in list(&entry, "/RepoTags").iter().filter_map(Value::as_str) {
                    add(tag, Blob::of(&configuration).digest());
                }
            }
        }
    }
    Ok(())
}

fn read_member(archive: &Path, name: &str) -> io::Result<Option<Vec<u8>>> {
    let root = Path::new("/");
    for entry in tar::Archive::new(fs::File::open(archive)?).entries_with_seek()? {
        let entry = entry?;
        if entry.header().entry_type().is_file() && root.join(entry.path()?) == root.join(name) {
            let mut bytes = Vec::new();
            entry.take(DOCUMENT_BYTES_MAX).read_to_end(&mut bytes)?;
            return Ok(Some(bytes));
        }
    }
    Ok(None)
}
