//! Extended attributes of open files and directories, which nix does not wrap.
#![allow(unsafe_code)] // fsetxattr(2), fgetxattr(2) and flistxattr(2) through libc.

use nix::errno::Errno;
use nix::libc;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::os::fd::AsRawFd;

/// Maximum size of a value and of a list of names in Linux (xattr(7)).
const BYTES_MAX: usize = 64 * 1024;

pub fn set(file: &File, name: &CStr, value: &[u8]) -> Result<(), Errno> {
    // SAFETY: `name` is NUL-terminated, `value` is valid for its length, and the descriptor is open for the call.
    let result = unsafe {
        libc::fsetxattr(
            file.as_raw_fd(),
            name.as_ptr(),
            value.as_ptr().cast(),
            value.len(),
            0,
        )
    };
    Errno::result(result).map(drop)
}

pub fn get(file: &File, name: &CStr) -> Result<Vec<u8>, Errno> {
    let mut value = vec![0_u8; BYTES_MAX];
    // SAFETY: `name` is NUL-terminated, `value` is valid for its length, and the descriptor is open for the call.
    let length = unsafe {
        libc::fgetxattr(
            file.as_raw_fd(),
            name.as_ptr(),
            value.as_mut_ptr().cast(),
            value.len(),
        )
    };
    value.truncate(Errno::result(length)?.unsigned_abs());
    Ok(value)
}

pub(super) fn list(file: &File) -> Result<Vec<CString>, Errno> {
    let mut names = vec![0_u8; BYTES_MAX];
    // SAFETY: `names` is valid for its length, and the descriptor is open for the call.
    let length =
        unsafe { libc::flistxattr(file.as_raw_fd(), names.as_mut_ptr().cast(), names.len()) };
    names.truncate(Errno::result(length)?.unsigned_abs());
    let names = names
        .split(|byte| *byte == 0)
        .filter(|name| !name.is_empty());
    Ok(names.filter_map(|name| CString::new(name).ok()).collect())
}
