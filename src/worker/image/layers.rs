//! Unpacked layers on disk, one directory per diff ID, either complete or absent.
//!
//! `layers/<hex>/fs` is the layer's file tree. `layers/<hex>/bytes` has its size and the number of entries in its top
//! directory. `layers/<hex>/undescribed` lists the implicit directories: those without a tar entry of their own, each
//! name followed by a zero byte. `layers/<hex>/tar` is the record from which the layer's tar stream can be reproduced
//! (`tar_record`); the built-in layer has none. `l/<short>` is a symbolic link to the tree, with a name so short that a hundred of
//! them fit in overlayfs' mount options. A layer is unpacked in `tmp/`, verified and synced, and only then renamed to
//! its final path. If a pod waits for it, the sync comes later: see `unsynced_layers`.

use super::durable::{Durability, replace, sync_parent};
use super::layer_checksum::{Checksums, Reading, WrittenFiles};
use super::migration;
use super::tar_record::{self, RecordedLayer};
use super::unsynced_layers::UnsyncedLayers;
use super::verify::Verified;
use coracle_oci::ImageError;
use coracle_oci::digest::Digest;
use coracle_oci::temp_dir::TempDir;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Minimum number of hex digits in a short link's name.
const SHORT_HEX_MIN: usize = 4;

/// The file beside a layer's tree that lists implicit directories.
pub(super) const IMPLICIT_DIRECTORIES_FILE: &str = "undescribed";
/// A layer without this file counts as incomplete.
pub(super) const SIZE_FILE: &str = "bytes";
/// Has a directory for the current boot, which the next boot removes. In it are the unsynced layers and records, and the
/// damaged layers that were replaced: containers may still run on them.
const BOOTS: &str = "replaced";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The expected properties of a layer's stream.
#[derive(Debug, Clone)]
pub(super) struct ExpectedLayer {
    /// Digest of the uncompressed tar.
    pub diff_id: Digest,
    /// Digest of the stream as transferred, if known.
    pub transferred: Option<Digest>,
    /// Size of the stream as transferred; 0 if unknown.
    pub transferred_bytes: u64,
}

/// Content of the file `bytes`: the layer's size, and the number of entries in its top directory.
struct LayerSize {
    bytes: u64,
    /// `None`: see [`migration`].
    top_entries: Option<usize>,
}

/// A layer in `tmp/`, with its tree in `fs`.
pub(super) struct NewLayer {
    pub scratch: TempDir,
    /// Opened before the first write. syncfs(2) on a later descriptor would miss a failure that another sync has reported.
    pub disk: File,
}

#[derive(Debug)]
pub(super) struct Layers {
    dir: PathBuf,
    pub unsynced: UnsyncedLayers,
    pub verified: Verified,
}

impl Layers {
    /// Changes nothing on disk.
    pub fn at(dir: &Path) -> Layers {
        Layers {
            dir: dir.into(),
            unsynced: UnsyncedLayers::default(),
            verified: Verified::default(),
        }
    }

    pub fn open(dir: &Path) -> Result<Layers, ImageError> {
        let layers = Layers::at(dir);
        for sub in ["layers", "l", "tmp"] {
            let path = dir.join(sub);
            fs::create_dir_all(&path).map_err(|error| ImageError::io("create", &path, error))?;
        }
        remove_contents(&layers.tmp())?;
        if !exists(&layers.boot_dir()?)? && exists(&dir.join(BOOTS))? {
            remove_contents(&dir.join(BOOTS))?;
        }
        Ok(layers)
    }

    pub fn tmp(&self) -> PathBuf {
        self.dir.join("tmp")
    }

    /// It may not exist yet.
    pub fn boot_dir(&self) -> Result<PathBuf, ImageError> {
        let boot = fs::read_to_string(BOOT_ID)
            .map_err(|error| ImageError::io("read", Path::new(BOOT_ID), error))?;
        Ok(self.dir.join(BOOTS).join(boot.trim()))
    }

    pub fn layer_dir(&self, diff_id: &Digest) -> PathBuf {
        self.dir.join("layers").join(diff_id.hex())
    }

    /// The image store's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Whether the layer exists with all entries of its top directory. Deleted files and a failing card usually show
    /// there first, and the check reads only one directory.
    pub fn is_complete(&self, diff_id: &Digest) -> bool {
        self.check(diff_id).unwrap_or(false)
    }

    /// The same, for a caller that removes what is incomplete: a layer that cannot be read may still be whole.
    pub fn check(&self, diff_id: &Digest) -> Result<bool, ImageError> {
        let complete = self.read_size(diff_id).and_then(|size| {
            let entries = list_directory(&self.tree(diff_id))?.len();
            Ok(size.top_entries.is_none_or(|top| entries == top))
        });
        match complete {
            Err(ImageError::Malformed { .. }) => Ok(false),
            Err(ImageError::Io { source, .. })
                if matches!(
                    source.kind(),
                    io::ErrorKind::NotFound
                        | io::ErrorKind::NotADirectory
                        | io::ErrorKind::InvalidData
                ) =>
            {
                Ok(false)
            }
            complete => complete,
        }
    }

