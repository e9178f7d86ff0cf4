//! The kinds of files that Linux and macOS have.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

/// Whether unpacked files get the owners that the archive names.
pub fn keeps_owners() -> bool {
    nix::unistd::geteuid().is_root()
}

pub fn change_time(file: &Metadata) -> (i64, i64) {
    (file.ctime(), file.ctime_nsec())
}

/// The device and inode of a file that has several names.
pub fn hard_link_id(file: &Metadata) -> Option<(u64, u64)> {
    (file.is_file() && file.nlink() > 1).then(|| (file.dev(), file.ino()))
}

pub fn is_socket_or_device(file: &Metadata) -> bool {
    let kind = file.file_type();
    kind.is_socket() || kind.is_block_device() || kind.is_char_device()
}

pub fn is_pipe(file: &Metadata) -> bool {
    file.file_type().is_fifo()
}

/// The tar crate unpacks a pipe as an empty file.
pub fn replace_by_pipe(path: &Path) -> io::Result<()> {
    let file = path.symlink_metadata()?;
    std::fs::remove_file(path)?;
    nix::unistd::mkfifo(path, nix::sys::stat::Mode::empty())?;
    std::os::unix::fs::lchown(path, Some(file.uid()), Some(file.gid()))?;
    std::fs::set_permissions(path, file.permissions())
}
