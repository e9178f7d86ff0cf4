//! `emptyDir` volumes: a directory, or a filesystem in memory.

use super::mount_table::is_mount_point;
use super::{Ownership, VolumeError, create_dir, disk, set_mode};
use nix::mount::{MsFlags, mount};
use std::fs;
use std::io;
use std::path::Path;

/// Creates a directory on the node's disk. An existing one belongs to the pod and is not changed.
pub fn on_disk(path: &Path, mode: u32, ownership: &Ownership) -> Result<(), VolumeError> {
    if path.exists() {
        return Ok(());
    }
    // Create it under a name no volume can have, then rename it: mode and group are correct from the start.
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let fresh = path.with_file_name(format!(".{name}"));
    create_dir(&fresh, mode)?;
    ownership.apply(&fresh, false)?;
    fs::rename(&fresh, path).map_err(disk("rename to", path))
}

/// Mounts a tmpfs of at most `size_bytes`.
pub fn in_memory(
    path: &Path,
    size_bytes: u64,
    mode: u32,
    ownership: &Ownership,
) -> Result<(), VolumeError> {
    let options = format!("mode={mode:o},size={size_bytes}");
    mount_filesystem(path, "tmpfs", &options, mode, ownership)
}

/// Mounts a hugetlbfs with pages of `page_bytes`. The pod's `hugetlb` limit bounds its size.
pub fn huge_pages(
    path: &Path,
    page_bytes: u64,
    mode: u32,
    ownership: &Ownership,
) -> Result<(), VolumeError> {
    let kernel = format!("/sys/kernel/mm/hugepages/hugepages-{}kB", page_bytes / 1024);
    let count = fs::read_to_string(Path::new(&kernel).join("nr_hugepages")).unwrap_or_default();
    if count.trim().parse::<u64>().unwrap_or(0) == 0 {
        return Err(VolumeError::NoHugePages(page_bytes));
    }
    let options = format!("mode={mode:o},pagesize={page_bytes}");
    mount_filesystem(path, "hugetlbfs", &options, mode, ownership)
}

fn mount_filesystem(
    path: &Path,
    kind: &str,
    options: &str,
    mode: u32,
    ownership: &Ownership,
) -> Result<(), VolumeError> {
    if is_mount_point(path).map_err(disk("look at", path))? {
        return Ok(());
    }
    create_dir(path, mode)?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(Some(kind), path, Some(kind), flags, Some(options))
        .map_err(io::Error::from)
        .map_err(disk("mount a filesystem in memory on", path))?;
    set_mode(path, mode)?;
    ownership.apply(path, false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_directory_is_made_once() {
        let dir = tempfile::tempdir().unwrap();
        let at = dir.path().join("v");
        let nobody = Ownership::default();
        on_disk(&at, 0o1777, &nobody).unwrap();
        let mode = || fs::metadata(&at).unwrap().permissions().mode() & 0o7777;
        assert_eq!(mode(), 0o1777);
        set_mode(&at, 0o700).unwrap();
        on_disk(&at, 0o777, &nobody).unwrap();
        assert_eq!(mode(), 0o700, "the pod's own change stays");
    }

    #[test]
    fn pages_that_no_kernel_has() {
        let refused = huge_pages(Path::new("/nowhere"), 12345, 0o777, &Ownership::default());
        assert!(matches!(refused, Err(VolumeError::NoHugePages(12345))));
    }
}
