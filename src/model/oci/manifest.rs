//! An image's JSON documents: index, manifest and configuration (OCI image-spec 1.1 and docker's schema 2).
//!
//! Both formats use the same field names. Unused fields (history, labels) are ignored.

use super::digest::Digest;
use super::{ImageConfig, ImageError};
use coracle_object::footprint::{Footprint, STRUCTURE_BYTES_MAX};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Maximum size of one document; registries refuse manifests above 4 MiB (distribution-spec).
pub const DOCUMENT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum number of layers of one image: overlayfs takes 500 lower directories, docker creates at most 127.
pub(super) const LAYERS_MAX: usize = 127;

/// An image for one platform, or an index of such images.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    pub schema_version: u32,
    /// Empty if written by older OCI tools.
    #[serde(default, deserialize_with = "null_as_default")]
    pub media_type: String,
    /// Only in an image manifest.
    pub config: Option<Descriptor>,
    #[serde(default, deserialize_with = "null_as_default")]
    pub layers: Vec<Descriptor>,
    /// Only in an index.
    pub manifests: Option<Vec<Descriptor>>,
}

/// A reference to content by digest.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    #[serde(default, deserialize_with = "null_as_default")]
    pub media_type: String,
    pub digest: String,
    #[serde(default)]
    pub size: u64,
    pub platform: Option<DescriptorPlatform>,
    #[serde(default)]
    pub annotations: Option<BTreeMap<String, String>>,
}

/// The platform that an index states for an image.
#[derive(Debug, Clone, Default, Deserialize, PartialEq, Eq)]
pub struct DescriptorPlatform {
    #[serde(default, deserialize_with = "null_as_default")]
    pub os: String,
    #[serde(default, deserialize_with = "null_as_default")]
    pub architecture: String,
    #[serde(default, deserialize_with = "null_as_default")]
    pub variant: String,
}

/// The image's configuration; its digest is the image's ID.
#[derive(Debug, Deserialize)]
pub struct Configuration {
    #[serde(flatten)]
    pub platform: DescriptorPlatform,
    #[serde(default, deserialize_with = "ignore_case")]
    config: ExecutionConfig,
    rootfs: RootFsLayers,
}

#[derive(Debug, Deserialize)]
struct RootFsLayers {
    diff_ids: Vec<String>,
}

// Docker writes null for an empty list.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ExecutionConfig {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    #[serde(rename = "workingdir")]
    working_dir: Option<String>,
    user: Option<String>,
    #[serde(rename = "stopsignal")]
    stop_signal: Option<String>,
    volumes: Option<BTreeMap<PathBuf, Value>>,
}

fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Go ignores the case of field names, so a configuration that was written by hand works with `cmd` for `Cmd`.
fn ignore_case<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ExecutionConfig, D::Error> {
    let fields: Map<String, Value> = null_as_default(deserializer)?;
    let fields = fields
        .into_iter()
        .map(|(name, value)| (name.to_ascii_lowercase(), value));
    serde_json::from_value(fields.collect()).map_err(serde::de::Error::custom)
}

/// Parses a document; `what` names it in errors.
pub fn parse<T: serde::de::DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T, ImageError> {
    if bytes.len() > DOCUMENT_BYTES_MAX {
        return Err(ImageError::Limit {
            what: format!("{what}, bytes"),
            value: bytes.len() as u64,
            limit: DOCUMENT_BYTES_MAX as u64,
        });
    }
    let structure = Footprint::of_json(bytes).structure;
    if structure > STRUCTURE_BYTES_MAX {
        return Err(ImageError::Limit {
            what: format!("{what}, decoded bytes"),
            value: structure,
            limit: STRUCTURE_BYTES_MAX,
        });
    }
    serde_json::from_slice(bytes).map_err(|error| ImageError::Malformed {
        what: what.to_owned(),
        why: error.to_string(),
    })
}

impl Manifest {
    /// Parses a manifest or an index and checks its version.
    pub fn parse(bytes: &[u8], what: &str) -> Result<Manifest, ImageError> {
        let manifest: Manifest = parse(bytes, what)?;
        super::media::check_manifest(&manifest.media_type, what)?;
        if manifest.schema_version != 2 {
            return Err(ImageError::Malformed {
                what: what.to_owned(),
                why: format!(
                    "schema version {} is not supported, only 2; push the image again with a current tool",
                    manifest.schema_version
                ),
            });
        }
        Ok(manifest)
    }
}

impl Configuration {
    /// The layers' diff IDs, lowest first. Fails if their number differs from the manifest's.
    pub fn diff_ids(&self, layers: usize, what: &str) -> Result<Vec<Digest>, ImageError> {
        let ids = &self.rootfs.diff_ids;
        if ids.len() != layers {
            return Err(ImageError::Malformed {
                what: what.to_owned(),
                why: format!(
                    "its configuration lists {} layers, its manifest {layers}",
                    ids.len()
                ),
            });
        }
        if ids.len() > LAYERS_MAX {
            return Err(ImageError::Limit {
                what: format!("{what}, layers"),
                value: ids.len() as u64,
                limit: LAYERS_MAX as u64,
            });
        }
        ids.iter().map(|id| Digest::parse(id, what)).collect()
    }

    /// The layers' diff IDs, for an image without a manifest.
    pub fn all_diff_ids(&self, what: &str) -> Result<Vec<Digest>, ImageError> {
        self.diff_ids(self.rootfs.diff_ids.len(), what)
    }

    pub fn into_image_config(self) -> ImageConfig {
        let run = self.config;
        ImageConfig {
            entrypoint: run.entrypoint.unwrap_or_default(),
            cmd: run.cmd.unwrap_or_default(),
            env: run.env.unwrap_or_default(),
            working_dir: run.working_dir.unwrap_or_default(),
            user: run.user.unwrap_or_default(),
            stop_signal: run.stop_signal.unwrap_or_default(),
            volumes: run.volumes.unwrap_or_default().into_keys().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_of_many_small_lists_is_refused() {
        let text = format!(r#"{{"history": [{}0]}}"#, "[[0]],".repeat(100_000));
        let error = parse::<Configuration>(text.as_bytes(), "it").unwrap_err();
        assert!(matches!(error, ImageError::Limit { .. }), "{error}");
    }

    #[test]
    fn null_and_the_case_of_names_are_read_as_in_go() {
        let text = br#"{"variant": null, "config": {"cmd": ["a"], "Workingdir": "/b"}, "rootfs": {"diff_ids": []}}"#;
        let config = parse::<Configuration>(text, "it")
            .unwrap()
            .into_image_config();
        assert_eq!(config.cmd, ["a"]);
        assert_eq!(config.working_dir, "/b");
    }
}
