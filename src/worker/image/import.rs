//! Finds the images in an archive and imports them.

use super::documents::Documents;
use super::durable::Durability;
use super::image_offers::StoredOffer;
use super::layers::ExpectedLayer;
use super::{Images, platform};
use coracle_object::footprint::Footprint;
use coracle_oci::archive::{DockerImage, Spool, blob_name, name_of};
use coracle_oci::digest::Digest;
use coracle_oci::manifest::{self, Configuration, Descriptor, Manifest};
use coracle_oci::{Image, ImageError, Progress, Reference};
use std::collections::BTreeMap;
use std::io::{self, Read};

/// Maximum nesting of indexes in an archive; image builders create one or two levels.
const INDEX_DEPTH_MAX: usize = 4;

/// Maximum number of images in one archive.
const ARCHIVE_IMAGES_MAX: usize = 1000;

/// Maximum memory for the documents of all images in one archive. A shared document counts for each image.
const DOCUMENTS_BYTES_MAX: u64 = 64 << 20;

/// Progress is reported each time this many bytes were read.
const PROGRESS_STEP_BYTES: u64 = 256 * 1024;

/// An image in the archive, not yet unpacked.
struct ArchivedImage {
    id: Digest,
    /// Names by tag and by digest.
    names: Vec<String>,
    configuration: Configuration,
    /// The index states the image's platform.
    platform_is_stated: bool,
    /// Members of the archive, lowest layer first, with the expected digest if the manifest has one.
    layers: Vec<(String, Option<Digest>)>,
    /// Configuration, manifests and indexes, for other nodes.
    documents: Vec<String>,
}

/// Who imports an archive.
#[derive(Clone, Copy)]
pub(super) enum Importer<'a> {
    /// This node may then have the only copy. It proposes the tags to the cluster if the function accepts the image's ID.
    Person(&'a dyn Fn(&str) -> bool),
    /// Another node, which can send it again.
    Node,
    /// A release's follower, which can import it again. A tag that this node already has stays with its image.
    Release,
}

/// Imports all images of the archive. Fails if one is not built for this machine.
pub(super) fn import(
    images: &Images,
    spool: &Spool,
    importer: Importer<'_>,
    progress: &(dyn Fn(Progress) + Send + Sync),
) -> Result<Vec<Image>, ImageError> {
    find_images(spool)?
        .into_iter()
        .map(|found| import_image(images, spool, found, importer, progress))
        .collect()
}

/// Counts the images without importing them.
pub(super) fn count_images(spool: &Spool) -> Result<usize, ImageError> {
    find_images(spool).map(|found| found.len())
}

fn find_images(spool: &Spool) -> Result<Vec<ArchivedImage>, ImageError> {
    if spool.has("index.json") {
        match oci_images(spool) {
            Err(ImageError::Unnamed) if spool.has("manifest.json") => docker_images(spool),
            found => found,
        }
    } else if spool.has("manifest.json") {
        docker_images(spool)
    } else {
        Err(ImageError::Archive {
            why: "it has neither index.json (OCI) nor manifest.json (docker save)".to_owned(),
        })
    }
}

