//! Prepares the directories of one container's overlay mount.

use super::layers::Layers;
use super::{RootFs, directory_metadata};
use coracle_oci::digest::Digest;
use coracle_oci::{Image, ImageError};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Maximum length of mount options: mount(2) copies one page, which is 4 KiB or more. `OTHER_OPTION_BYTES` are reserved
/// for the option names (`lowerdir=,upperdir=,workdir=`) and flags.
const OPTION_BYTES_MAX: usize = 4096;
const OTHER_OPTION_BYTES: usize = 64;

/// The writable layer of the root file system in `dir`.
pub fn upper_directory(dir: &Path) -> std::path::PathBuf {
    dir.join("upper")
}

/// Creates `upper`, `work` and `merged` in `dir` and stacks the image's layers.
pub(super) fn prepare(layers: &Layers, image: &Image, dir: &Path) -> Result<RootFs, ImageError> {
    let diff_ids: Vec<Digest> = image
        .layers
        .iter()
        .map(|layer| Digest::parse(layer, &image.id))
        .collect::<Result<_, _>>()?;
    if diff_ids.is_empty() {
        return Err(ImageError::Malformed {
            what: format!("image {}", image.id),
            why: "it has no layers, so there is nothing to run".to_owned(),
        });
    }
    // Overlayfs accepts each directory only once. Keep the upper occurrence, which has everything that the lower one
    // has, including whiteouts.
    let mut stack: Vec<Digest> = Vec::with_capacity(diff_ids.len());
    for diff_id in diff_ids.into_iter().rev() {
        if !stack.contains(&diff_id) {
            stack.push(diff_id);
        }
    }
    let mut lower = Vec::with_capacity(stack.len() + 1);
    for diff_id in &stack {
        if !layers.is_complete(diff_id) {
            return Err(ImageError::NotOnNode {
                reference: image.id.clone(),
            });
        }
        lower.push(layers.short_link(diff_id)?);
    }
    let described = dir.join("parents");
    if directory_metadata::make_layer(layers, &stack, &described)? {
        lower.insert(0, described);
    }
    let rootfs = RootFs {
        lower,
        upper: upper_directory(dir),
        work: dir.join("work"),
        merged: dir.join("merged"),
    };
    check_options(&rootfs)?;
    for path in [&rootfs.upper, &rootfs.work, &rootfs.merged] {
        fs::create_dir_all(path).map_err(|error| ImageError::io("create", path, error))?;
    }
    // The container's root directory has the mode of `upper`, and its users may not be root.
    fs::set_permissions(&rootfs.upper, fs::Permissions::from_mode(0o755))
        .map_err(|error| ImageError::io("prepare", &rootfs.upper, error))?;
    Ok(rootfs)
}

fn check_options(rootfs: &RootFs) -> Result<(), ImageError> {
    let paths = || rootfs.lower.iter().chain([&rootfs.upper, &rootfs.work]);
    // The shim names the layers of a deep image within their directory.
    let base = rootfs.lower.last().and_then(|layer| layer.parent());
    let bytes: usize = paths()
        .map(|path| {
            base.and_then(|base| path.strip_prefix(base).ok())
                .unwrap_or(path)
                .as_os_str()
                .len()
                + 1
        })
        .sum();
    if bytes + OTHER_OPTION_BYTES > OPTION_BYTES_MAX {
        return Err(ImageError::Limit {
            what: "bytes of overlay mount options (too many layers, or a data directory with a long path)"
                .to_owned(),
            value: (bytes + OTHER_OPTION_BYTES) as u64,
            limit: OPTION_BYTES_MAX as u64,
        });
    }
    for path in paths() {
        let text = path.to_string_lossy();
        if text.contains([':', ',', '\\']) {
            return Err(ImageError::Malformed {
                what: format!("data directory {text}"),
                why: "overlayfs does not support paths with a colon, comma or backslash; choose another data directory"
                    .to_owned(),
            });
        }
    }
    Ok(())
}
