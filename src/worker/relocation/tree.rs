//! Copies and compares directory trees, with owners, times, extended attributes, holes, hard links and devices.
//!
//! A root must not be a symbolic link, and nothing may write to a tree while it is copied.

use crate::{at, if_found};
use coracle_host::exchange::sync;
use coracle_host::{walk, walk_error};
use rustix::fs::{
    self as calls, AtFlags, CWD, FileType, Mode, OpenOptionsExt, SeekFrom, Timespec, Timestamps,
};
use rustix::io::Errno;
use std::collections::{HashMap, HashSet};
use std::fs::{self, File, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

const CHUNK_BYTES: usize = 1024 * 1024;
/// Linux's limit for a value and for a list of names (xattr(7)).
const ATTRIBUTE_BYTES_MAX: usize = 64 * 1024;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Is called often, with the bytes that are done since its last call.
pub type Progress<'a> = &'a mut dyn FnMut(u64);

struct Entry {
    path: PathBuf,
    /// Its path in the other tree.
    twin: PathBuf,
    metadata: Metadata,
}

/// A directory comes before its entries.
fn entries<'a>(root: &'a Path, other: &'a Path) -> impl Iterator<Item = io::Result<Entry>> + 'a {
    walk(root).into_iter().map(move |entry| {
        let entry = entry.map_err(walk_error)?;
        let below = entry.path().strip_prefix(root).map_err(io::Error::other)?;
        Ok(Entry {
            twin: other.join(below),
            metadata: entry.path().symlink_metadata().map_err(at(entry.path()))?,
            path: entry.into_path(),
        })
    })
}

/// The space that a copy takes. The tree may be in use; `mounts` are left out.
pub fn allocated_bytes(root: &Path, mounts: &[PathBuf]) -> io::Result<u64> {
    let walk = walk(root).into_iter();
    let mut linked = HashSet::new();
    let mut bytes = 0;
    for entry in walk.filter_entry(|entry| mounts.iter().all(|mount| mount != entry.path())) {
        let metadata = entry
            .map_err(walk_error)
            .and_then(|entry| entry.path().symlink_metadata().map_err(at(entry.path())));
        if let Some(metadata) = if_found(metadata)?
            && (!has_links(&metadata) || linked.insert(metadata.ino()))
        {
            bytes += metadata.blocks() * BLOCK_BYTES;
        }
    }
    Ok(bytes)
}

/// The space that root may still use on the file system of `path`, without its reserve.
pub fn free_bytes(path: &Path) -> io::Result<u64> {
    let found = calls::statvfs(path).map_err(at(path))?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}

fn has_links(metadata: &Metadata) -> bool {
    !metadata.is_dir() && metadata.nlink() > 1
}

/// The copy is durable when this returns. `to` may be a directory already.
pub fn copy(from: &Path, to: &Path, progress: Progress<'_>) -> io::Result<()> {
    let mut linked: HashMap<(u64, u64), PathBuf> = HashMap::new();
    let mut buffer = vec![0; CHUNK_BYTES];
    for entry in entries(from, to) {
        let entry = entry?;
        let identity = (entry.metadata.dev(), entry.metadata.ino());
        match linked.get(&identity) {
            Some(first) => fs::hard_link(first, &entry.twin),
            None => copy_entry(&entry, &mut buffer, progress),
        }
        .map_err(at(&entry.path))?;

        if has_links(&entry.metadata) {
            linked.entry(identity).or_insert(entry.twin);
        }
        progress(0);
    }

    // New entries have changed the directories' times.
    for entry in entries(from, to) {
        let entry = entry?;
        if entry.metadata.is_dir() {
            copy_metadata(&entry, &mut buffer).map_err(at(&entry.twin))?;
        }
    }
    sync(to)
}

fn copy_entry(entry: &Entry, buffer: &mut [u8], progress: Progress<'_>) -> io::Result<()> {
    let Entry {
        path,
        twin,
        metadata,
    } = entry;
    if metadata.is_dir() {
        return fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(twin);
    }

    if metadata.is_file() {
        copy_contents(entry, buffer, progress)?;
    } else if metadata.is_symlink() {
        std::os::unix::fs::symlink(fs::read_link(path)?, twin)?;
    } else {
        let kind = FileType::from_raw_mode(metadata.mode());
        calls::mknodat(CWD, twin, kind, Mode::empty(), metadata.rdev())?;
    }
    copy_metadata(entry, buffer)
}

fn copy_contents(entry: &Entry, buffer: &mut [u8], progress: Progress<'_>) -> io::Result<()> {
    let source = File::open(&entry.path)?;
    let target = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&entry.twin)?;
    let length = entry.metadata.len();
    target.set_len(length)?;

    // Space that is reserved but unwritten looks like a hole, and a replicated volume relies on it.
    if length > 0 && entry.metadata.blocks() * BLOCK_BYTES >= length {
        match calls::fallocate(&target, calls::FallocateFlags::empty(), 0, length) {
            Ok(()) | Err(Errno::OPNOTSUPP) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    for_each_chunk(&source, length, buffer, |chunk, offset| {
        progress(chunk.len() as u64);
        target.write_all_at(chunk, offset)
    })
}

/// Reads a file but for its holes.
fn for_each_chunk(
    file: &File,
    length: u64,
    buffer: &mut [u8],
    mut take: impl FnMut(&[u8], u64) -> io::Result<()>,
) -> io::Result<()> {
    let mut end = 0;
    while let Some(data) = next_data(file, end, length)? {
        end = data.end;
        for offset in data.step_by(buffer.len()) {
            let bytes = (end - offset).min(buffer.len() as u64) as usize;
            let (chunk, _) = buffer.split_at_mut(bytes);
            file.read_exact_at(chunk, offset)?;
            take(chunk, offset)?;
        }
    }
    Ok(())
}

fn next_data(file: &File, offset: u64, length: u64) -> io::Result<Option<Range<u64>>> {
    match calls::seek(file, SeekFrom::Data(offset)) {
        Ok(start) if start < length => {
            let end = calls::seek(file, SeekFrom::Hole(start))?;
            Ok(Some(start..end.min(length)))
        }
        Ok(_) | Err(Errno::NXIO) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// The owner comes first, because its change clears the setuid bit and a file's capabilities.
fn copy_metadata(entry: &Entry, buffer: &mut [u8]) -> io::Result<()> {
    let Entry {
        path,
        twin,
        metadata,
    } = entry;
    std::os::unix::fs::lchown(twin, Some(metadata.uid()), Some(metadata.gid()))?;
    if !metadata.is_symlink() {
        fs::set_permissions(twin, fs::Permissions::from_mode(metadata.mode()))?;
    }

    let (names, rest) = buffer.split_at_mut(ATTRIBUTE_BYTES_MAX);
    let (value, _) = rest.split_at_mut(ATTRIBUTE_BYTES_MAX);
    let length = match calls::llistxattr(path, &mut *names) {
        Err(Errno::OPNOTSUPP) => 0,
        length => length?,
    };
    let names = names.split_at(length).0.split(|byte| *byte == 0);
    for name in names.filter(|name| !name.is_empty()) {
        let length = calls::lgetxattr(path, name, &mut *value)?;
        calls::lsetxattr(
            twin,
            name,
            value.split_at(length).0,
            calls::XattrFlags::empty(),
        )?;
    }

    let time = |tv_sec, nanoseconds: i64| Timespec {
        tv_sec,
        tv_nsec: nanoseconds as calls::Nsecs,
    };
    let times = Timestamps {
        last_access: time(metadata.atime(), metadata.atime_nsec()),
        last_modification: time(metadata.mtime(), metadata.mtime_nsec()),
    };
    Ok(calls::utimensat(
        CWD,
        twin,
        &times,
        AtFlags::SYMLINK_NOFOLLOW,
    )?)
}

/// Reads both trees from their disks, and fails at the first difference.
pub fn verify(original: &Path, copy: &Path, progress: Progress<'_>) -> io::Result<()> {
    let mut buffers = [vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES]];
    for entry in entries(original, copy) {
        let entry = entry?;
        verify_entry(&entry, &mut buffers, progress).map_err(at(&entry.twin))?;
        progress(0);
    }
    Ok(())
}

fn verify_entry(
    entry: &Entry,
    buffers: &mut [Vec<u8>; 2],
    progress: Progress<'_>,
) -> io::Result<()> {
    let ensure = |is_same: bool| {
        let difference = || io::Error::other("the copy differs from the original");
        is_same.then_some(()).ok_or_else(difference)
    };
    let facts = |file: &Metadata| {
        let length = file.is_file().then_some(file.len());
        (file.mode(), file.uid(), file.gid(), file.rdev(), length)
    };
    ensure(facts(&entry.metadata) == facts(&entry.twin.symlink_metadata()?))?;
    if entry.metadata.is_symlink() {
        return ensure(entry.path.read_link()? == entry.twin.read_link()?);
    }
    if !entry.metadata.is_file() {
        return Ok(());
    }

    ensure(has_same_contents(entry, buffers, progress)?)
}

/// The files must have one length.
fn has_same_contents(
    entry: &Entry,
    [ours, theirs]: &mut [Vec<u8>; 2],
    progress: Progress<'_>,
) -> io::Result<bool> {
    let (original, copy) = (File::open(&entry.path)?, File::open(&entry.twin)?);
    coracle_host::drop_cached_pages(&original);
    coracle_host::drop_cached_pages(&copy);

    let mut is_same = true;
    for_each_chunk(&original, entry.metadata.len(), ours, |chunk, offset| {
        let (stored, _) = theirs.split_at_mut(chunk.len());
        copy.read_exact_at(stored, offset)?;
        progress(chunk.len() as u64);
        is_same &= stored == chunk;
        Ok(())
    })?;
    Ok(is_same)
}

/// Whether `one` has a file that its copy `other` lacks, or has with another content.
pub fn is_ahead(one: &Path, other: &Path, progress: Progress<'_>) -> io::Result<bool> {
    if !one.try_exists()? {
        return Ok(false);
    }
    let mut buffers = [vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES]];
    for entry in entries(one, other) {
        let entry = entry?;
        if entry.metadata.is_file() && has_changed(&entry, &mut buffers, progress)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Times do not say which file is newer: a board has no clock chip, and a copy may have the time of its making.
fn has_changed(
    entry: &Entry,
    buffers: &mut [Vec<u8>; 2],
    progress: Progress<'_>,
) -> io::Result<bool> {
    let twin = entry.twin.symlink_metadata().ok();
    let Some(twin) = twin.filter(|twin| twin.is_file() && twin.len() == entry.metadata.len())
    else {
        return Ok(true);
    };
    if twin.modified()? == entry.metadata.modified()? {
        return Ok(false);
    }
    Ok(!has_same_contents(entry, buffers, progress)?)
}

/// When its newest file was written, in seconds. `None`: it has no files.
pub fn last_write(root: &Path) -> io::Result<Option<i64>> {
    let mut last = None;
    for entry in entries(root, root) {
        if let Some(entry) = if_found(entry)?.filter(|entry| entry.metadata.is_file()) {
            last = last.max(Some(entry.metadata.mtime()));
        }
    }
    Ok(last)
}