fn import_image(
    images: &Images,
    spool: &Spool,
    mut found: ArchivedImage,
    importer: Importer<'_>,
    progress: &(dyn Fn(Progress) + Send + Sync),
) -> Result<Image, ImageError> {
    let what = found.names.first().cloned().unwrap_or_default();
    progress(Progress::Resolving {
        reference: what.clone(),
    });
    if !found.platform_is_stated {
        platform::check(&found.configuration.platform, &what).map_err(ImageError::in_archive)?;
    }
    let diff_ids = found.configuration.diff_ids(found.layers.len(), &what)?;
    let _pin = images.pin(&diff_ids);
    for (diff_id, (member, promised)) in diff_ids.iter().zip(&found.layers) {
        let digest = diff_id.to_string();
        if images.layers.is_complete(diff_id) {
            progress(Progress::Present { digest });
            continue;
        }
        let (file, total_bytes, _) = spool.open_member(member)?;
        let expected = ExpectedLayer {
            diff_id: diff_id.clone(),
            transferred: promised.clone(),
            transferred_bytes: total_bytes,
        };
        let tell = |done_bytes| {
            progress(Progress::Layer {
                digest: digest.clone(),
                done_bytes,
                total_bytes,
            });
        };
        images.layers.add(
            &expected,
            ProgressReader::new(file, total_bytes, &tell),
            None,
            Durability::Synced,
        )?;
        tell(total_bytes);
    }
    // Layers from a pod's pull may take long, and the lock must not wait for them.
    images.layers.sync(&diff_ids)?;

    // The cluster's record must not move the tags back before the image and the proposal are both stored.
    let mut cluster = images.cluster.lock();
    if matches!(importer, Importer::Person(is_new) if is_new(&found.id.to_string())) {
        cluster.propose(&found.names)?;
    }
    if matches!(importer, Importer::Release) {
        let state = images.state();
        found
            .names
            .retain(|name| state.records.resolve(name).is_none());
    }
    let image = images.record(
        &found.id.to_string(),
        &diff_ids,
        found.configuration.into_image_config(),
        &found.names,
        Durability::Synced,
    )?;
    let offer = StoredOffer {
        is_public: true,
        is_imported: true,
        is_replaceable: Some(!matches!(importer, Importer::Person(_))),
        documents: found.documents,
        ..StoredOffer::default()
    };
    images.offers.try_store(&image.id, &offer)?;
    drop(cluster);
    if matches!(importer, Importer::Release) {
        images.offers.attribute_to_release(&image.id);
    }
    progress(Progress::Done {
        image: Box::new(image.clone()),
    });
    Ok(image.only_named(&found.names))
}

fn docker_images(spool: &Spool) -> Result<Vec<ArchivedImage>, ImageError> {
    let (bytes, _) = spool.read_document("manifest.json")?;
    let entries: Vec<DockerImage> = manifest::parse(&bytes, "manifest.json in the archive")?;
    check_count(entries.len())?;
    let (mut found, mut used) = (Vec::new(), 0);
    for entry in entries {
        let mut names = Vec::new();
        for tag in entry.repo_tags.iter().flatten() {
            names.extend(Reference::parse(tag)?.with_tag());
        }
        if names.is_empty() && entry.coracle_digests.is_empty() {
            return Err(ImageError::Unnamed);
        }
        let (bytes, id) = spool.read_document(&entry.config)?;
        charge(&mut used, &bytes)?;
        let what = format!("{} in the archive", entry.config);
        // The file's name is its digest: `<hex>.json` or `blobs/sha256/<hex>`.
        let stem = entry.config.rsplit('/').next().unwrap_or_default();
        if let Some(named) = Digest::from_hex(stem.strip_suffix(".json").unwrap_or(stem)) {
            named.verify(&id, &what)?;
        }

        let manifests = Documents::new(entry.coracle_manifests.clone());
        let mut platform_is_stated = false;
        for name in &entry.coracle_digests {
            let name = Reference::parse(name)?;
            let key = name.store_key();
            if name.digest() == Some(&id) {
                // An image is found by its ID without such a name.
                if names.is_empty() {
                    names.push(key);
                }
            } else if manifests.leads_to(&key, &id.to_string()) {
                // The manifests lead to this image only on a machine that runs it.
                let manifest = name.digest().and_then(|top| manifests.resolve(top, &key));
                platform_is_stated |= manifest.is_some_and(|found| found.platform_is_stated);
                names.push(key);
            }
        }

        found.push(ArchivedImage {
            id,
            names,
            configuration: manifest::parse(&bytes, &what)?,
            platform_is_stated,
            // Docker's format has no digests of layers; they are verified by the configuration's diff IDs.
            layers: entry
                .layers
                .into_iter()
                .map(|layer| (layer, None))
                .collect(),
            documents: (entry.coracle_manifests.into_iter())
                .chain(String::from_utf8(bytes))
                .collect(),
        });
    }
    Ok(found)
}

