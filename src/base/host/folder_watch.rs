//! Waits for changes of directories with inotify(7), and of the mount table. Nothing is polled, so that waiting costs
//! nothing.
#![allow(unsafe_code)] // The event loop wants a promise about the descriptor.

use crate::{DirectoryWatch, WatchState, mounts};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Polling interval if the kernel allows no more watches (`fs.inotify.max_user_instances`).
const POLL_INTERVAL: Duration = Duration::from_mins(1);
/// Each pod that starts or ends changes the mount table, which grows with the pods. It is read at most this often.
const MOUNTS_PAUSE: Duration = Duration::from_secs(1);

pub struct Watch {
    /// Each with the ID of its mount.
    directories: BTreeMap<PathBuf, Option<u32>>,
    inotify: Option<DirectoryWatch>,
    mounts: Option<AsyncFd<File>>,
}

impl Default for Watch {
    fn default() -> Watch {
        Watch::new()
    }
}

impl Watch {
    pub fn new() -> Watch {
        let mounts = File::open(mounts::TABLE).ok();
        let mounts = mounts.and_then(|table| {
            // SAFETY: the file keeps the same descriptor open until it is dropped.
            unsafe { AsyncFd::register_with_interest(table, Interest::PRIORITY) }.ok()
        });
        Watch {
            directories: BTreeMap::new(),
            inotify: None,
            mounts,
        }
    }

    /// Watches exactly these directories. Returns false if some are new: what changed in them before is unknown, so
    /// they have to be read again.
    pub fn set(&mut self, directories: BTreeSet<PathBuf>) -> bool {
        let directories = with_mounts(directories);
        if self.inotify.is_some() && self.directories == directories {
            return true;
        }
        self.inotify = match watch(&directories) {
            Ok(inotify) => Some(inotify),
            Err(error) => {
                if self.directories != directories {
                    tracing::warn!("cannot watch folders: {error}; looking at them once a minute");
                }
                None
            }
        };
        self.directories = directories;
        self.inotify.is_none()
    }

    /// Waits until a file changes, or another file system is mounted.
    pub async fn changed(&mut self) {
        let (inotify, mounts) = (&mut self.inotify, self.mounts.as_ref());
        let is_mounted = async {
            loop {
                mounts_changed(mounts).await;
                let now = with_mounts(self.directories.keys().cloned());
                if now != self.directories {
                    return;
                }
                tokio::time::sleep(MOUNTS_PAUSE).await;
            }
        };
        tokio::select! {
            () = files_changed(inotify) => {}
            () = is_mounted => {}
        }
    }

    /// Waits until no file has changed for `pause`, but not longer than `at_most`.
    pub async fn settled(&mut self, pause: Duration, at_most: Duration) {
        let settled = async {
            while tokio::time::timeout(pause, files_changed(&mut self.inotify))
                .await
                .is_ok()
            {}
        };
        let _ = tokio::time::timeout(at_most, settled).await;
    }
}

fn with_mounts(directories: impl IntoIterator<Item = PathBuf>) -> BTreeMap<PathBuf, Option<u32>> {
    // If the table cannot be read, the IDs change, and the folders are read again.
    let mounts = mounts::read().unwrap_or_default();
    let directories = directories.into_iter();
    let with_mount = directories.map(|path| {
        let id = mounts::containing(&mounts, &path).map(|mount| mount.id);
        (path, id)
    });
    with_mount.collect()
}

async fn files_changed(inotify: &mut Option<DirectoryWatch>) {
    let Some(watch) = &*inotify else {
        return tokio::time::sleep(POLL_INTERVAL).await;
    };
    if watch.changed().await == WatchState::Lost {
        *inotify = None;
    }
}

async fn mounts_changed(table: Option<&AsyncFd<File>>) {
    match table {
        Some(table) => {
            if let Ok(mut guard) = table.ready(Interest::PRIORITY).await {
                guard.clear_ready();
            }
        }
        None => std::future::pending().await,
    }
}

fn watch(directories: &BTreeMap<PathBuf, Option<u32>>) -> std::io::Result<DirectoryWatch> {
    let inotify = DirectoryWatch::new()?;
    for directory in directories.keys() {
        match inotify.add(directory, DirectoryWatch::CONTENT) {
            // Deleted meanwhile, which a watch of the directory above reports.
            Ok(()) | Err(nix::Error::ENOENT | nix::Error::ENOTDIR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(inotify)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn changes_wake_it_also_after_a_directory_was_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("manifests");
        let all = || BTreeSet::from([dir.path().to_owned(), folder.clone()]);
        std::fs::create_dir(&folder).unwrap();
        let mut watch = Watch::new();
        assert!(!watch.set(all()) && watch.set(all()));
        std::fs::write(folder.join("a.yaml"), "x").unwrap();
        watch.changed().await;
        assert!(watch.set(all()));
        crate::remove_dir_all(&folder).unwrap();
        std::fs::create_dir(&folder).unwrap();
        watch.changed().await;
        assert!(!watch.set(all()));
        std::fs::write(folder.join("b.yaml"), "x").unwrap();
        watch.changed().await;
    }
}
