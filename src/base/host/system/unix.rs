//! Files and signals on Linux and macOS.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub type CtrlC = Signal;
pub type Terminations = Signal;

pub fn ctrl_c() -> io::Result<CtrlC> {
    signal(SignalKind::interrupt())
}

pub fn terminations() -> io::Result<Terminations> {
    signal(SignalKind::terminate())
}

pub fn open_private(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    options.mode(0o600).open(path)
}

/// Lets other users, such as a web server, read the file whatever the umask is.
pub fn make_world_readable(path: &Path) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(0o644))
}

/// Makes the directory's new and renamed entries survive a power cut.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

pub fn open_for_lock(directory: &Path) -> Result<File, TryLockError> {
    File::open(directory).map_err(TryLockError::Error)
}

/// The space that an ordinary user can still take on the directory's file system.
pub fn free_bytes(directory: &Path) -> io::Result<u64> {
    let disk = nix::sys::statvfs::statvfs(directory)?;
    #[allow(clippy::useless_conversion)] // They are narrower on some architectures.
    Ok(u64::from(disk.blocks_available()) * u64::from(disk.fragment_size()))
}
