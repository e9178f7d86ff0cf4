//! An image's JSON documents by digest, whoever sent them.

use super::platform;
use coracle_oci::digest::Digest;
use coracle_oci::manifest::{self, Descriptor, Manifest};
use coracle_oci::{ImageError, Reference};
use std::collections::BTreeMap;

/// Maximum nesting of indexes.
pub(super) const INDEX_DEPTH_MAX: usize = 4;

/// An image's manifest, selected for this machine.
pub struct ResolvedManifest {
    /// Digest of the manifest or index that the name points to.
    pub top_digest: Digest,
    /// The index states the image's platform.
    pub platform_is_stated: bool,
    pub config: Descriptor,
    pub layers: Vec<Descriptor>,
    /// The manifest and the indexes that lead to it, as received.
    pub documents: Vec<String>,
    /// The image's configuration, if another node sent it.
    pub configuration: Option<String>,
}

/// The image for this machine, according to a manifest or an index.
pub enum ManifestContent {
    Image {
        config: Descriptor,
        layers: Vec<Descriptor>,
    },
    /// The image's manifest or a further index.
    Index {
        chosen: Digest,
        platform_is_stated: bool,
    },
}

/// Reads a manifest or an index of the image `what`.
pub fn read_manifest(bytes: &[u8], what: &str) -> Result<ManifestContent, ImageError> {
    let manifest = Manifest::parse(bytes, &format!("manifest of {what}"))?;
    if let Some(config) = manifest.config {
        return Ok(ManifestContent::Image {
            config,
            layers: manifest.layers,
        });
    }
    let entries = manifest.manifests.unwrap_or_default();
    let chosen = platform::choose(&entries, what)?;
    Ok(ManifestContent::Index {
        platform_is_stated: chosen.platform.is_some(),
        // Validate the digest before it becomes part of a URL.
        chosen: Digest::parse(&chosen.digest, what)?,
    })
}

/// Documents that other nodes sent. Their digests are computed here, so none can be taken for another one.
pub struct Documents(BTreeMap<Digest, String>);

impl Documents {
    pub fn new(texts: Vec<String>) -> Documents {
        let hashed = texts
            .into_iter()
            .filter(|text| text.len() <= manifest::DOCUMENT_BYTES_MAX)
            .map(|text| (Digest::of(text.as_bytes()), text));
        Documents(hashed.collect())
    }

    pub fn get(&self, digest: &Digest) -> Option<&str> {
        self.0.get(digest).map(String::as_str)
    }

    /// Whether the digest in `name` is that of a manifest or an index of the image `id`.
    pub fn leads_to(&self, name: &str, id: &str) -> bool {
        let parsed = Reference::parse(name).ok();
        let manifest = parsed.and_then(|parsed| self.resolve(parsed.digest()?, name));
        manifest.is_some_and(|manifest| manifest.config.digest == id)
    }

    /// The manifest for this machine that `top` leads to; `None` if a document is missing or unsuitable.
    pub fn resolve(&self, top: &Digest, what: &str) -> Option<ResolvedManifest> {
        let mut digest = top.clone();
        let mut is_stated = false;
        let mut documents = Vec::new();
        for _ in 0..INDEX_DEPTH_MAX {
            let text = self.get(&digest)?;
            documents.push(text.to_owned());
            match read_manifest(text.as_bytes(), what).ok()? {
                ManifestContent::Image { config, layers } => {
                    let id = Digest::parse(&config.digest, what).ok()?;
                    return Some(ResolvedManifest {
                        configuration: self.get(&id).map(str::to_owned),
                        top_digest: top.clone(),
                        platform_is_stated: is_stated,
                        config,
                        layers,
                        documents,
                    });
                }
                ManifestContent::Index {
                    chosen,
                    platform_is_stated,
                } => {
                    digest = chosen;
                    is_stated = platform_is_stated;
                }
            }
        }
        None
    }
}
