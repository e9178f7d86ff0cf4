//! Mounts a container's root file system and resolves paths in it.

use crate::types::ContainerSpec;
use nix::mount::MsFlags;
use nix::sys::statfs::{
    FUSE_SUPER_MAGIC, MSDOS_SUPER_MAGIC, NFS_SUPER_MAGIC, OVERLAYFS_SUPER_MAGIC, statfs,
};
use std::fs;
use std::path::{Path, PathBuf};

const ABSOLUTE_BYTES_MAX: usize = 1024;

/// Mounts the root file system, with `nodev` if nothing else restricts the container's devices.
pub fn mount(container: &ContainerSpec, devices_guarded: bool) -> Result<(), String> {
    let root = &container.root_fs;
    // Overlayfs separates options and layers by these characters.
    let escape = |path: &Path| {
        path.display()
            .to_string()
            .replace('\\', "\\\\")
            .replace(':', "\\:")
            .replace(',', "\\,")
    };
    // mount(2) takes one page of options. The layers of a deep image only fit as names within their directory.
    let is_deep = root
        .lower
        .iter()
        .map(|path| path.as_os_str().len())
        .sum::<usize>()
        > ABSOLUTE_BYTES_MAX;
    let base = root
        .lower
        .last()
        .and_then(|layer| layer.parent())
        .filter(|_| is_deep);
    if let Some(base) = base {
        std::env::set_current_dir(base).map_err(|e| format!("entering {}: {e}", base.display()))?;
    }
    let relative = |path: &PathBuf| {
        escape(
            base.and_then(|base| path.strip_prefix(base).ok())
                .unwrap_or(path),
        )
    };
    let lower: Vec<String> = root.lower.iter().map(relative).collect();
    let options = format!(
        "lowerdir={},upperdir={},workdir={}{}",
        lower.join(":"),
        escape(&root.upper),
        escape(&root.work),
        if container.is_volatile {
            ",volatile"
        } else {
            ""
        }
    );
    nix::mount::mount(
        Some("overlay"),
        &root.merged,
        Some("overlay"),
        if !devices_guarded && !container.security.privileged {
            MsFlags::MS_NODEV
        } else {
            MsFlags::empty()
        },
        Some(options.as_str()),
    )
    .map_err(|e| {
        let disk = statfs(&root.upper).map(|disk| disk.filesystem_type());
        let advice = match disk {
            Ok(OVERLAYFS_SUPER_MAGIC | NFS_SUPER_MAGIC | MSDOS_SUPER_MAGIC | FUSE_SUPER_MAGIC) => {
                "; the node's data directory is on overlayfs, NFS, FAT or FUSE, which cannot hold containers' writable layers: put it on ext4, xfs, btrfs or f2fs"
            }
            _ => "",
        };
        format!(
            "mounting the root filesystem on {}: {e}{advice}",
            root.merged.display()
        )
    })
}

/// Resolves `path` in a container with the root file system `root` to an absolute path without symbolic links. Missing
/// components are treated as directories.
pub fn resolve_in_container(root: &Path, path: &Path) -> Result<PathBuf, String> {
    safe_path::scoped_resolve(root, path)
        .map(|found| Path::new("/").join(found))
        .map_err(|e| format!("resolving {} in the container: {e}", path.display()))
}

/// Creates the container's working directory and its missing parents.
pub fn make_working_directory(
    root: &Path,
    directory: &Path,
    first_user: u32,
) -> Result<(), String> {
    let mut at = root.to_owned();
    for part in resolve_in_container(root, directory)?.components().skip(1) {
        at.push(part);
        if fs::symlink_metadata(&at).is_err() {
            fs::create_dir(&at)
                .and_then(|()| std::os::unix::fs::lchown(&at, Some(first_user), Some(first_user)))
                .map_err(|e| format!("creating {}: {e}", at.display()))?;
        }
    }
    Ok(())
}
