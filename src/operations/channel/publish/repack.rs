//! Repacks images as OCI archives with uncompressed layers: one for each name, with all its platforms.
//!
//! Deltas need uncompressed layers. The archive and its digest depend only on the image's name and content, and not on
//! the tool that saved it, so an unchanged image costs no download and restarts no pod.

use super::directory::{OCI_LAYOUT, OCI_MANIFEST, descriptor};
use super::error::{PublishError, at};
use crate::channel::{BLOBS, ImagePlatform, SignedImage};
use crate::{Blob, files};
use coracle_object::json_fields::FieldsMut;
use coracle_oci::Reference;
use coracle_oci::archive_contents::ArchiveContents;
use coracle_oci::media::LAYER_BYTES_MAX;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// `FILE` or `NAME=FILE`.
#[derive(Debug, Clone)]
pub struct ImageInput {
    /// Replaces the names in the archive.
    pub name: Option<String>,
    pub path: PathBuf,
}

impl From<PathBuf> for ImageInput {
    fn from(path: PathBuf) -> ImageInput {
        match path.to_str().and_then(|text| text.split_once('=')) {
            Some((name, file)) if !path.exists() => ImageInput {
                name: Some(name.to_owned()),
                path: file.into(),
            },
            _ => ImageInput { name: None, path },
        }
    }
}

/// An image for one platform. Its blobs are in the scratch directory.
#[derive(Clone)]
struct Variant {
    platform: ImagePlatform,
    configuration: Blob,
    layers: Vec<Blob>,
}

pub(super) struct RepackedImage {
    pub signed: SignedImage,
    index: Blob,
    /// In the order of the archive.
    pub blobs: Vec<Blob>,
}

pub(super) fn read_images(
    inputs: &[ImageInput],
    scratch: &Path,
) -> Result<Vec<RepackedImage>, PublishError> {
    let mut by_name = BTreeMap::new();
    for input in inputs {
        unpack(input, scratch, &mut by_name)?;
    }
    by_name
        .into_iter()
        .map(|(name, variants)| assemble(name, variants, scratch))
        .collect()
}

fn store(scratch: &Path, bytes: &[u8]) -> Result<Blob, PublishError> {
    files::store(scratch, |file| file.write_all(bytes)).map_err(at(scratch))
}

fn unpack(
    input: &ImageInput,
    scratch: &Path,
    by_name: &mut BTreeMap<String, Vec<Variant>>,
) -> Result<(), PublishError> {
    let path = &input.path;
    let invalid = |cause| PublishError::Image {
        what: path.display().to_string(),
        cause: Box::new(cause),
    };
    let archive = ArchiveContents::read(scratch, &mut File::open(path).map_err(at(path))?)
        .map_err(invalid)?;

    for mut image in archive.images().map_err(invalid)? {
        let mut names = Vec::new();
        for name in input.name.clone().map_or(image.names, |name| vec![name]) {
            names.extend(Reference::parse(&name).map_err(invalid)?.with_tag());
        }
        if names.is_empty() {
            return Err(PublishError::UnnamedImage(path.clone()));
        }

        let mut layers = Vec::new();
        for layer in image.layers {
            let mut content = archive
                .open_layer(&layer)
                .map_err(invalid)?
                .take(LAYER_BYTES_MAX);
            let blob = files::store(scratch, |out| io::copy(&mut content, out).map(drop))
                .map_err(at(path))?;
            if blob.digest() != layer.diff_id {
                return Err(PublishError::DamagedLayer {
                    path: path.clone(),
                    diff_id: layer.diff_id,
                });
            }
            layers.push(blob);
        }

        // Only some tools write this default.
        if image.architecture == "arm64" && image.variant == "v8" {
            image.variant.clear();
        }
        let configuration = store(scratch, &image.configuration)?;
        let platform = ImagePlatform {
            architecture: image.architecture,
            variant: image.variant,
            id: configuration.digest(),
        };
        let variant = Variant {
            platform,
            configuration,
            layers,
        };
        for name in names {
            by_name.entry(name).or_default().push(variant.clone());
        }
    }
    Ok(())
}

fn assemble(
    name: String,
    mut variants: Vec<Variant>,
    scratch: &Path,
) -> Result<RepackedImage, PublishError> {
    variants.sort_by_key(|variant| variant.platform.to_string());
    variants.dedup_by(|a, b| a.platform == b.platform);

    let mut blobs = Vec::new();
    let mut entries = Vec::new();
    let mut platforms: Vec<ImagePlatform> = Vec::new();
    for Variant {
        platform,
        configuration,
        layers,
    } in variants
    {
        let architecture = platform.to_string();
        if platforms.last().map(ToString::to_string).as_ref() == Some(&architecture) {
            return Err(PublishError::AmbiguousImage { name, architecture });
        }

        let descriptors = layers
            .iter()
            .map(|layer| descriptor("application/vnd.oci.image.layer.v1.tar", layer));
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": OCI_MANIFEST,
            "config": descriptor("application/vnd.oci.image.config.v1+json", &configuration),
            "layers": descriptors.collect::<Vec<_>>(),
        });
        let manifest = store(scratch, manifest.to_string().as_bytes())?;

        let mut entry = descriptor(OCI_MANIFEST, &manifest);
        if !platform.architecture.is_empty() {
            entry.set("platform", json!({"os": "linux", "architecture": platform.architecture, "variant": platform.variant}));
        }
        entries.push(entry);
        platforms.push(platform);
        blobs.extend(layers.into_iter().chain([configuration, manifest]));
    }

    let index = json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": entries});
    let index = store(scratch, index.to_string().as_bytes())?;
    let mut seen = BTreeSet::new();
    blobs.retain(|blob| seen.insert(blob.sha256));
    Ok(RepackedImage {
        signed: SignedImage {
            name,
            digest: index.digest(),
            platforms,
        },
        index,
        blobs,
    })
}

impl RepackedImage {
    pub fn shared_bytes(&self, other: &RepackedImage) -> u64 {
        let shared = self.blobs.iter().filter(|blob| other.blobs.contains(blob));
        shared.map(|blob| blob.bytes).sum()
    }

    /// An import records the image as `name`, and by its digest.
    pub fn write_archive(&self, name: &str, scratch: &Path, path: &Path) -> io::Result<()> {
        let mut archive = tar::Builder::new(io::BufWriter::new(File::create(path)?));
        let mut append = |name: &str, bytes: u64, content: &mut dyn Read| {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes);
            header.set_mode(0o644);
            archive.append_data(&mut header, name, content)
        };
        for blob in self.blobs.iter().chain([&self.index]) {
            append(
                &format!("{BLOBS}/{}", blob.name()),
                blob.bytes,
                &mut File::open(scratch.join(blob.name()))?,
            )?;
        }

        let mut entry = descriptor(OCI_INDEX, &self.index);
        entry.set(["annotations", "io.containerd.image.name"], name);
        let index = json!({"schemaVersion": 2, "manifests": [entry]}).to_string();
        for (name, mut content) in [("index.json", index.as_bytes()), ("oci-layout", OCI_LAYOUT)] {
            append(name, content.len() as u64, &mut content)?;
        }
        archive.into_inner()?.flush()
    }
}
