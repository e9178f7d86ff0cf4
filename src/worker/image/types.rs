//! The directories of a container's overlay.

use std::path::PathBuf;

/// The directories for one overlayfs mount.
///
/// The paths in `lower` are short symbolic links, because all mount options together must fit in one page (mount(2)).
/// They have no characters that overlayfs requires to be escaped.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RootFs {
    /// Uppermost layer first, as in overlayfs' `lowerdir`.
    pub lower: Vec<PathBuf>,
    pub upper: PathBuf,
    pub work: PathBuf,
    /// The empty directory to mount on.
    pub merged: PathBuf,
}
