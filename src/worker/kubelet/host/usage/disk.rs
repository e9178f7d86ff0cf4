//! Measures a directory's disk usage like du(1), with limits.

use coracle_host::deep_walk::walk;
use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The walk stops after this many entries and reports a lower bound. That takes about a second of one core, and a pod
/// with so many files is over any reasonable inode limit of a board.
const ENTRIES_MAX: usize = if cfg!(test) { 1000 } else { 200_000 };
/// Maximum number of hard-linked files remembered so that each counts once; further ones may count repeatedly.
const LINKS_MAX: usize = 4096;
/// Unit of `st_blocks`, inode(7).
const BLOCK_BYTES: u64 = 512;

/// Disk usage of a directory, itself included.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUse {
    pub bytes: u64,
    pub inodes: u64,
}

impl DiskUse {
    pub fn and(self, other: DiskUse) -> DiskUse {
        DiskUse {
            bytes: self.bytes.saturating_add(other.bytes),
            inodes: self.inodes.saturating_add(other.inodes),
        }
    }
}

/// Measures `root` without following symlinks or entering other filesystems. A missing directory uses nothing.
pub fn measure(root: &Path) -> DiskUse {
    measure_first(root, ENTRIES_MAX).0
}

/// Like [`measure`], but `None` instead of a lower bound.
pub fn measure_exactly(root: &Path) -> Option<DiskUse> {
    let (found, is_whole) = measure_first(root, ENTRIES_MAX);
    is_whole.then_some(found)
}

/// Like [`measure`], but only the disk's inodes limit it. The caller must pause for as long as it takes.
pub fn measure_all(root: &Path) -> DiskUse {
    measure_first(root, usize::MAX).0
}

/// Also returns whether these entries were all.
fn measure_first(root: &Path, entries: usize) -> (DiskUse, bool) {
    let mut found = DiskUse::default();
    let Ok(top) = fs::symlink_metadata(root) else {
        return (found, true);
    };
    let device = top.dev();
    let mut links: HashSet<u64> = HashSet::new();
    let is_inside =
        |entry: &fs::DirEntry| entry.metadata().is_ok_and(|found| found.dev() == device);
    // Files may disappear during the walk.
    let below = top
        .is_dir()
        .then(|| walk(root, is_inside))
        .into_iter()
        .flatten();
    let below = below.filter_map(|entry| entry.ok()?.metadata().ok());
    let mut all = std::iter::once(top).chain(below);
    for entry in all.by_ref().take(entries) {
        if entry.dev() != device {
            continue;
        }
        if !entry.is_dir() && entry.nlink() > 1 {
            if links.contains(&entry.ino()) {
                continue;
            }
            if links.len() < LINKS_MAX {
                links.insert(entry.ino());
            }
        }
        found.inodes += 1;
        found.bytes = found
            .bytes
            .saturating_add(entry.blocks().saturating_mul(BLOCK_BYTES));
    }
    (found, all.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_like_du() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("a/b")).unwrap();
        fs::write(root.path().join("a/b/file"), vec![1; 100_000]).unwrap();
        fs::hard_link(root.path().join("a/b/file"), root.path().join("again")).unwrap();
        std::os::unix::fs::symlink("/", root.path().join("out")).unwrap();
        let found = measure(root.path());
        assert_eq!(found.inodes, 5);
        assert!((100_000..200_000).contains(&found.bytes), "{found:?}");
        assert_eq!(measure(&root.path().join("absent")), DiskUse::default());

        assert_eq!(measure_exactly(root.path()), Some(found));
        for number in 0..ENTRIES_MAX {
            fs::write(root.path().join(number.to_string()), "").unwrap();
        }
        assert_eq!(measure_exactly(root.path()), None);
    }
}