fn oci_images(spool: &Spool) -> Result<Vec<ArchivedImage>, ImageError> {
    let (bytes, _) = spool.read_document("index.json")?;
    let index = Manifest::parse(&bytes, "index.json in the archive")?;
    let entries = index.manifests.unwrap_or_default();
    check_count(entries.len())?;
    // Entries with the same name are one image for several platforms.
    let mut by_name: BTreeMap<String, Vec<Descriptor>> = BTreeMap::new();
    for entry in entries {
        if let Some(name) = name_of(&entry) {
            by_name.entry(name).or_default().push(entry);
        }
    }
    if by_name.is_empty() {
        return Err(ImageError::Unnamed);
    }
    let mut used = 0;
    by_name
        .into_iter()
        .map(|(name, entries)| oci_image(spool, &name, &entries, &mut used))
        .collect()
}

fn oci_image(
    spool: &Spool,
    name: &str,
    entries: &[Descriptor],
    used: &mut u64,
) -> Result<ArchivedImage, ImageError> {
    let parsed = Reference::parse(name)?;
    let top = choose_saved(spool, entries, name, used)?;
    let mut platform_is_stated = top.platform.is_some();
    let top_digest = Digest::parse(&top.digest, name)?;
    let mut digest = top_digest.clone();
    let mut documents = Vec::new();
    for _ in 0..INDEX_DEPTH_MAX {
        let bytes = spool.read_blob(&digest)?;
        charge(used, &bytes)?;
        let document = Manifest::parse(&bytes, &blob_name(&digest))?;
        documents.extend(String::from_utf8(bytes));
        let Some(config) = document.config else {
            let entries = document.manifests.unwrap_or_default();
            let chosen = choose_saved(spool, &entries, name, used)?;
            platform_is_stated = chosen.platform.is_some();
            digest = Digest::parse(&chosen.digest, name)?;
            continue;
        };
        let id = Digest::parse(&config.digest, name)?;
        let bytes = spool.read_blob(&id)?;
        charge(used, &bytes)?;
        let configuration = manifest::parse(&bytes, &format!("configuration of {name}"))?;
        documents.extend(String::from_utf8(bytes));
        let layers = document
            .layers
            .iter()
            .map(|layer| {
                let digest = Digest::parse(&layer.digest, name)?;
                Ok((blob_name(&digest), Some(digest)))
            })
            .collect::<Result<_, ImageError>>()?;
        let mut names: Vec<String> = parsed.with_tag().into_iter().collect();
        names.push(parsed.with_digest(&top_digest));
        return Ok(ArchivedImage {
            id,
            names,
            configuration,
            platform_is_stated,
            layers,
            documents,
        });
    }
    Err(ImageError::Archive {
        why: format!("its indexes are nested more than {INDEX_DEPTH_MAX} deep"),
    })
}

/// Selects the entry for this machine among those whose content is in the archive.
fn choose_saved(
    spool: &Spool,
    entries: &[Descriptor],
    name: &str,
    used: &mut u64,
) -> Result<Descriptor, ImageError> {
    // The caller counts the chosen document.
    if let Ok(best) = platform::choose(entries, name)
        && is_saved(spool, best, &mut 0)?
    {
        return Ok(best.clone());
    }

    let mut saved = Vec::new();
    for entry in entries {
        let is_attestation = entry
            .platform
            .as_ref()
            .is_some_and(|platform| platform.os == "unknown");
        if !is_attestation && is_saved(spool, entry, used)? {
            saved.push(entry.clone());
        }
    }

    // Without any complete image, the import names the member that it misses.
    let candidates = if saved.is_empty() { entries } else { &saved };
    platform::choose(candidates, name)
        .cloned()
        .map_err(ImageError::in_archive)
}

fn is_saved(spool: &Spool, entry: &Descriptor, used: &mut u64) -> Result<bool, ImageError> {
    if !spool.has_blob(entry) {
        return Ok(false);
    }

    let digest = Digest::parse(&entry.digest, "an index")?;
    let bytes = spool.read_blob(&digest)?;
    charge(used, &bytes)?;
    Ok(spool.has_content_of(&Manifest::parse(&bytes, &blob_name(&digest))?))
}

