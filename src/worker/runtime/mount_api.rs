//! The kernel's mount calls that use file descriptors, which nix does not wrap yet (Linux 5.12, as libcontainer needs).
#![allow(unsafe_code)] // open_tree, mount_setattr, move_mount and descriptors received by number.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Takes ownership of a descriptor that a call has just returned.
pub fn own_fd(fd: RawFd) -> OwnedFd {
    // SAFETY: the kernel has just returned the descriptor to the caller, and nothing else in this process owns it.
    unsafe { OwnedFd::from_raw_fd(fd) }
}

/// Returns a detached copy of the mount at `place` with all mounts below it. The copies stay in the originals' peer
/// groups. open_tree(2)
pub fn clone_mount_tree(place: &OwnedFd) -> io::Result<OwnedFd> {
    let flags = libc::OPEN_TREE_CLONE
        | libc::OPEN_TREE_CLOEXEC
        | (libc::AT_EMPTY_PATH | libc::AT_RECURSIVE) as libc::c_uint;
    // SAFETY: the descriptor and the empty string are valid during the call.
    let fd = unsafe { libc::syscall(libc::SYS_open_tree, place.as_raw_fd(), c"".as_ptr(), flags) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(own_fd(fd as RawFd))
}

/// Changes to a mount: `struct mount_attr` of linux/mount.h.
#[repr(C)]
#[derive(Debug, Default)]
pub struct MountAttributes {
    pub set: u64,
    pub clear: u64,
    pub propagation: u64,
    pub user_namespace: u64,
}

/// Changes a detached tree: its top mount, or `all` its mounts. mount_setattr(2)
pub fn set_attributes(tree: &OwnedFd, attributes: &MountAttributes, all: bool) -> io::Result<()> {
    let below = if all { libc::AT_RECURSIVE } else { 0 };
    // SAFETY: the descriptor, the empty string and the attributes are valid during the call, and the size is that of
    // the attributes.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            (libc::AT_EMPTY_PATH | below) as libc::c_uint,
            std::ptr::from_ref(attributes),
            size_of::<MountAttributes>(),
        )
    };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Attaches a detached tree at `target`. move_mount(2)
pub fn attach_tree(tree: &OwnedFd, target: &Path) -> io::Result<()> {
    let target = CString::new(target.as_os_str().as_bytes())?;
    move_mount(tree, libc::AT_FDCWD, &target)
}

/// Attaches a detached tree at an open file or directory.
pub fn attach_tree_at(tree: &OwnedFd, place: &OwnedFd) -> io::Result<()> {
    move_mount(tree, place.as_raw_fd(), c"")
}

fn move_mount(tree: &OwnedFd, base: RawFd, target: &CStr) -> io::Result<()> {
    // SAFETY: the descriptor and the strings are valid during the call.
    let result = unsafe {
        libc::syscall(
            libc::SYS_move_mount,
            tree.as_raw_fd(),
            c"".as_ptr(),
            base,
            target.as_ptr(),
            libc::MOVE_MOUNT_F_EMPTY_PATH | libc::MOVE_MOUNT_T_EMPTY_PATH,
        )
    };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Mounts the directory `source` read-only at `target`. The flag is set before, so that copies in other mount
/// namespaces have it too.
pub fn bind_read_only(source: &Path, target: &Path) -> io::Result<()> {
    attach_tree(&clone_read_only(source)?, target)
}

/// A detached, read-only mount of a file or directory.
pub fn clone_read_only(source: &Path) -> io::Result<OwnedFd> {
    let tree = clone_mount_tree(&std::fs::File::open(source)?.into())?;
    let read_only = MountAttributes {
        set: libc::MOUNT_ATTR_RDONLY,
        ..MountAttributes::default()
    };
    set_attributes(&tree, &read_only, true)?;
    Ok(tree)
}
