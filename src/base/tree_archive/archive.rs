//! The stream of imports and exports: a tar archive with numeric owners, whose last entry says that it is complete.

use super::attributes;
use crate::error::{Error, disk};
use coracle_host::deep_walk::walk;
use rustix::fs::FileTypeExt;
use std::collections::HashMap;
use std::fs::Metadata;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tar::{EntryType, Header};

/// The name of the tree in the archive, and in the directory where it is unpacked.
pub const CONTENT: &str = "content";
/// A tar archive that is cut between two entries looks whole.
const COMPLETE: &str = "complete";
const ATTRIBUTE: &str = "attribute";

/// A directory or file to send, as it was before the transfer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tree {
    root: PathBuf,
    pub files: u64,
    pub bytes: u64,
    /// Sockets and devices, which hold no data.
    pub skipped: u64,
    /// Changes with any file.
    fingerprint: u64,
}

impl Tree {
    pub fn scan(root: &Path) -> Result<Tree, Error> {
        let root = root.canonicalize().map_err(disk("read", root))?;
        let mut tree = Tree::default();
        visit(&root, |path, found| {
            let mut hasher = DefaultHasher::new();
            (path, found.len(), found.ctime(), found.ctime_nsec()).hash(&mut hasher);
            tree.fingerprint ^= hasher.finish();
            tree.skipped += u64::from(is_skipped(found));
            if found.is_file() {
                tree.files += 1;
                tree.bytes = tree.bytes.saturating_add(found.len());
            }
            Ok(())
        })?;
        Ok(Tree { root, ..tree })
    }

    pub fn pack(&self, output: impl Write) -> Result<(), Error> {
        let mut archive = tar::Builder::new(output);
        archive.follow_symlinks(false);
        let mut first_names = HashMap::new();
        visit(&self.root, |path, found| {
            let name = self.name_of(path);
            let mut header = Header::new_gnu();
            header.set_metadata(found);
            header.set_size(0);

            if found.is_file() && found.nlink() > 1 {
                let first = first_names
                    .entry((found.dev(), found.ino()))
                    .or_insert_with(|| name.clone());
                if *first != name {
                    header.set_entry_type(EntryType::Link);
                    return archive.append_link(&mut header, name, first);
                }
            }
            if is_skipped(found) {
                Ok(())
            } else if found.file_type().is_fifo() {
                archive.append_data(&mut header, name, io::empty())
            } else {
                archive.append_path_with_name(path, name)
            }
        })?;

        // They come last, because new files would inherit their directory's default ACL.
        visit(&self.root, |path, found| {
            if is_skipped(found) {
                return Ok(());
            }
            for record in attributes::records(path, &self.name_of(path))? {
                let mut header = Header::new_gnu();
                header.set_size(record.len() as u64);
                archive.append_data(&mut header, ATTRIBUTE, record.as_slice())?;
            }
            Ok(())
        })?;

        // The copy of a running database would be torn.
        if Tree::scan(&self.root)? != *self {
            return Err(Error::SourceChanged(self.root.clone()));
        }
        let mut header = Header::new_gnu();
        header.set_size(0);
        archive
            .append_data(&mut header, COMPLETE, io::empty())
            .and_then(|()| archive.into_inner()?.flush())
            .map_err(disk("send", &self.root))?;
        Ok(())
    }

    fn name_of(&self, path: &Path) -> PathBuf {
        let mut name = PathBuf::from(CONTENT);
        name.extend(path.strip_prefix(&self.root).unwrap_or(path));
        name
    }
}

/// Calls `each` for `root` and everything below it, parents first.
pub fn visit(
    root: &Path,
    mut each: impl FnMut(&Path, &Metadata) -> io::Result<()>,
) -> Result<(), Error> {
    let mut visit_one = |path: &Path| {
        let found = path.symlink_metadata();
        found
            .and_then(|found| each(path, &found))
            .map_err(disk("copy", path))
    };
    visit_one(root)?;
    if !root.is_dir() {
        return Ok(());
    }

    let mut path = root.to_owned();
    for entry in walk(root, |_| true) {
        // A directory that cannot be opened was the previous entry.
        path = entry.map_err(disk("read", &path))?.path();
        visit_one(&path)?;
    }
    Ok(())
}

fn is_skipped(file: &Metadata) -> bool {
    let kind = file.file_type();
    kind.is_socket() || kind.is_block_device() || kind.is_char_device()
}

/// Where [`unpack`] puts the tree.
pub fn unpacked(directory: &Path) -> PathBuf {
    directory.join(CONTENT)
}

/// Returns whether the archive was complete. Only root can keep the files' owners.
pub fn unpack(input: impl Read, directory: &Path) -> io::Result<bool> {
    let mut archive = tar::Archive::new(input);
    archive.set_preserve_ownerships(nix::unistd::geteuid().is_root());
    archive.set_preserve_permissions(true);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = entry.path()?.into_owned();
        if name == Path::new(COMPLETE) {
            return Ok(true);
        }
        if name == Path::new(ATTRIBUTE) {
            attributes::apply(entry, directory)?;
            continue;
        }
        if !name.starts_with(CONTENT) || !entry.unpack_in(directory).map_err(root_cause)? {
            return Err(io::ErrorKind::InvalidFilename.into());
        }
        if entry.header().entry_type().is_fifo() {
            replace_by_pipe(&directory.join(name))?;
        }
    }
    Ok(false)
}

/// The tar crate's own messages leave out the reason, such as a full disk.
fn root_cause(error: io::Error) -> io::Error {
    let mut cause: &dyn std::error::Error = &error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    io::Error::new(error.kind(), cause.to_string())
}

/// The tar crate unpacks a pipe as an empty file.
fn replace_by_pipe(path: &Path) -> io::Result<()> {
    let file = path.symlink_metadata()?;
    std::fs::remove_file(path)?;
    nix::unistd::mkfifo(path, nix::sys::stat::Mode::empty())?;
    std::os::unix::fs::lchown(path, Some(file.uid()), Some(file.gid()))?;
    std::fs::set_permissions(path, file.permissions())
}
