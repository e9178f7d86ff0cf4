//! Removes a directory tree without entering other file systems.

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag};
use nix::sys::stat::{Mode, fstat};
use nix::unistd::{UnlinkatFlags, unlinkat};
use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Like [`std::fs::remove_dir_all`], which empties whatever is mounted in the tree, and recurses as deep as a container
/// has nested its directories.
///
/// A mount point, also a bind mount and `path` itself, is not entered: the rest is removed, and the result is
/// [`io::ErrorKind::ResourceBusy`]. Symbolic links are removed, not followed.
pub fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    let path = path.as_ref();
    // Linux calls `..` not empty, also where it is a mount point.
    if path.ends_with("..") {
        return Err(Errno::EINVAL.into());
    }
    let path = CString::new(path.as_os_str().as_bytes())?;
    if remove_entry(AT_FDCWD, &path)? == Entry::Removed {
        return Ok(());
    }
    let mut failure = None;
    let Some(mut directory) = open_unless_mounted(AT_FDCWD, &path)? else {
        return Ok(());
    };
    let mut levels = vec![Level::enter(&mut directory, path, &mut failure)?];
    // Only one directory is open at a time, so the depth is not limited by file descriptors.
    while let Some(mut level) = levels.pop() {
        if let Some(name) = level.subdirectories.pop() {
            levels.push(level);
            match open_unless_mounted(directory.as_fd(), &name) {
                Ok(None) => {}
                Ok(Some(child)) => {
                    directory = child;
                    levels.push(Level::enter(&mut directory, name, &mut failure)?);
                }
                Err(errno) => note(&mut failure, errno),
            }
            continue;
        }
        let parent = match levels.last() {
            Some(parent) => {
                directory = open(directory.as_fd(), c"..")?;
                if identity(&directory)? != parent.identity {
                    return Err(io::Error::other("a directory was moved during its removal"));
                }
                directory.as_fd()
            }
            None => AT_FDCWD,
        };
        if let Err(errno) = unlinkat(parent, level.name.as_c_str(), UnlinkatFlags::RemoveDir) {
            note(&mut failure, errno);
        }
    }
    failure.map_or(Ok(()), |errno| Err(errno.into()))
}

/// A directory that is being emptied.
struct Level {
    name: CString,
    identity: Identity,
    /// Those that are not empty.
    subdirectories: Vec<CString>,
}

/// Device and inode.
type Identity = (nix::libc::dev_t, nix::libc::ino_t);

impl Level {
    /// Removes the directory's files and empty directories.
    fn enter(directory: &mut Dir, name: CString, failure: &mut Option<Errno>) -> io::Result<Level> {
        let identity = identity(directory)?;
        // A duplicate, because the iterator borrows the directory mutably.
        let descriptor = directory.as_fd().try_clone_to_owned()?;
        let mut subdirectories = Vec::new();
        for entry in directory.iter() {
            let entry = entry?;
            let name = entry.file_name();
            if name == c"." || name == c".." {
                continue;
            }
            match remove_entry(descriptor.as_fd(), name) {
                Ok(Entry::Removed) => {}
                Ok(Entry::NotEmpty) => subdirectories.push(name.to_owned()),
                Err(errno) => note(failure, errno),
            }
        }
        Ok(Level {
            name,
            identity,
            subdirectories,
        })
    }
}

#[derive(PartialEq)]
enum Entry {
    Removed,
    NotEmpty,
}

/// Linux refuses to remove a mount point with EBUSY before it looks at the content, so `NotEmpty` is never one. This
/// also finds bind mounts, and does not wait for the server of a network file system.
fn remove_entry(parent: BorrowedFd<'_>, name: &CStr) -> Result<Entry, Errno> {
    let removed = match unlinkat(parent, name, UnlinkatFlags::NoRemoveDir) {
        Err(Errno::EISDIR) => unlinkat(parent, name, UnlinkatFlags::RemoveDir),
        other => other,
    };
    match removed {
        Ok(()) => Ok(Entry::Removed),
        Err(Errno::ENOTEMPTY | Errno::EEXIST) => Ok(Entry::NotEmpty),
        Err(errno) => Err(errno),
    }
}