    /// Moves the rest of a damaged layer away. It stays until the next boot; a second one of the same layer is deleted
    /// when the result is dropped.
    pub fn discard(&self, diff_id: &Digest) -> Result<Option<TempDir>, ImageError> {
        let directory = self.layer_dir(diff_id);
        if fs::symlink_metadata(&directory).is_err() {
            return Ok(None);
        }
        // An unsynced layer is already in the boot's directory.
        if directory.is_symlink() {
            let removed = fs::remove_file(&directory);
            removed.map_err(|error| ImageError::io("remove", &directory, error))?;
            return Ok(None);
        }

        let (scratch, boot_dir) = (TempDir::new(&self.tmp())?, self.boot_dir()?);
        fs::create_dir_all(&boot_dir)
            .and_then(|()| fs::rename(&directory, boot_dir.join(diff_id.hex())))
            .or_else(|_| fs::rename(&directory, scratch.path().join("old")))
            .map_err(|error| ImageError::io("remove", &directory, error))?;
        sync_parent(&directory)?;
        Ok(Some(scratch))
    }

    /// The layer's file tree.
    pub fn tree(&self, diff_id: &Digest) -> PathBuf {
        self.layer_dir(diff_id).join("fs")
    }

    /// Total size of the layer's files.
    pub fn bytes(&self, diff_id: &Digest) -> Result<u64, ImageError> {
        self.read_size(diff_id).map(|note| note.bytes)
    }

