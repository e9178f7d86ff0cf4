//! Removes mounts below a node's directories.

use super::directory;
use super::report::Report;
use coracle_host::mounts::{self, Mount};
use nix::mount::{MntFlags, umount2};
use std::path::Path;

/// The mounts strictly below `root`, which must be resolved. A mount on the root itself is the user's disk.
pub fn below(root: &Path) -> Result<Vec<Mount>, anyhow::Error> {
    let mut mounts = mounts::read()?;
    mounts.retain(|mount| mount.point != root && mount.point.starts_with(root));
    Ok(mounts)
}

/// Unmounts everything strictly below `root`, the newest first.
pub fn remove_below(root: &Path, report: &mut Report) {
    if let Err(cause) = unmount_below(root, report) {
        report.failed("mounts in", &root.display().to_string(), &cause);
    }
}

fn unmount_below(root: &Path, report: &mut Report) -> Result<(), anyhow::Error> {
    let Some(root) = directory::resolve(root)? else {
        return Ok(());
    };
    for mount in below(&root)?.into_iter().rev() {
        let name = mount.point.display().to_string();
        // The kernel may wait for the server of any other file system.
        let waits = !["overlay", "tmpfs"].contains(&&*mount.kind);
        let result = if waits {
            coracle_kubelet::unmount(&mount.point).map_err(anyhow::Error::msg)
        } else {
            umount2(&mount.point, MntFlags::MNT_DETACH).map_err(Into::into)
        };
        match result {
            Err(cause) if mounts::read()?.contains(&mount) => report.failed("mount", &name, &cause),
            // Or it has gone with its parent mount.
            _ => report.removed("mount", &name),
        }
    }
    Ok(())
}
