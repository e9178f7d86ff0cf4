//! Parsers of untrusted data, for fuzzers and tools that inspect a file without an image store. The only I/O is on the
//! given reader and directory.

pub use super::entry::{LayerSummary, UnpackError, check_layer};

use super::sources::Registries;
use super::{import, platform};
use coracle_oci::archive::Spool;
use coracle_oci::decompress::decompress;
use coracle_oci::digest::Digest;
use coracle_oci::manifest::{self, Configuration, Manifest};
use coracle_oci::{ImageError, media};
use std::io::Read;
use std::path::Path;

/// Checks an image manifest or an index as a pull does: types, digests, and the choice for this machine.
pub fn check_manifest(bytes: &[u8]) -> Result<(), ImageError> {
    let what = "manifest";
    let manifest = Manifest::parse(bytes, what)?;
    let Some(config) = manifest.config else {
        let entries = manifest.manifests.unwrap_or_default();
        let chosen = platform::choose(&entries, what)?;
        return Digest::parse(&chosen.digest, what).map(drop);
    };
    media::check_configuration(&config.media_type, what)?;
    Digest::parse(&config.digest, what)?;
    for layer in &manifest.layers {
        media::check_layer(&layer.media_type, what)?;
        Digest::parse(&layer.digest, what)?;
    }
    Ok(())
}

/// Checks an image's configuration against its manifest's number of layers.
pub fn check_configuration(bytes: &[u8], layers: usize) -> Result<(), ImageError> {
    let configuration: Configuration = manifest::parse(bytes, "configuration")?;
    platform::check(&configuration.platform, "configuration")?;
    configuration.diff_ids(layers, "configuration").map(drop)
}

/// Decompresses a layer if needed, then checks it like [`check_layer`].
pub fn check_blob(stream: impl Read, bytes_max: u64) -> Result<LayerSummary, UnpackError> {
    check_layer(decompress(stream).map_err(UnpackError::Source)?, bytes_max)
}

/// Checks an archive of images as an import does, except for the layers, and returns the number of images. Its members
/// are written to a temporary directory in `tmp`.
pub fn check_archive(tmp: &Path, stream: &mut dyn Read) -> Result<usize, ImageError> {
    import::count_images(&Spool::read(tmp, stream)?)
}

/// Checks the text of a `registries.yaml`.
pub fn check_registries(text: &str) -> Result<(), String> {
    Registries::parse(text).map(drop)
}
