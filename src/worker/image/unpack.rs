//! Unpacks a layer's tar stream into a directory that overlayfs can stack.
//!
//! `entry` decides what to create for each entry; this file creates it. Whiteouts become overlayfs' whiteouts. Nothing
//! is written outside the directory (`tree`), and everything that an archive controls has a size limit.

pub(super) use super::entry::UnpackError;
use coracle_oci::media::LAYER_BYTES_MAX;

use super::durable::{Durability, make_room, sync_file_system};
use super::entry::{self, EntryAction, PlannedEntry};
use super::layer_checksum::WrittenFiles;
use super::sparse::SparseFile;
use super::tar_reader::Timestamp;
use super::tar_record::TarRecorder;
use super::tree::{self, LayerPath, LayerTree};
use super::xattr;
use coracle_host::pacing::Pacer;
use nix::errno::Errno;
use nix::fcntl::AtFlags;
use nix::sys::stat::{FchmodatFlags, Mode, SFlag, UtimensatFlags, fchmodat, futimens, utimensat};
use nix::sys::time::TimeSpec;
use nix::unistd::{Gid, Uid, fchownat};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

const COPY_BUFFER_BYTES: usize = 64 * 1024;

/// Number of consecutive zeros that are written as a hole: a file system block. Images contain preallocated files, and
/// writing their zeros would wear out a card.
const HOLE_BYTES: usize = 4096;

/// The disk's free space is checked each time this much was written.
const DISK_CHECK_BYTES: u64 = 16 * 1024 * 1024;

/// What an entry costs the disk besides its content: an inode, a name, and the rest of its last block.
const ENTRY_BYTES: u64 = 4096;

/// With more, the times of directories are set early, and later entries in them may change those.
const DIRECTORY_TIMES_BYTES_MAX: usize = 16 << 20;

/// Result of unpacking a layer.
#[derive(Debug)]
pub(super) struct UnpackedLayer {
    /// Total size of its files.
    pub bytes: u64,
    /// Directories that exist only as parents of other entries.
    pub implicit_directories: BTreeSet<PathBuf>,
    pub written: WrittenFiles,
}

/// Unpacks `stream` into the empty directory `root`. `recorder` also reads the stream.
pub(super) fn unpack(
    stream: impl Read,
    root: &Path,
    recorder: &RefCell<TarRecorder>,
    durability: Durability,
) -> Result<UnpackedLayer, UnpackError> {
    let mut unpacker = Unpacker {
        tree: LayerTree::open(root).map_err(|errno| disk_error(root, errno))?,
        root: root.to_owned(),
        bytes: 0,
        unchecked_bytes: 0,
        pacer: (durability == Durability::Synced).then(Pacer::default),
        written: WrittenFiles::default(),
        directory_times: Vec::new(),
        directory_times_bytes: 0,
        buffer: vec![0; COPY_BUFFER_BYTES],
        recorder,
    };
    entry::for_each_entry(stream, |planned, entry| {
        unpacker.unpack_entry(planned, entry)
    })?;
    unpacker.finish()
}

fn disk_error(path: &Path, errno: Errno) -> UnpackError {
    UnpackError::Disk {
        path: path.into(),
        source: errno.into(),
    }
}

struct Unpacker<'a> {
    tree: LayerTree,
    root: PathBuf,
    bytes: u64,
    /// Bytes written since the last check of the disk's free space.
    unchecked_bytes: u64,
    /// `None`: the layer is synced later, and only the kernel limits its unwritten pages.
    pacer: Option<Pacer>,
    written: WrittenFiles,
    /// Times to set at the end, because creating files changes their directory's time.
    directory_times: Vec<(LayerPath, Timestamp)>,
    directory_times_bytes: usize,
    buffer: Vec<u8>,
    recorder: &'a RefCell<TarRecorder>,
}

