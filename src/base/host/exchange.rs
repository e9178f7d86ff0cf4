//! Makes a directory tree durable, and swaps it for another.

use std::io;
use std::path::Path;

/// Swaps two entries of one file system in one durable step.
#[cfg(unix)]
pub fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, RenameFlags, renameat_with};

    renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE).map_err(at(other))?;
    sync(other.parent().unwrap_or(other))
}

/// Swaps two entries of one file system. Windows needs three steps, so a crash can leave `other` at `ONE.old`.
#[cfg(windows)]
pub fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    use std::fs::rename;

    let aside = one.with_added_extension("old");
    if aside.try_exists()? {
        return Err(at(&aside)(io::ErrorKind::AlreadyExists));
    }

    rename(other, &aside).map_err(at(other))?;
    if let Err(error) = rename(one, other) {
        rename(&aside, other).map_err(at(&aside))?;
        return Err(at(one)(error));
    }
    rename(&aside, one).map_err(at(&aside))
}

/// Makes all writes to the file system of `path` durable.
#[cfg(target_os = "linux")]
pub fn sync(path: &Path) -> io::Result<()> {
    rustix::fs::syncfs(std::fs::File::open(path).map_err(at(path))?).map_err(at(path))
}

/// Makes all writes to the file system of `path` durable. The second call flushes the disk's own cache.
#[cfg(target_os = "macos")]
pub fn sync(path: &Path) -> io::Result<()> {
    rustix::fs::sync();
    crate::sync_directory(path).map_err(at(path))
}

/// Makes the files below `path` durable. Only an administrator may flush a whole volume.
#[cfg(windows)]
pub fn sync(path: &Path) -> io::Result<()> {
    for entry in crate::deep_walk::walk(path, |_| true) {
        let entry = entry.map_err(at(path))?;
        if entry.file_type()?.is_file() {
            let file = entry.path();
            sync_file(&file).map_err(at(&file))?;
        }
    }
    Ok(())
}

/// Windows flushes only a file that is open for writing.
#[cfg(windows)]
fn sync_file(path: &Path) -> io::Result<()> {
    let permissions = path.metadata()?.permissions();
    let mut writable = permissions.clone();
    #[expect(
        clippy::permissions_set_readonly_false,
        reason = "it grants nothing on Windows"
    )]
    writable.set_readonly(false);

    std::fs::set_permissions(path, writable)?;
    std::fs::File::options()
        .write(true)
        .open(path)?
        .sync_all()?;
    std::fs::set_permissions(path, permissions)
}

/// Adds the path to an error, and keeps its kind.
pub fn at<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> io::Error {
    move |error| {
        let error: io::Error = error.into();
        io::Error::new(error.kind(), format!("{}: {error}", path.display()))
    }
}
