//! Checks the media types of documents and layers.
//!
//! A layer's compression is detected by its first bytes (`decompress`), since registries have layers with wrong types.
//! The media type must only show that the layer is a tar archive that registries distribute.

use super::ImageError;

/// `Accept` header of manifest requests: OCI image-spec 1.1 and docker's schema 2, indexes and images.
pub const ACCEPT: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.docker.distribution.manifest.v2+json";

const MANIFESTS: [&str; 4] = [
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.docker.distribution.manifest.v2+json",
];

const CONFIGURATIONS: [&str; 2] = [
    "application/vnd.oci.image.config.v1+json",
    "application/vnd.docker.container.image.v1+json",
];

/// Tar archives, uncompressed or with gzip or zstd. zstd:chunked and stargz layers have these types too, with skippable
/// frames, empty members and annotations in addition.
const LAYERS: [&str; 6] = [
    "application/vnd.oci.image.layer.v1.tar",
    "application/vnd.oci.image.layer.v1.tar+gzip",
    "application/vnd.oci.image.layer.v1.tar+zstd",
    "application/vnd.docker.image.rootfs.diff.tar",
    "application/vnd.docker.image.rootfs.diff.tar.gzip",
    "application/vnd.docker.image.rootfs.diff.tar.zstd",
];

/// Layers that registries must not distribute, mostly for Windows (image-spec, "Non-Distributable Layers").
const FOREIGN: [&str; 5] = [
    "application/vnd.oci.image.layer.nondistributable.v1.tar",
    "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip",
    "application/vnd.oci.image.layer.nondistributable.v1.tar+zstd",
    "application/vnd.docker.image.rootfs.foreign.diff.tar",
    "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip",
];

/// Fails if the document states another type than manifest or index. Older documents state none.
pub fn check_manifest(media_type: &str, what: &str) -> Result<(), ImageError> {
    let bare = without_parameters(media_type);
    if bare.is_empty() || bare == "application/json" || MANIFESTS.contains(&bare) {
        return Ok(());
    }
    let why = if bare.starts_with("application/vnd.docker.distribution.manifest.v1") {
        "docker's schema 1 is not supported; push the image again with a current tool"
    } else {
        "it is neither an image manifest nor an index of images"
    };
    Err(unsupported(what, media_type, why))
}

/// Fails if the manifest is not for a container image: Helm charts, signatures and other artifacts cannot run.
pub fn check_configuration(media_type: &str, what: &str) -> Result<(), ImageError> {
    let bare = without_parameters(media_type);
    if bare.is_empty() || CONFIGURATIONS.contains(&bare) {
        return Ok(());
    }
    Err(unsupported(
        what,
        media_type,
        "it is an artifact, not a container image",
    ))
}

/// Fails if a layer cannot be unpacked or fetched.
pub fn check_layer(media_type: &str, what: &str) -> Result<(), ImageError> {
    let bare = without_parameters(media_type);
    if bare.is_empty() || LAYERS.contains(&bare) {
        return Ok(());
    }
    let why = if FOREIGN.contains(&bare) {
        "registries do not distribute foreign layers; use another base image"
    } else if bare.ends_with("+encrypted") {
        "the layer is encrypted, which is not supported"
    } else {
        "the layer is not a tar archive, plain or compressed with gzip or zstd"
    };
    Err(unsupported(what, media_type, why))
}

/// The media type without parameters such as `; charset=utf-8`.
fn without_parameters(media_type: &str) -> &str {
    media_type.split(';').next().unwrap_or_default().trim()
}

fn unsupported(what: &str, media_type: &str, why: &str) -> ImageError {
    ImageError::MediaType {
        what: what.to_owned(),
        media_type: media_type.chars().take(200).collect(),
        why: why.to_owned(),
    }
}

/// Maximum unpacked size of one layer. Few boards have a larger disk.
pub const LAYER_BYTES_MAX: u64 = 32 * 1024 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layer_types_are_checked() {
        for (media_type, why) in [
            ("", None),
            ("application/vnd.oci.image.layer.v1.tar+zstd", None),
            ("application/vnd.docker.image.rootfs.diff.tar.gzip", None),
            (
                "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip",
                Some("foreign"),
            ),
            (
                "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip",
                Some("foreign"),
            ),
            (
                "application/vnd.oci.image.layer.v1.tar+gzip+encrypted",
                Some("encrypted"),
            ),
            (
                "application/vnd.cncf.helm.chart.content.v1.tar+gzip",
                Some("not a tar archive"),
            ),
        ] {
            let found = check_layer(media_type, "x").map_err(|error| error.to_string());
            match (found, why) {
                (Ok(()), None) => {}
                (Err(error), Some(why)) => assert!(error.contains(why), "{error}"),
                (found, why) => panic!("{media_type}: {found:?} and not {why:?}"),
            }
        }
        assert!(
            check_manifest(
                "application/vnd.oci.image.index.v1+json; charset=utf-8",
                "x"
            )
            .is_ok()
        );
        assert!(check_manifest("text/html", "x").is_err());
        assert!(check_configuration("application/vnd.cncf.helm.config.v1+json", "x").is_err());
    }
}
