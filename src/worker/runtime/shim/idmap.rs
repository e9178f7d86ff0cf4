//! ID-mapped mounts, which show files with owners in the pod's ID range: mount_setattr(2), `MOUNT_ATTR_IDMAP`.
#![allow(unsafe_code)] // libc has no functions for these system calls, only their numbers.

use crate::mount_api::{MountAttributes, attach_tree, own_fd, set_attributes};
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

const OPEN_TREE_CLONE: libc::c_uint = 1;
const OPEN_TREE_CLOEXEC: libc::c_uint = libc::O_CLOEXEC as libc::c_uint;
const MOUNT_ATTR_IDMAP: u64 = 0x0010_0000;

/// Mounts `source` on `target` with the ID mapping of `user_namespace`. Mounts below `source` are not included.
pub fn mount(source: &Path, target: &Path, user_namespace: &File) -> Result<(), String> {
    mount_id_mapped(source, target, user_namespace).map_err(|error| {
        let why = match error.raw_os_error() {
            Some(libc::EINVAL | libc::ENOSYS | libc::EOPNOTSUPP) => {
                " (this kernel or file system does not support ID-mapped mounts; remove `hostUsers: false`)"
            }
            _ => "",
        };
        format!(
            "mounting {} with the pod's user IDs: {error}{why}",
            source.display()
        )
    })
}

fn mount_id_mapped(source: &Path, target: &Path, user_namespace: &File) -> io::Result<()> {
    let source = to_c_string(source)?;
    // SAFETY: the path is NUL-terminated and valid during the call.
    let tree = result(unsafe {
        libc::syscall(
            libc::SYS_open_tree,
            libc::AT_FDCWD,
            source.as_ptr(),
            OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC,
        )
    })?;
    let tree = own_fd(tree as i32);
    let attributes = MountAttributes {
        set: MOUNT_ATTR_IDMAP,
        user_namespace: user_namespace.as_raw_fd() as u64,
        ..MountAttributes::default()
    };
    set_attributes(&tree, &attributes, false)?;
    attach_tree(&tree, target)
}

fn to_c_string(path: &Path) -> io::Result<CString> {
    CString::new(path.as_os_str().as_bytes()).map_err(|_| io::ErrorKind::InvalidInput.into())
}

fn result(value: libc::c_long) -> io::Result<libc::c_long> {
    match value {
        0.. => Ok(value),
        _ => Err(io::Error::last_os_error()),
    }
}
