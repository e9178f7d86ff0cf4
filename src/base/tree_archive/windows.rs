//! Windows has no numeric owners, and its directories hold no pipes, sockets or devices.

use std::fs::Metadata;
use std::os::windows::fs::MetadataExt;

/// Whether unpacked files get the owners that the archive names.
pub fn keeps_owners() -> bool {
    false
}

pub fn change_time(file: &Metadata) -> u64 {
    file.last_write_time()
}

/// The standard library does not tell, so each name is sent as a file of its own.
pub fn hard_link_id(_file: &Metadata) -> Option<(u64, u64)> {
    None
}

pub fn is_socket_or_device(_file: &Metadata) -> bool {
    false
}

pub fn is_pipe(_file: &Metadata) -> bool {
    false
}
