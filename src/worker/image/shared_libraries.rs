//! The shared libraries of the running program, and the loader itself, at the paths where the loader looks for them.
//!
//! Binaries of `cross/build.sh` and of a checkout are static and have none; those of `cargo install` need some.
#![allow(unsafe_code)] // dl_iterate_phdr(3) takes a callback with pointers.

use std::ffi::{CStr, OsStr, c_int, c_void};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

/// Files that a copy of this program needs at the same paths to start.
pub(super) fn loaded() -> Vec<PathBuf> {
    let mut names: Vec<PathBuf> = Vec::new();
    // SAFETY: `add_name` gets the pointer to `names`, which outlives the call.
    unsafe { libc::dl_iterate_phdr(Some(add_name), (&raw mut names).cast()) };
    // The first entry is the program.
    let mut paths: Vec<_> = names
        .into_iter()
        .skip(1)
        .filter(|name| is_file_path(name))
        .collect();
    paths.sort();
    paths.dedup();
    paths
}

/// False for the vDSO, which the kernel provides.
fn is_file_path(name: &Path) -> bool {
    name.is_absolute() && !name.components().any(|part| part == Component::ParentDir)
}

unsafe extern "C" fn add_name(
    object: *mut libc::dl_phdr_info,
    _size: usize,
    names: *mut c_void,
) -> c_int {
    // SAFETY: the loader passes a valid object with a name, and `loaded` the vector.
    let (name, names) = unsafe {
        let name = CStr::from_ptr((*object).dlpi_name);
        (name, &mut *names.cast::<Vec<PathBuf>>())
    };
    names.push(OsStr::from_bytes(name.to_bytes()).into());
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn static_programs_need_no_files() {
        assert_eq!(loaded().is_empty(), cfg!(target_feature = "crt-static"));
    }

    #[test]
    fn only_files_are_copied() {
        for (name, is_file) in [
            ("/lib64/ld-linux-x86-64.so.2", true),
            ("linux-vdso.so.1", false),
            ("/opt/bin/../lib/libc.so.6", false),
            ("", false),
        ] {
            assert_eq!(is_file_path(Path::new(name)), is_file, "{name}");
        }
    }
}
