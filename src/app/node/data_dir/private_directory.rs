//! Makes the data and run directories accessible to this process's user only, however they were created.

use crate::ClusterConfig;
use anyhow::Context;
use nix::unistd::geteuid;
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;

const MODE: u32 = 0o700;
/// The permissions of the group and of others. Clearing them also disables the entries of an access control list.
const OTHERS: u32 = 0o077;

/// Directories that the host's other programs need.
const SYSTEM_DIRECTORIES: &[&str] = &[
    "/",
    "/dev/shm",
    "/etc",
    "/home",
    "/media",
    "/mnt",
    "/opt",
    "/run",
    "/srv",
    "/tmp",
    "/usr",
    "/usr/local",
    "/var",
    "/var/lib",
    "/var/tmp",
];

/// Creates a data directory, or makes an existing one private. Follows symbolic links.
pub fn make_private(data_dir: &Path) -> Result<(), anyhow::Error> {
    make_private_for(data_dir, data_dir)
}

/// A directory that cannot be made private is refused, unless the node of `data_dir` has run before: it must still start.
pub(crate) fn make_private_for(data_dir: &Path, directory: &Path) -> Result<(), anyhow::Error> {
    DirBuilder::new()
        .recursive(true)
        .mode(MODE)
        .create(directory)
        .with_context(|| format!("{}: cannot create the directory", directory.display()))?;
    if let Err(error) = restrict(directory, set_private_mode) {
        let message = format!(
            "{}: other users of this host can read the node's files: {error}; give the node a directory of its own, on a file system with permissions",
            directory.display()
        );
        anyhow::ensure!(ClusterConfig::exists(data_dir), message);
        tracing::warn!("{message}");
    }
    Ok(())
}

fn set_private_mode(directory: &Path) -> io::Result<()> {
    fs::set_permissions(directory, Permissions::from_mode(MODE))
}

fn restrict(directory: &Path, set_mode: fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let (directory, user) = (directory.canonicalize()?, geteuid().as_raw());
    let is_private = |found: &fs::Metadata| found.uid() == user && found.mode() & OTHERS == 0;
    if is_private(&fs::metadata(&directory)?) {
        return Ok(());
    }
    if is_shared(&directory) {
        return Err(io::Error::other("other programs need this directory"));
    }
    std::os::unix::fs::chown(&directory, Some(user), None)?;
    set_mode(&directory)?;
    if is_private(&fs::metadata(&directory)?) {
        Ok(())
    } else {
        Err(io::Error::other("its file system ignores permissions"))
    }
}

fn is_shared(directory: &Path) -> bool {
    let mut system = SYSTEM_DIRECTORIES.iter().map(Path::new);
    directory.parent() == Some(Path::new("/home")) || system.any(|path| path == directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_directories_become_private() {
        let parent = tempfile::tempdir().unwrap();
        let at = |name: &str| parent.path().join(name);
        for (name, mode) in [("plain", 0o755), ("target", 0o775), ("tmpfs", 0o1777)] {
            fs::create_dir(at(name)).unwrap();
            fs::set_permissions(at(name), Permissions::from_mode(mode)).unwrap();
        }
        std::os::unix::fs::symlink(at("target"), at("link")).unwrap();
        for name in ["plain", "link", "tmpfs", "new/below"] {
            make_private(&at(name)).unwrap();
            let mode = fs::metadata(at(name)).unwrap().mode();
            assert_eq!(mode & 0o7777, MODE, "{name}");
        }
    }

    #[test]
    fn a_new_node_refuses_a_shared_directory() {
        let data_dir = tempfile::tempdir().unwrap();
        let error = make_private_for(data_dir.path(), Path::new("/usr")).unwrap_err();
        assert!(error.to_string().contains("a directory of its own"));
    }

    #[test]
    fn a_file_system_without_permissions_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        fs::set_permissions(directory.path(), Permissions::from_mode(0o755)).unwrap();

        // FAT with the option `quiet` reports success and changes nothing.
        let error = restrict(directory.path(), |_| Ok(())).unwrap_err();
        assert_eq!(error.to_string(), "its file system ignores permissions");
    }

    #[test]
    fn directories_of_the_host_are_recognised() {
        for (path, expected) in [
            ("/tmp", true),
            ("/home/pi", true),
            ("/home/pi/coracle", false),
            ("/mnt/disk", false),
        ] {
            assert_eq!(is_shared(Path::new(path)), expected, "{path}");
        }
    }
}