/// Counts a document, which is kept both as text and decoded.
fn charge(used: &mut u64, document: &[u8]) -> Result<(), ImageError> {
    *used += document.len() as u64 + Footprint::of_json(document).total();
    if *used > DOCUMENTS_BYTES_MAX {
        return Err(ImageError::Limit {
            what: "decoded bytes of the archive's manifests and configurations".to_owned(),
            value: *used,
            limit: DOCUMENTS_BYTES_MAX,
        });
    }
    Ok(())
}

fn check_count(count: usize) -> Result<(), ImageError> {
    if count == 0 {
        return Err(ImageError::Archive {
            why: "it lists no images".to_owned(),
        });
    }
    if count > ARCHIVE_IMAGES_MAX {
        return Err(ImageError::Limit {
            what: "images in the archive".to_owned(),
            value: count as u64,
            limit: ARCHIVE_IMAGES_MAX as u64,
        });
    }
    Ok(())
}

/// A reader that reports the number of bytes read from time to time.
pub(super) struct ProgressReader<'a, R> {
    inner: R,
    report: &'a dyn Fn(u64),
    done: u64,
    reported: u64,
    /// Never reported here: the caller does that once the layer is verified. 0 if unknown.
    total: u64,
}

impl<'a, R: Read> ProgressReader<'a, R> {
    pub fn new(inner: R, total: u64, report: &'a dyn Fn(u64)) -> ProgressReader<'a, R> {
        ProgressReader {
            inner,
            report,
            done: 0,
            reported: 0,
            total,
        }
    }
}

impl<R: Read> Read for ProgressReader<'_, R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buf)?;
        self.done += count as u64;
        if self.done - self.reported >= PROGRESS_STEP_BYTES && self.done != self.total {
            self.reported = self.done;
            (self.report)(self.done);
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_step_of_a_layer_is_not_reported() {
        let reports = std::cell::RefCell::new(Vec::new());
        let report = |done| reports.borrow_mut().push(done);
        let mut reader = ProgressReader::new(io::repeat(0), 2 * PROGRESS_STEP_BYTES, &report);
        let mut step = vec![0; PROGRESS_STEP_BYTES as usize];
        reader.read_exact(&mut step).unwrap();
        reader.read_exact(&mut step).unwrap();
        assert_eq!(*reports.borrow(), [PROGRESS_STEP_BYTES]);
    }

    #[test]
    fn a_tag_alone_is_not_a_name() {
        let entry = |key: &str, value: &str| Descriptor {
            media_type: String::new(),
            digest: String::new(),
            size: 0,
            platform: None,
            annotations: Some(BTreeMap::from([(key.to_owned(), value.to_owned())])),
        };
        for (key, value, named) in [
            ("org.opencontainers.image.ref.name", "latest", false),
            ("org.opencontainers.image.ref.name", "busybox:1.36", true),
            ("org.opencontainers.image.ref.name", "ghcr.io/a/b", true),
            ("io.containerd.image.name", "busybox", true),
            ("something.else", "busybox:1", false),
        ] {
            assert_eq!(
                name_of(&entry(key, value)).is_some(),
                named,
                "{key}={value}"
            );
        }
    }

    #[test]
    fn a_shared_document_counts_for_each_image() {
        let config = r#"{"rootfs": {"diff_ids": []}}"#.to_owned() + &" ".repeat(1 << 20);
        let entries = [r#"{"Config": "c", "RepoTags": ["a:1"], "Layers": []}"#; 40].join(",");
        let mut archive = tar::Builder::new(Vec::new());
        for (name, text) in [("c", config), ("manifest.json", format!("[{entries}]"))] {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            archive
                .append_data(&mut header, name, text.as_bytes())
                .unwrap();
        }
        let (tmp, archive) = (tempfile::tempdir().unwrap(), archive.into_inner().unwrap());
        let spool = Spool::read(tmp.path(), &mut archive.as_slice()).unwrap();
        let error = count_images(&spool).unwrap_err();
        assert!(matches!(error, ImageError::Limit { .. }), "{error}");
    }
}
