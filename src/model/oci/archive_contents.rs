//! Lists the images of an archive for all platforms, for tools that repack them. It needs no image store.

use super::archive::{Spool, blob_name};
use super::decompress::decompress;
use super::digest::Digest;
use super::manifest::{self, Configuration, Descriptor, DescriptorPlatform, Manifest};
use super::{ImageError, media};
use crate::archive::{DockerImage, name_of};
use std::io::Read;
use std::path::Path;

/// Maximum number of manifests and indexes that are read.
const MANIFESTS_MAX: usize = 1000;

/// An image for one platform.
#[derive(Debug, Clone)]
pub struct PlatformImage {
    /// As the archive writes them. There may be none.
    pub names: Vec<String>,
    /// Empty if the image does not state it.
    pub architecture: String,
    pub variant: String,
    pub configuration: Vec<u8>,
    /// The lowest first.
    pub layers: Vec<ArchivedLayer>,
}

#[derive(Debug, Clone)]
pub struct ArchivedLayer {
    /// The digest that the uncompressed layer must have.
    pub diff_id: String,
    member: String,
}

pub struct ArchiveContents(Spool);

impl ArchiveContents {
    /// Reads an OCI or docker archive, compressed or not, into a temporary directory in `tmp`.
    pub fn read(tmp: &Path, stream: &mut dyn Read) -> Result<ArchiveContents, ImageError> {
        Spool::read(tmp, stream).map(ArchiveContents)
    }

    /// Returns the images for Linux, without attestations.
    pub fn images(&self) -> Result<Vec<PlatformImage>, ImageError> {
        let mut images = Vec::new();
        if self.0.has("index.json") {
            images = self.oci_images()?;
        }
        if self.0.has("manifest.json") && images.iter().all(|image| image.names.is_empty()) {
            images = self.docker_images()?;
        }

        if images.is_empty() {
            return Err(ImageError::Archive {
                why: "neither an index.json (OCI) nor a manifest.json (docker save) lists a complete image for Linux".to_owned(),
            });
        }
        Ok(images)
    }

    /// Returns the uncompressed layer. The caller must verify its digest.
    pub fn open_layer(&self, layer: &ArchivedLayer) -> Result<Box<dyn Read>, ImageError> {
        let (file, _, _) = self.0.open_member(&layer.member)?;
        decompress(file).map_err(|error| ImageError::io("read", Path::new(&layer.member), error))
    }

    fn docker_images(&self) -> Result<Vec<PlatformImage>, ImageError> {
        let (bytes, _) = self.0.read_document("manifest.json")?;
        let entries: Vec<DockerImage> = manifest::parse(&bytes, "manifest.json in the archive")?;
        check_count(entries.len())?;

        let mut images = Vec::new();
        for entry in entries {
            let (configuration, id) = self.0.read_document(&entry.config)?;
            let file_name = entry.config.rsplit('/').next().unwrap_or_default();
            if let Some(named) = Digest::from_hex(file_name.trim_end_matches(".json")) {
                named.verify(&id, &entry.config)?;
            }
            let names = entry.repo_tags.unwrap_or_default();
            images.extend(describe(names, None, configuration, entry.layers)?);
        }
        Ok(images)
    }

    fn oci_images(&self) -> Result<Vec<PlatformImage>, ImageError> {
        let (bytes, _) = self.0.read_document("index.json")?;
        let index = Manifest::parse(&bytes, "index.json in the archive")?;

        let mut images = Vec::new();
        let mut count = 0;
        for top in index.manifests.unwrap_or_default() {
            let names = Vec::from_iter(name_of(&top));
            let mut pending = vec![top];
            while let Some(entry) = pending.pop() {
                count += 1;
                check_count(count + pending.len())?;

                // `docker save` keeps the whole index of an image, but only the platforms that were pulled.
                let digest = Digest::parse(&entry.digest, "an index")?;
                if !self.0.has(&blob_name(&digest)) {
                    continue;
                }
                let document = Manifest::parse(&self.0.read_blob(&digest)?, &entry.digest)?;
                images.extend(self.oci_image(&names, entry, &document)?);
                pending.extend(document.manifests.unwrap_or_default());
            }
        }
        Ok(images)
    }

    fn oci_image(
        &self,
        names: &[String],
        entry: Descriptor,
        document: &Manifest,
    ) -> Result<Option<PlatformImage>, ImageError> {
        let what = &entry.digest;
        let Some(config) = &document.config else {
            return Ok(None);
        };
        let is_runnable = media::check_configuration(&config.media_type, what).is_ok()
            && document
                .layers
                .iter()
                .all(|layer| media::check_layer(&layer.media_type, what).is_ok());

        let id = Digest::parse(&config.digest, what)?;
        let mut members = Vec::new();
        for layer in &document.layers {
            members.push(blob_name(&Digest::parse(&layer.digest, what)?));
        }
        if !is_runnable || !self.0.has_content_of(document) {
            return Ok(None);
        }
        describe(
            names.to_vec(),
            entry.platform,
            self.0.read_blob(&id)?,
            members,
        )
    }
}

/// Returns `None` if the image is not for Linux. A platform that an index has `stated` overrides the configuration's.
fn describe(
    names: Vec<String>,
    stated: Option<DescriptorPlatform>,
    configuration: Vec<u8>,
    members: Vec<String>,
) -> Result<Option<PlatformImage>, ImageError> {
    let what = "the configuration of an image";
    let parsed: Configuration = manifest::parse(&configuration, what)?;
    let platform = stated.unwrap_or_else(|| parsed.platform.clone());
    if !matches!(platform.os.as_str(), "linux" | "") {
        return Ok(None);
    }

    let diff_ids = parsed.diff_ids(members.len(), what)?;
    let layers = diff_ids
        .iter()
        .zip(members)
        .map(|(diff_id, member)| ArchivedLayer {
            diff_id: diff_id.to_string(),
            member,
        });
    Ok(Some(PlatformImage {
        names,
        architecture: platform.architecture,
        variant: platform.variant,
        configuration,
        layers: layers.collect(),
    }))
}

fn check_count(count: usize) -> Result<(), ImageError> {
    if count > MANIFESTS_MAX {
        return Err(ImageError::Limit {
            what: "manifests in the archive".to_owned(),
            value: count as u64,
            limit: MANIFESTS_MAX as u64,
        });
    }
    Ok(())
}
