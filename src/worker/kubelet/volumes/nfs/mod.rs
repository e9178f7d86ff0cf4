//! NFS volumes: mounts a server's directory at the volume's own.
//! <https://kubernetes.io/docs/concepts/storage/volumes/#nfs>
//!
//! A server may be away for days, and a call to the kernel that needs it then waits. So the node process never touches
//! the share: it reads the mount table, and everything else happens in a child process with a deadline.

mod mount_call;
pub mod program;

use super::helper::{self, Ended};
use super::{VolumeError, create_dir, disk, mount_table};
use crate::spec::volumes::NfsShare;
use std::path::Path;
use std::time::Duration;

/// Longer than a server needs that must first wake its disks. Retries follow with upstream's back-off.
const MOUNT_DEADLINE: Duration = Duration::from_secs(30);
/// Only root may see the directory while nothing is mounted.
const MODE: u32 = 0o700;

/// Mounts the share at `path`, unless an earlier process has done that.
pub fn mount(share: &NfsShare, path: &Path) -> Result<(), VolumeError> {
    if mount_table::is_mount_point(path).map_err(disk("look at", path))? {
        return Ok(());
    }
    create_dir(path, MODE)?;
    let options = share.options.join(",");
    let arguments = [
        program::MOUNT_NFS.as_ref(),
        share.server.as_ref(),
        share.path.as_ref(),
        path.as_os_str(),
        options.as_ref(),
    ];
    let problem = match helper::run(&arguments, MOUNT_DEADLINE) {
        Ended::Successfully => return Ok(()),
        Ended::WithError(problem) => problem,
        Ended::ByDeadline => format!(
            "NFS server {} did not answer within {} seconds",
            share.server,
            MOUNT_DEADLINE.as_secs()
        ),
    };
    Err(VolumeError::Nfs(problem))
}
