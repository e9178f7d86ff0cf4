//! Finds the mount points of volumes.

use super::if_found;
use coracle_host::mounts;
use std::io;
use std::path::{Path, PathBuf};

/// Kept in memory, so that unmounting them waits for nothing.
const IN_MEMORY: [&str; 2] = ["tmpfs", "hugetlbfs"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountPoint {
    pub path: PathBuf,
    pub is_in_memory: bool,
}

/// True if a filesystem is mounted exactly at `path`. Does not touch that filesystem, whose server may be away.
pub fn is_mount_point(path: &Path) -> io::Result<bool> {
    let Some(path) = resolve(path)? else {
        return Ok(false);
    };
    Ok(mount_points()?.iter().any(|point| point.path == path))
}

/// Resolves links above the last part of the path. `None` if a directory above it is missing.
fn resolve(path: &Path) -> io::Result<Option<PathBuf>> {
    let resolved = match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) => parent.canonicalize().map(|parent| parent.join(name)),
        _ => path.canonicalize(),
    };
    if_found(resolved)
}

/// Mount points at and below `root`, the latest first: the order to unmount in.
pub fn at_and_below(root: &Path) -> io::Result<Vec<MountPoint>> {
    let Some(root) = resolve(root)? else {
        return Ok(Vec::new());
    };
    let latest_first = mount_points()?.into_iter().rev();
    Ok(latest_first
        .filter(|point| point.path.starts_with(&root))
        .collect())
}

fn mount_points() -> io::Result<Vec<MountPoint>> {
    let points = mounts::read()?.into_iter().map(|mount| MountPoint {
        is_in_memory: IN_MEMORY.contains(&&*mount.kind),
        path: mount.point,
    });
    Ok(points.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_mount_points() {
        assert!(is_mount_point(Path::new("/proc")).unwrap());
        assert!(!is_mount_point(Path::new("/proc/self/net")).unwrap());
        assert!(!is_mount_point(Path::new("/proc/missing/below")).unwrap());
        let directory = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("loop", directory.path().join("loop")).unwrap();
        assert!(at_and_below(&directory.path().join("loop/below")).is_err());
    }
}
