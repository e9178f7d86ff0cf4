//! A locked claim, and changes of it that survive a power cut.
//!
//! New files are written to a staging directory, synced and renamed. A directory that exists is never replaced, because a
//! container may have mounted it. Its new entries are committed as pending, and then moved into it one by one.

use super::{Error, metadata};
use crate::volumes::{VolumeError, create_dir, disk, if_found, set_mode};
use coracle_records::compose::Owner;
use coracle_tree_archive::archive::CONTENT;
use serde::{Deserialize, Serialize};
use std::ffi::CString;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Component, Path, PathBuf};

/// The directory of our own files.
pub const STATE: &str = ".coracle";
const STAGING: &str = ".coracle/staging";
const PENDING: &str = ".coracle/pending";
/// In both: a link whose text is the destination's path in the claim.
const DESTINATION: &str = "destination";
/// As the directories that Docker creates.
const DIRECTORY_MODE: u32 = 0o755;

pub struct Claim {
    root: PathBuf,
    /// Holds the lock.
    directory: File,
}

impl Claim {
    /// Waits for other processes, and cleans up after an interrupted one.
    pub fn lock(root: &Path) -> Result<Claim, Error> {
        let directory = File::open(root).map_err(disk("open", root))?;
        directory.lock().map_err(disk("lock", root))?;
        let root = root.to_owned();
        let claim = Claim { root, directory };

        claim.discard_staged()?;
        claim.finish_pending()?;
        Ok(claim)
    }

    /// The full path of `path`, whose parents are directories or missing.
    pub fn locate(&self, path: &Path) -> Result<PathBuf, Error> {
        let is_name = |part| matches!(part, Component::Normal(_));
        if path.as_os_str().is_empty() || !path.components().all(is_name) {
            return Err(Error::InvalidPath(path.to_owned()));
        }

        let mut parent = PathBuf::new();
        for name in path.parent().into_iter().flatten() {
            parent.push(name);
            if metadata(&self.root.join(&parent))?.is_some_and(|found| !found.is_dir()) {
                return Err(Error::NotADirectory(parent));
            }
        }
        Ok(self.root.join(path))
    }

    /// Like [`Claim::locate`], and creates missing parents.
    pub fn create_parents(&self, path: &Path) -> Result<PathBuf, Error> {
        let full = self.locate(path)?;
        let parent = full.parent().unwrap_or(&self.root);
        fs::create_dir_all(parent).map_err(disk("create", parent))?;
        Ok(full)
    }

    pub fn ensure_directory(&self, path: &Path) -> Result<PathBuf, Error> {
        let full = self.locate(path)?;
        match metadata(&full)? {
            Some(found) if found.is_dir() => {}
            Some(_) => return Err(Error::NotADirectory(path.to_owned())),
            None => create_dir(&full, DIRECTORY_MODE)?,
        }
        Ok(full)
    }

    /// The path in the claim of one of our own files.
    pub fn state_file(name: &str) -> PathBuf {
        Path::new(STATE).join(name)
    }

    /// Returns the path at which to create new content.
    pub fn stage(&self) -> Result<PathBuf, Error> {
        Ok(self.ensure_directory(Path::new(STAGING))?.join(CONTENT))
    }

    /// From now on the entries of the staged directory will reach the directory `path`, whatever happens.
    pub fn commit(&self, path: &Path) -> Result<(), Error> {
        let staging = self.root.join(STAGING);
        symlink(path, staging.join(DESTINATION)).map_err(disk("write to", &staging))?;
        self.sync()?;
        fs::rename(&staging, self.root.join(PENDING)).map_err(disk("rename", &staging))?;
        self.sync()
    }

    pub fn finish_pending(&self) -> Result<(), Error> {
        let pending = self.locate(Path::new(PENDING))?;
        let destination = if_found(fs::read_link(pending.join(DESTINATION)));
        let Some(destination) = destination.map_err(disk("read", &pending))? else {
            return Ok(());
        };

        let destination = self.ensure_directory(&destination)?;
        move_entries(&pending.join(CONTENT), &destination)
            .map_err(disk("move files to", &destination))?;
        self.sync()?;

        // A removal has many steps, and must not leave a part that looks committed.
        fs::rename(&pending, self.root.join(STAGING)).map_err(disk("rename", &pending))?;
        self.discard_staged()
    }

    pub fn discard_staged(&self) -> Result<(), Error> {
        let staging = self.locate(Path::new(STAGING))?;
        if metadata(&staging)?.is_some() {
            coracle_host::remove_dir_all(&staging).map_err(disk("remove", &staging))?;
        }
        Ok(())
    }

    pub fn sync(&self) -> Result<(), Error> {
        let synced = nix::unistd::syncfs(&self.directory).map_err(io::Error::from);
        Ok(synced.map_err(disk("sync", &self.root))?)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        // A failed copy may be what fills the disk. The next process tries again, and reports an error.
        let _ = self.discard_staged();
    }
}

/// Keeps the entries that a container has created in `to` meanwhile.
fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        match rename(&from.join(&name), &to.join(&name), libc::RENAME_NOREPLACE) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            moved => moved?,
        }
    }
    Ok(())
}

/// renameat2(2), which nix does not offer with musl.
pub fn rename(from: &Path, to: &Path, flags: libc::c_uint) -> io::Result<()> {
    let from = CString::new(from.as_os_str().as_bytes())?;
    let to = CString::new(to.as_os_str().as_bytes())?;
    let here = libc::AT_FDCWD;
    // SAFETY: both paths end with NUL and outlive the call.
    #[expect(unsafe_code)]
    let result = unsafe {
        libc::syscall(
            libc::SYS_renameat2,
            here,
            from.as_ptr(),
            here,
            to.as_ptr(),
            flags,
        )
    };
    Ok(nix::errno::Errno::result(result).map(drop)?)
}

pub fn is_empty(directory: &Path) -> Result<bool, VolumeError> {
    let first = fs::read_dir(directory).and_then(|mut entries| entries.next().transpose());
    Ok(first.map_err(disk("read", directory))?.is_none())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permissions {
    pub owner: Owner,
    pub mode: u32,
}

impl Permissions {
    pub fn of(file: &Metadata) -> Permissions {
        Permissions {
            owner: Owner {
                uid: file.uid(),
                gid: file.gid(),
            },
            mode: file.mode() & 0o7777,
        }
    }

    pub fn apply(self, path: &Path) -> Result<(), VolumeError> {
        lchown(path, Some(self.owner.uid), Some(self.owner.gid))
            .map_err(disk("change the owner of", path))?;
        set_mode(path, self.mode)
    }

    pub fn let_write(self, user: Owner) -> bool {
        let bit = if self.owner.uid == user.uid {
            libc::S_IWUSR
        } else if self.owner.gid == user.gid {
            libc::S_IWGRP
        } else {
            libc::S_IWOTH
        };
        user.uid == 0 || self.mode & bit != 0
    }
}
