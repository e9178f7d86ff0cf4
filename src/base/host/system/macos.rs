//! What macOS does not share with Linux.
#![allow(unsafe_code)] // `nix` has this variable only for Linux.

/// The computer's memory in bytes.
pub fn memory_limit() -> Option<u64> {
    // SAFETY: sysconf(3) takes and returns numbers.
    let variable = |name| u64::try_from(unsafe { libc::sysconf(name) }).ok();
    variable(libc::_SC_PHYS_PAGES)?.checked_mul(variable(libc::_SC_PAGESIZE)?)
}
