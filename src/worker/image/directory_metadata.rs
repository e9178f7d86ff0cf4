//! An extra layer that corrects the metadata of implicit directories.
//!
//! A layer may have `tmp/file` without an entry for `tmp`. Such an implicit directory is unpacked with mode 0755, and
//! overlayfs shows the metadata of the uppermost directory. containerd copies owner, mode and attributes from the layer
//! below while it unpacks. Here each layer is unpacked once for all images, which may have other layers below it. So an
//! image with such directories gets one more layer on top, which has only directories.

use super::copy::make_directory_like;
use super::layers::Layers;
use super::tree::is_opaque;
use coracle_oci::ImageError;
use coracle_oci::digest::Digest;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// One layer of an image.
struct LayerDirectories {
    tree: PathBuf,
    undescribed: BTreeSet<PathBuf>,
}

impl LayerDirectories {
    /// The mode and group of an implicit directory, which depend on its parent's set-group-ID bit.
    fn inherited(&self, path: &Path) -> io::Result<(u32, u32)> {
        fs::metadata(self.tree.join(path)).map(|found| (found.mode(), found.gid()))
    }
}

/// A layer's entry at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PathState {
    /// Nothing: the layers below are visible.
    Nothing,
    /// Not a directory, or missing in an opaque directory, which hides the layers below.
    NotDirectory,
    Directory,
    /// A directory in an opaque one, which hides the layers below.
    OpaqueDirectory,
}

/// Creates `dir` as the layer that corrects metadata, to be stacked above `diff_ids` (uppermost first). Returns false,
/// and does not create `dir`, if nothing needs correction.
pub(super) fn make_layer(
    layers: &Layers,
    diff_ids: &[Digest],
    dir: &Path,
) -> Result<bool, ImageError> {
    // Do not change an existing directory, which may be mounted. It is complete, and the result would be the same.
    if dir.is_dir() {
        return Ok(true);
    }
    let stack = diff_ids
        .iter()
        .map(|diff_id| {
            Ok(LayerDirectories {
                tree: layers.tree(diff_id),
                undescribed: layers.implicit_directories(diff_id)?,
            })
        })
        .collect::<Result<Vec<LayerDirectories>, ImageError>>()?;
    let failed = |error| ImageError::io("prepare", dir, error);
    let directories = directories_to_make(&stack).map_err(failed)?;
    if directories.is_empty() {
        return Ok(false);
    }
    let unfinished = dir.with_extension("new");
    let made = || -> io::Result<()> {
        if unfinished.exists() {
            coracle_host::remove_dir_all(&unfinished)?;
        }
        fs::create_dir_all(&unfinished)?;
        fs::set_permissions(&unfinished, fs::Permissions::from_mode(0o755))?;
        for (path, like) in &directories {
            make_directory_like(like, &unfinished.join(path))?;
        }
        // Creating a directory has changed the time of its parent.
        for (path, like) in &directories {
            File::open(unfinished.join(path))?.set_modified(fs::metadata(like)?.modified()?)?;
        }
        fs::rename(&unfinished, dir)
    };
    made().map_err(failed)?;
    Ok(true)
}

/// The directories to create, parents first, each with the directory to copy its metadata from.
fn directories_to_make(stack: &[LayerDirectories]) -> io::Result<BTreeMap<PathBuf, PathBuf>> {
    let paths: BTreeSet<&PathBuf> = stack.iter().flat_map(|layer| &layer.undescribed).collect();
    let mut directories = BTreeMap::new();
    // If only one layer has a directory, its subdirectories need no check.
    let mut alone: Option<&Path> = None;
    for path in paths {
        if alone.is_some_and(|alone| path.starts_with(alone)) {
            continue;
        }
        let having = layers_with_directory(stack, path)?;
        if having.len() < 2 {
            alone = Some(path);
        }
        let (Some(uppermost), Some(like)) = (having.first(), deciding_layer(&having, path)) else {
            continue;
        };
        if uppermost.tree == like.tree
            || like.undescribed.contains(path)
                && like.inherited(path)? == uppermost.inherited(path)?
        {
            continue;
        }
        for parent in path.ancestors().skip(1) {
            if parent.as_os_str().is_empty() || directories.contains_key(parent) {
                break;
            }
            let having = self::layers_with_directory(stack, parent)?;
            if let Some(like) = deciding_layer(&having, parent) {
                directories.insert(parent.to_owned(), like.tree.join(parent));
            }
        }
        directories.insert(path.clone(), like.tree.join(path));
    }
    Ok(directories)
}

/// The layers with a visible directory `path`, uppermost first.
fn layers_with_directory<'a>(
    stack: &'a [LayerDirectories],
    path: &Path,
) -> io::Result<Vec<&'a LayerDirectories>> {
    let mut having = Vec::new();
    for layer in stack {
        let found = path_state(&layer.tree, path)?;
        if matches!(found, PathState::Directory | PathState::OpaqueDirectory) {
            having.push(layer);
        }
        if matches!(found, PathState::NotDirectory | PathState::OpaqueDirectory) {
            break;
        }
    }
    Ok(having)
}

/// The uppermost layer with an entry for the directory, or else the one that has created it.
fn deciding_layer<'a>(
    having: &[&'a LayerDirectories],
    path: &Path,
) -> Option<&'a LayerDirectories> {
    let explicit = having
        .iter()
        .find(|layer| !layer.undescribed.contains(path));
    explicit.or(having.last()).copied()
}

fn path_state(tree: &Path, path: &Path) -> io::Result<PathState> {
    let mut at = tree.to_owned();
    // An opaque directory hides the lower layers' content, but not their metadata of the directory itself.
    let mut hides_lower = false;
    for name in path {
        hides_lower = hides_lower || at != tree && is_opaque(&File::open(&at)?)?;
        at.push(name);
        match fs::symlink_metadata(&at) {
            Ok(found) if found.is_dir() => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound && !hides_lower => {
                return Ok(PathState::Nothing);
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => return Ok(PathState::NotDirectory),
        }
    }
    Ok(if hides_lower {
        PathState::OpaqueDirectory
    } else {
        PathState::Directory
    })
}