    fn read_size(&self, diff_id: &Digest) -> Result<LayerSize, ImageError> {
        let path = self.layer_dir(diff_id).join(SIZE_FILE);
        let text =
            fs::read_to_string(&path).map_err(|error| ImageError::io("read", &path, error))?;
        if let Some(bytes) = migration::size_without_entries(&text) {
            let top_entries = None;
            return Ok(LayerSize { bytes, top_entries });
        }

        let mut numbers = text.split_whitespace().map(str::parse);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(bytes)), Some(Ok(top))) => Ok(LayerSize {
                bytes,
                top_entries: usize::try_from(top).ok(),
            }),
            _ => Err(ImageError::Malformed {
                what: path.display().to_string(),
                why: "not a number".to_owned(),
            }),
        }
    }

    /// The layer for reading its tar stream; `None` if it has no record.
    pub fn recorded(&self, diff_id: &Digest) -> Option<RecordedLayer> {
        RecordedLayer::open(&self.layer_dir(diff_id))
    }

    pub fn has_record(&self, diff_id: &Digest) -> bool {
        self.layer_dir(diff_id).join(tar_record::FILE).exists()
    }

    pub fn begin(&self) -> Result<NewLayer, ImageError> {
        let disk =
            File::open(&self.dir).map_err(|error| ImageError::io("open", &self.dir, error))?;
        let scratch = TempDir::new(&self.tmp())?;
        Ok(NewLayer { scratch, disk })
    }

    /// The layer's implicit directories, parents first.
    pub fn implicit_directories(&self, diff_id: &Digest) -> Result<BTreeSet<PathBuf>, ImageError> {
        let path = self.layer_dir(diff_id).join(IMPLICIT_DIRECTORIES_FILE);
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) => {
                return migration::missing_implicit_directories(&error)
                    .ok_or_else(|| ImageError::io("read", &path, error));
            }
        };
        let names = text
            .split(|byte| *byte == 0)
            .filter(|name| !name.is_empty());
        Ok(names.map(|name| OsStr::from_bytes(name).into()).collect())
    }

    /// Moves a finished layer to its final path.
    pub fn commit(
        &self,
        diff_id: &Digest,
        layer: NewLayer,
        bytes: u64,
        written: WrittenFiles,
        durability: Durability,
    ) -> Result<(), ImageError> {
        let scratch = &layer.scratch;
        let path = scratch.path().join(SIZE_FILE);
        let top = list_directory(&scratch.path().join("fs"))?.len();
        fs::write(&path, format!("{bytes} {top}"))
            .map_err(|error| ImageError::io("write", &path, error))?;
        match Checksums::compute(scratch.path(), Reading::QUICK, written) {
            Ok(checksums) => checksums
                .write(scratch.path())
                .map_err(|error| ImageError::io("write", scratch.path(), error))?,
            // For example, its paths are too long.
            Err(error) => {
                tracing::warn!(layer = %diff_id, %error, "damage to this layer will not be found");
            }
        }
        if durability == Durability::Deferred {
            return self.commit_unsynced(diff_id, layer);
        }

        // This also flushes the rest of the file system, but is much cheaper than one fsync per file.
        nix::unistd::syncfs(&layer.disk)
            .map_err(|errno| ImageError::io("flush", scratch.path(), errno.into()))?;
        let directory = self.layer_dir(diff_id);
        let placing = self.unsynced.disks.lock();
        // A layer that is still unreadable, although this one was just written and read, is replaced.
        let _damaged = if self.is_complete(diff_id) {
            None
        } else {
            self.discard(diff_id)?
        };
        let renamed = fs::rename(scratch.path(), &directory);
        drop(placing);
        match renamed {
            Ok(()) => {
                self.verified.insert(diff_id);
                sync_parent(&directory)
            }
            // Another pull added the same verified layer first.
            Err(_) if self.is_complete(diff_id) => Ok(()),
            Err(error) => Err(ImageError::io("create", &directory, error)),
        }
    }

    /// Returns the short symbolic link to the layer's tree, and creates it if needed, as after a power cut.
    pub fn short_link(&self, diff_id: &Digest) -> Result<PathBuf, ImageError> {
        let target = Path::new("../layers").join(diff_id.hex()).join("fs");
        for length in SHORT_HEX_MIN..=diff_id.hex().len() {
            let link = self
                .dir
                .join("l")
                .join(format!("{:.length$}", diff_id.hex()));
            match fs::read_link(&link) {
                Ok(found) if found == target => return Ok(link),
                // Another layer starts with the same digits.
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    match std::os::unix::fs::symlink(&target, &link) {
                        Ok(()) => return Ok(link),
                        Err(error)
                            if error.kind() == io::ErrorKind::AlreadyExists
                                && fs::read_link(&link).is_ok_and(|found| found == target) =>
                        {
                            return Ok(link);
                        }
                        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                        Err(error) => return Err(ImageError::io("link", &link, error)),
                    }
                }
                Err(error) => return Err(ImageError::io("read", &link, error)),
            }
        }
        Err(ImageError::Aborted(format!(
            "no short link name is free for layer {diff_id}"
        )))
    }

    /// Removes all layers and links except those in `keep`. The files are deleted when the result is dropped; this can
    /// take long, so do not drop it with a lock held.
    pub fn sweep(&self, keep: &BTreeSet<Digest>) -> Result<Vec<TempDir>, ImageError> {
        self.verified.retain(|diff_id| keep.contains(diff_id));
        (self.unsynced.disks.lock()).retain(|diff_id, _| keep.contains(diff_id));
        let mut removed = Vec::new();
        for entry in list_directory(&self.dir.join("layers"))? {
            let name = entry.file_name().and_then(|name| name.to_str());
            let diff_id = name.and_then(Digest::from_hex);
            if diff_id.as_ref().is_some_and(|digest| keep.contains(digest)) {
                continue;
            }

            // Move the layer away with one rename, so that a power cut leaves no partial layer.
            let scratch = TempDir::new(&self.tmp())?;
            if let Some(diff_id) = diff_id.filter(|_| entry.is_symlink()) {
                let unsynced = self.unsynced_dir(&diff_id)?;
                coracle_host::if_found(fs::rename(&unsynced, scratch.path().join("unsynced")))
                    .map_err(|error| ImageError::io("remove", &unsynced, error))?;
            }
            fs::rename(&entry, scratch.path().join("old"))
                .map_err(|error| ImageError::io("remove", &entry, error))?;
            sync_parent(&entry)?;
            removed.push(scratch);
        }
        for link in list_directory(&self.dir.join("l"))? {
            if matches!(link.try_exists(), Ok(false)) {
                fs::remove_file(&link).map_err(|error| ImageError::io("remove", &link, error))?;
            }
        }
        Ok(removed)
    }

    /// Writes a small file beside the layers.
    pub fn write_file(&self, name: &str, text: &str) -> Result<(), ImageError> {
        replace(&self.dir.join(name), text.as_bytes())
    }

    pub fn read_file(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.dir.join(name)).ok()
    }
}

/// Creates the layer's root directory as containerd does.
pub(super) fn make_root(root: &Path) -> Result<(), ImageError> {
    use std::os::unix::fs::PermissionsExt;
    fs::create_dir(root)
        .and_then(|()| fs::set_permissions(root, fs::Permissions::from_mode(0o755)))
        .map_err(|error| ImageError::io("create", root, error))
}

/// Lists the paths in a directory.
pub(super) fn list_directory(dir: &Path) -> Result<Vec<PathBuf>, ImageError> {
    fs::read_dir(dir)
        .and_then(|entries| {
            entries
                .map(|entry| entry.map(|entry| entry.path()))
                .collect()
        })
        .map_err(|error| ImageError::io("list", dir, error))
}

fn exists(path: &Path) -> Result<bool, ImageError> {
    path.try_exists()
        .map_err(|error| ImageError::io("read", path, error))
}

fn remove_contents(dir: &Path) -> Result<(), ImageError> {
    for path in list_directory(dir)? {
        let removed = if path.is_dir() && !path.is_symlink() {
            coracle_host::remove_dir_all(&path)
        } else {
            fs::remove_file(&path)
        };
        removed.map_err(|error| ImageError::io("remove", &path, error))?;
    }
    Ok(())
}