impl Unpacker<'_> {
    fn unpack_entry(
        &mut self,
        planned: &PlannedEntry,
        entry: &mut dyn Read,
    ) -> Result<(), UnpackError> {
        let path = &planned.path;
        let at = |errno: Errno| disk_error(&path.full_path(), errno);
        let implicit_before = self.tree.implicit_count();
        let parent = self.tree.directory(path.parent()).map_err(at)?;
        let implicit_bytes = (self.tree.implicit_count() - implicit_before) * ENTRY_BYTES;
        self.pace(ENTRY_BYTES + implicit_bytes)?;

        match &planned.action {
            EntryAction::Skip => return Ok(()),
            EntryAction::Opaque => {
                let directory = tree::open_existing(&parent, OsStr::new("")).map_err(at)?;
                return tree::make_opaque(&directory).map_err(at);
            }
            EntryAction::Whiteout(hidden) => return make_whiteout(&parent, hidden).map_err(at),
            EntryAction::File(sparse) => {
                return self.unpack_file(planned, sparse.as_ref(), &parent, entry);
            }
            _ => {}
        }

        let has_directory = self.remove_existing(planned, &parent).map_err(at)?;
        match &planned.action {
            EntryAction::Directory => {
                if !has_directory {
                    tree::make_directory(&parent, path.name()).map_err(at)?;
                }
                self.set_directory_metadata(planned)
            }
            EntryAction::Symlink(target) => {
                tree::make_symlink(&parent, path.name(), target).map_err(at)?;
                set_special_metadata(planned, &parent).map_err(at)
            }
            EntryAction::HardLink(target) => self.unpack_hard_link(planned, target, &parent),
            EntryAction::OmittedDevice => omit_device(&parent, path.name()).map_err(at),
            EntryAction::Fifo => {
                tree::make_node(&parent, path.name(), SFlag::S_IFIFO, 0).map_err(at)?;
                set_special_metadata(planned, &parent).map_err(at)
            }
            EntryAction::Node { major, minor } => {
                let device = nix::sys::stat::makedev((*major).into(), (*minor).into());
                tree::make_node(&parent, path.name(), SFlag::S_IFCHR, device).map_err(at)?;
                set_special_metadata(planned, &parent).map_err(at)
            }
            EntryAction::Skip
            | EntryAction::Opaque
            | EntryAction::File(_)
            | EntryAction::Whiteout(_) => Ok(()),
        }
    }

    fn unpack_hard_link(
        &mut self,
        planned: &PlannedEntry,
        target: &LayerPath,
        parent: &OwnedFd,
    ) -> Result<(), UnpackError> {
        let path = &planned.path;
        let at = |errno| disk_error(&path.full_path(), errno);
        let from = self.tree.directory(target.parent()).map_err(at)?;
        let stat = match tree::stat(&from, target.name()).map_err(at)? {
            Some(stat) if tree::is_whiteout(&stat) => {
                return omit_device(parent, path.name()).map_err(at);
            }
            Some(stat) if tree::file_type(&stat) != SFlag::S_IFDIR => stat,
            _ => {
                return Err(UnpackError::Entry {
                    path: path.full_path(),
                    why: "a hard link to a file that is not in this layer".to_owned(),
                });
            }
        };
        tree::make_hard_link((&from, target.name()), (parent, path.name())).map_err(at)?;

        // The last entry of a file decides its metadata. A needless chown(2) would clear its capabilities.
        let kind = tree::file_type(&stat);
        if (stat.st_uid, stat.st_gid, stat.st_mode & 0o7777)
            != (planned.uid, planned.gid, planned.mode)
        {
            set_owner_and_mode(planned, parent, path.name(), kind != SFlag::S_IFLNK).map_err(at)?;
        }
        if kind == SFlag::S_IFREG && !planned.attributes.is_empty() {
            set_xattrs(
                planned,
                &tree::open_existing(parent, path.name()).map_err(at)?,
            )?;
        }
        set_time(parent, path.name(), planned.time).map_err(at)
    }

    /// Removes an earlier entry of the same name, unless both are directories. Returns whether a directory is there.
    fn remove_existing(&mut self, planned: &PlannedEntry, parent: &OwnedFd) -> Result<bool, Errno> {
        let name = planned.path.name();
        let is_directory = planned.action == EntryAction::Directory;
        match tree::stat(parent, name)? {
            None => Ok(false),
            Some(stat) if is_directory && tree::file_type(&stat) == SFlag::S_IFDIR => Ok(true),
            Some(stat) if is_directory && tree::is_whiteout(&stat) => {
                tree::replace_whiteout(parent, name)?;
                Ok(true)
            }
            Some(stat) => {
                if matches!(tree::file_type(&stat), SFlag::S_IFREG | SFlag::S_IFDIR) {
                    self.recorder.borrow_mut().give_up();
                }
                tree::remove(parent, name)?;
                self.tree.clear_cached_parent();
                Ok(false)
            }
        }
    }

    fn unpack_file(
        &mut self,
        planned: &PlannedEntry,
        sparse: Option<&SparseFile>,
        parent: &OwnedFd,
        entry: &mut dyn Read,
    ) -> Result<(), UnpackError> {
        let path = &planned.path;
        let at = |errno| disk_error(&path.full_path(), errno);
        let failed = |source| UnpackError::Disk {
            path: path.full_path(),
            source,
        };

        let create = || tree::create_file(parent, path.name(), planned.mode);
        let file = match create() {
            Err(Errno::EEXIST) => self.remove_existing(planned, parent).and_then(|_| create()),
            file => file,
        };
        let file = file.map_err(at)?;
        let created = file.metadata().map_err(failed)?;

        let crc = if let Some(sparse) = sparse {
            self.copy_sparse(sparse, entry, &file, path)?;
            None
        } else {
            Some(self.copy(entry, &file, 0, path)?)
        };
        self.written.record(created.ino(), planned.size, crc);

        // Most files already have their owner and mode. The owner comes first, because chown(2) clears set-user-ID bits
        // and file capabilities.
        if (created.uid(), created.gid()) != (planned.uid, planned.gid) {
            fchown(&file, Some(planned.uid), Some(planned.gid)).map_err(failed)?;
        }
        if created.mode() & 0o7777 != planned.mode {
            file.set_permissions(Permissions::from_mode(planned.mode))
                .map_err(failed)?;
        }
        set_xattrs(planned, &file)?;
        let time = time_spec(planned.time);
        futimens(&file, &time, &time).map_err(at)
    }

    /// Counts written bytes, for the disk's free space and for the rate of writes.
    fn pace(&mut self, written_bytes: u64) -> Result<(), UnpackError> {
        self.unchecked_bytes += written_bytes;
        if self.unchecked_bytes >= DISK_CHECK_BYTES {
            self.unchecked_bytes = 0;
            let free = make_room(&self.root, 1).map_err(|error| UnpackError::Disk {
                path: self.root.clone(),
                source: io::Error::other(error),
            })?;
            if free == 0 {
                return Err(disk_error(&self.root, Errno::ENOSPC));
            }
        }

        let Some(pacer) = &mut self.pacer else {
            return Ok(());
        };
        pacer.count(written_bytes);
        let paced = pacer.pace(|| sync_file_system(&self.root));
        paced.map_err(|source| UnpackError::Disk {
            path: self.root.clone(),
            source,
        })
    }

    fn count_bytes(&mut self, bytes: u64, path: &LayerPath) -> Result<(), UnpackError> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > LAYER_BYTES_MAX {
            return Err(entry::too_large(path, LAYER_BYTES_MAX));
        }
        Ok(())
    }

    /// Writes `entry` at `offset`, and returns its CRC-32.
    fn copy(
        &mut self,
        entry: &mut dyn Read,
        file: &File,
        mut offset: u64,
        path: &LayerPath,
    ) -> Result<u32, UnpackError> {
        let failed = |source| UnpackError::Disk {
            path: path.full_path(),
            source,
        };
        let mut crc = crc32fast::Hasher::new();
        let mut ends_in_hole = false;
        let real_path = self.tree.resolved_path(path);
        loop {
            self.recorder.borrow_mut().mark();
            let count = entry.read(&mut self.buffer).map_err(UnpackError::Source)?;
            if count == 0 {
                break;
            }
            self.count_bytes(count as u64, path)?;
            #[expect(
                clippy::indexing_slicing,
                reason = "a read returns at most the length of its buffer"
            )]
            let data = &self.buffer[..count];
            crc.update(data);
            ends_in_hole = count >= HOLE_BYTES && data.iter().all(|byte| *byte == 0);
            if !ends_in_hole {
                file.write_all_at(data, offset).map_err(failed)?;
            }
            self.recorder.borrow_mut().copied(&real_path, offset, count);
            offset += count as u64;
            if !ends_in_hole {
                self.pace(count as u64)?;
            }
        }
        if ends_in_hole {
            file.set_len(offset).map_err(failed)?;
        }
        Ok(crc.finalize())
    }

    fn copy_sparse(
        &mut self,
        sparse: &SparseFile,
        entry: &mut dyn Read,
        file: &File,
        path: &LayerPath,
    ) -> Result<(), UnpackError> {
        let failed = |source| UnpackError::Disk {
            path: path.full_path(),
            source,
        };
        let pieces = sparse.read_segments(entry).map_err(UnpackError::Source)?;
        // Check the length including holes, because a copy of the file may fill them.
        if sparse.size > LAYER_BYTES_MAX {
            return Err(entry::too_large(path, LAYER_BYTES_MAX));
        }
        for piece in pieces {
            // Even one byte takes a block.
            if piece.bytes > 0 {
                self.pace(HOLE_BYTES as u64)?;
            }
            let before = self.bytes;
            self.copy(&mut entry.take(piece.bytes), file, piece.offset, path)?;
            if self.bytes - before != piece.bytes {
                return Err(UnpackError::Source(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        file.set_len(sparse.size).map_err(failed)
    }

    fn set_directory_metadata(&mut self, planned: &PlannedEntry) -> Result<(), UnpackError> {
        let path = &planned.path;
        let at = |errno| disk_error(&path.full_path(), errno);
        let parent = self.tree.directory(path.parent()).map_err(at)?;
        let directory = tree::open_existing(&parent, path.name()).map_err(at)?;
        self.tree.mark_explicit(path);
        set_owner_and_mode(planned, &parent, path.name(), true).map_err(at)?;
        set_xattrs(planned, &directory)?;
        self.directory_times.push((path.clone(), planned.time));
        self.directory_times_bytes +=
            size_of::<(LayerPath, Timestamp)>() + path.full_path().as_os_str().len();
        if self.directory_times_bytes >= DIRECTORY_TIMES_BYTES_MAX {
            self.set_directory_times()?;
        }
        Ok(())
    }

    fn set_directory_times(&mut self) -> Result<(), UnpackError> {
        self.directory_times_bytes = 0;
        for (path, time) in std::mem::take(&mut self.directory_times) {
            let at = |errno| disk_error(&path.full_path(), errno);
            let parent = self.tree.directory(path.parent()).map_err(at)?;
            // A later entry may have replaced the directory.
            if tree::stat(&parent, path.name()).map_err(at)?.is_some() {
                set_time(&parent, path.name(), time).map_err(at)?;
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Result<UnpackedLayer, UnpackError> {
        self.set_directory_times()?;
        Ok(UnpackedLayer {
            bytes: self.bytes,
            implicit_directories: self.tree.undescribed(),
            written: self.written,
        })
    }
}

fn make_whiteout(parent: &OwnedFd, hidden: &OsStr) -> Result<(), Errno> {
    match tree::stat(parent, hidden)? {
        None => tree::make_node(parent, hidden, SFlag::S_IFCHR, 0),
        // A whiteout hides only lower layers, so keep this layer's directory and make it opaque.
        Some(stat) if tree::file_type(&stat) == SFlag::S_IFDIR => {
            tree::make_opaque(&tree::open_existing(parent, hidden)?)
        }
        Some(_) => Ok(()),
    }
}

/// Leaves a whiteout, because the device replaces the file of a lower layer.
fn omit_device(parent: &OwnedFd, name: &OsStr) -> Result<(), Errno> {
    make_whiteout(parent, name)?;

    // Overlayfs lists the whiteouts of a directory that only one layer has, unless it has this attribute. Such an entry
    // cannot be opened, so a failure is harmless.
    let directory = tree::open_existing(parent, OsStr::new(""))?;
    let _ = xattr::set(&directory, c"trusted.overlay.origin", b"");
    Ok(())
}

/// Sets the metadata of a symbolic link, FIFO or device, which must not be opened.
fn set_special_metadata(planned: &PlannedEntry, parent: &OwnedFd) -> Result<(), Errno> {
    let name = planned.path.name();
    let has_mode = !matches!(planned.action, EntryAction::Symlink(_));
    set_owner_and_mode(planned, parent, name, has_mode)?;
    set_time(parent, name, planned.time)
}

fn set_owner_and_mode(
    planned: &PlannedEntry,
    parent: &OwnedFd,
    name: &OsStr,
    has_mode: bool,
) -> Result<(), Errno> {
    fchownat(
        parent,
        name,
        Some(Uid::from_raw(planned.uid)),
        Some(Gid::from_raw(planned.gid)),
        AtFlags::AT_SYMLINK_NOFOLLOW,
    )?;
    if !has_mode {
        return Ok(());
    }
    // `name` was just created or checked and is not a symbolic link, so following links is safe here.
    let mode = Mode::from_bits_truncate(planned.mode);
    fchmodat(parent, name, mode, FchmodatFlags::FollowSymlink)
}

fn set_xattrs(planned: &PlannedEntry, file: &File) -> Result<(), UnpackError> {
    for (name, value) in &planned.attributes {
        match xattr::set(file, name, value) {
            // Ignore attributes that the file system does not support, as containerd does, except for capabilities.
            Ok(()) => {}
            Err(Errno::EOPNOTSUPP | Errno::EINVAL) if name.as_c_str() != c"security.capability" => {
            }
            Err(errno) => return Err(disk_error(&planned.path.full_path(), errno)),
        }
    }
    Ok(())
}

#[allow(clippy::useless_conversion)] // Narrower on 32-bit boards.
fn time_spec(time: Timestamp) -> TimeSpec {
    TimeSpec::new(
        time.seconds.try_into().unwrap_or(0),
        time.nanoseconds.into(),
    )
}

fn set_time(parent: &OwnedFd, name: &OsStr, time: Timestamp) -> Result<(), Errno> {
    let time = time_spec(time);
    utimensat(parent, name, &time, &time, UtimensatFlags::NoFollowSymlink)
}