/// Something may have been mounted since the directory was listed, so this asks again once it is open. `None`: it had
/// become empty and is removed.
fn open_unless_mounted(parent: BorrowedFd<'_>, name: &CStr) -> Result<Option<Dir>, Errno> {
    let directory = open(parent, name)?;
    Ok((remove_entry(parent, name)? == Entry::NotEmpty).then_some(directory))
}

fn open(parent: BorrowedFd<'_>, name: &CStr) -> Result<Dir, Errno> {
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Dir::openat(parent, name, flags, Mode::empty())
}

fn identity(directory: &Dir) -> Result<Identity, Errno> {
    fstat(directory).map(|stat| (stat.st_dev, stat.st_ino))
}

/// Keeps the first failure. An entry that somebody else has removed is none.
fn note(failure: &mut Option<Errno>, errno: Errno) {
    if errno != Errno::ENOENT {
        failure.get_or_insert(errno);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::mount::{MsFlags, mount, umount};
    use nix::sched::{CloneFlags, unshare};
    use std::fs;

    fn write(path: &Path) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "data").unwrap();
    }

    #[test]
    fn links_are_removed_and_not_followed() {
        let root = tempfile::tempdir().unwrap();
        let at = |path| root.path().join(path);
        for path in ["kept/file", "tree/a/b/file", "tree/a/c/file", "tree/file"] {
            write(&at(path));
        }
        for link in ["tree/a/link", "link"] {
            std::os::unix::fs::symlink(at("kept"), at(link)).unwrap();
        }
        for path in ["tree", "link"] {
            remove_dir_all(at(path)).unwrap();
            let again = remove_dir_all(at(path)).unwrap_err();
            assert_eq!(again.kind(), io::ErrorKind::NotFound);
        }
        assert!(at("kept/file").exists());
    }

    #[test]
    fn depth_needs_neither_stack_nor_descriptors() {
        let root = tempfile::tempdir().unwrap();
        let mut directory = Dir::open(root.path(), OFlag::O_RDONLY, Mode::empty()).unwrap();
        for _ in 0..3000 {
            let parent = directory.as_fd();
            nix::sys::stat::mkdirat(parent, "d", Mode::S_IRWXU).unwrap();
            directory = open(parent, c"d").unwrap();
        }
        let tree = root.path().join("d");
        let thread = std::thread::Builder::new().stack_size(64 * 1024);
        let removal = thread.spawn(|| remove_dir_all(tree)).unwrap();
        removal.join().unwrap().unwrap();
        assert!(!root.path().join("d").exists());
    }

    #[test]
    #[ignore = "needs namespaces"]
    fn a_bind_mount_is_not_entered_as_root() {
        let root = tempfile::tempdir().unwrap();
        let at = |path| root.path().join(path);
        for path in ["volume/below/file", "tree/a/point/covered", "tree/b/file"] {
            write(&at(path));
        }
        let none = None::<&str>;
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();
        mount(
            Some(&at("volume")),
            &at("tree/a/point"),
            none,
            MsFlags::MS_BIND,
            none,
        )
        .unwrap();
        for path in ["tree", "tree/a/point"] {
            let error = remove_dir_all(at(path)).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::ResourceBusy);
        }
        for path in ["tree/a/point/", "tree/a/point/.", "tree/a/point/below/.."] {
            remove_dir_all(at(path)).unwrap_err();
        }
        let late = CString::new(at("tree/a/point").as_os_str().as_bytes()).unwrap();
        assert_eq!(
            open_unless_mounted(AT_FDCWD, &late).err(),
            Some(Errno::EBUSY)
        );
        assert!(at("volume/below/file").exists());
        assert!(!at("tree/b").exists());
        umount(&at("tree/a/point")).unwrap();
        remove_dir_all(at("tree")).unwrap();
    }
}
