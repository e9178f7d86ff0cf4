//! Packs a server's configuration files for a snapshot, and writes them on a new board.

use coracle_host::if_found;
use coracle_repository::error::blocking;
use coracle_repository::{Error, Repository, Snapshot};
use coracle_store::key_encryption_key::KeyEncryptionKey;
use data_encoding::HEXLOWER;
use ring::digest::{Context, SHA256};
use std::borrow::Cow;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use tokio::io::AsyncWriteExt;
use tokio_util::io::SyncIoBridge;

/// The manifests folder reads no larger file.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// What it reads of one of its entries, a file or directory at its top. Manifests and other files each get this much, so that
/// an application's data cannot displace a manifest.
const ENTRY_BYTES_MAX: u64 = 64 << 20;
/// The files and directories that it reads of one entry.
const ENTRY_PATHS_MAX: usize = 32_768;
/// Each snapshot has all files again.
const TOTAL_BYTES_MAX: u64 = 1 << 30;
const PIPE_BYTES: usize = 128 << 10;
const OMITTED_MAX: usize = 20;
/// Charts end in `.tgz`, and are packed.
const IMAGE_ARCHIVES: [&str; 3] = [".tar", ".tar.gz", ".tar.zst"];
/// They may name a cluster to join, so a new board gets them as `NAME.previous`.
const OPTION_FILES: [&str; 2] = ["options", "coracle.toml"];
const MANIFESTS: &str = "manifests";
/// Takes the place of an omitted manifest. It is invalid YAML, so the folder keeps the objects, which it would otherwise remove.
const STAND_IN: &str =
    "@ The cluster's backup lacks this. Put the original in its place, or delete this file.\n";
/// The stand-in's name in a directory that is incomplete.
const STAND_IN_FILE: &str = "missing-from-backup.yaml";

/// Files and folders, each with its name in `/etc/coracle`. Of two with the same name, the first that exists counts.
#[derive(Debug, Clone, Default)]
pub struct ConfigPaths(pub Vec<(&'static str, PathBuf)>);

#[derive(Debug, Default)]
pub(crate) struct Packed {
    pub digest: String,
    pub omitted: Vec<String>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct RestoredFiles {
    pub written: Vec<PathBuf>,
    /// These exist with other contents, and stay as they are.
    pub kept: Vec<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
enum Omission {
    #[error("too large")]
    Size,
    #[error("too many files")]
    Count,
    #[error("another folder has a file of that name")]
    Name,
    #[error(transparent)]
    Unreadable(#[from] io::Error),
}

impl ConfigPaths {
    /// Streams a tar archive. A file that cannot be packed is named in the result, because it must not stop the snapshot.
    pub(crate) fn pack(&self, out: &mut dyn Write) -> Result<Packed, Error> {
        let secrets_key = KeyEncryptionKey::of_process().map_err(|error| Error::Source(error.0))?;
        let is_secrets_key = |path: &Path| {
            secrets_key.as_ref().is_some_and(|key| {
                KeyEncryptionKey::read(path).is_ok_and(|read| read.passphrase() == key.passphrase())
            })
        };
        let mut packer = Packer {
            archive: tar::Builder::new(out),
            digest: Context::new(&SHA256),
            omitted: Vec::new(),
            room: TOTAL_BYTES_MAX,
            is_secrets_key: &is_secrets_key,
        };

        for (index, (name, path)) in self.0.iter().enumerate() {
            let earlier = self.0.iter().take(index).filter(|(other, _)| other == name);
            let root = Root {
                name,
                path,
                earlier: earlier.map(|(_, path)| path.as_path()).collect(),
            };
            packer.add_root(&root).map_err(Error::source_of)?;
        }

        packer.archive.finish().map_err(Error::source_of)?;
        Ok(Packed {
            digest: HEXLOWER.encode(packer.digest.finish().as_ref()),
            omitted: packer.omitted,
        })
    }
}

/// One of the [`ConfigPaths`].
struct Root<'a> {
    name: &'a str,
    path: &'a Path,
    /// Those of the same name that come before it.
    earlier: Vec<&'a Path>,
}

impl Root<'_> {
    /// Where `path` would be if this root were `other`.
    fn moved(&self, path: &Path, other: &Path) -> PathBuf {
        let below = path.strip_prefix(self.path).unwrap_or(Path::new(""));
        other.iter().chain(below).collect()
    }

    fn name_in_archive(&self, path: &Path) -> PathBuf {
        self.moved(path, Path::new(self.name))
    }

    fn is_shadowed(&self, path: &Path) -> bool {
        let mut earlier = self.earlier.iter();
        earlier.any(|other| self.moved(path, other).is_file())
    }

    /// The files and directories at its top, or itself if it is a file.
    fn entries(&self) -> io::Result<Vec<PathBuf>> {
        let Some(metadata) = if_found(self.path.metadata())? else {
            return Ok(Vec::new());
        };
        if !metadata.is_dir() {
            return Ok(vec![self.path.to_owned()]);
        }

        let paths = self.path.read_dir()?.map(|entry| Ok(entry?.path()));
        let mut paths: Vec<PathBuf> = paths.collect::<io::Result<_>>()?;
        paths.retain(|path| !is_skipped(path));
        paths.sort();
        Ok(paths)
    }
}

fn file_name(path: &Path) -> Cow<'_, str> {
    path.file_name().unwrap_or_default().to_string_lossy()
}

fn is_skipped(path: &Path) -> bool {
    let name = file_name(path);
    name == ".git" || IMAGE_ARCHIVES.iter().any(|end| name.ends_with(end))
}

fn is_manifest(path: &Path) -> bool {
    let ending = path.extension().unwrap_or_default();
    let mut known = ["yaml", "yml", "json"].into_iter();
    known.any(|known| ending.eq_ignore_ascii_case(known))
}

/// Its methods fail only if the archive cannot be written.
struct Packer<'a, W: Write> {
    archive: tar::Builder<W>,
    digest: Context,
    omitted: Vec<String>,
    room: u64,
    is_secrets_key: &'a dyn Fn(&Path) -> bool,
}

impl<W: Write> Packer<'_, W> {
    fn add_root(&mut self, root: &Root<'_>) -> io::Result<()> {
        match root.entries() {
            Ok(entries) => entries
                .iter()
                .try_for_each(|entry| self.add_entry(root, entry)),
            Err(error) => {
                self.omit(root.path, &error.into());
                Ok(())
            }
        }
    }

    fn add_entry(&mut self, root: &Root<'_>, entry: &Path) -> io::Result<()> {
        let (mut manifests_room, mut others_room) = (ENTRY_BYTES_MAX, ENTRY_BYTES_MAX);
        let walk = coracle_host::walk(entry)
            .follow_links(true)
            .sort_by_file_name();
        let walk = walk
            .into_iter()
            .filter_entry(|found| !is_skipped(found.path()));

        for (count, found) in walk.enumerate() {
            if count == ENTRY_PATHS_MAX {
                self.omit(entry, &Omission::Count);
                return self.add_stand_in(root, &entry.join(STAND_IN_FILE));
            }
            match found {
                Ok(found) if found.file_type().is_file() => {
                    let room = if is_manifest(found.path()) {
                        &mut manifests_room
                    } else {
                        &mut others_room
                    };
                    self.add_file(root, found.path(), room)?;
                }
                Ok(_) => {}
                Err(error) => self.add_unreadable(root, entry, error)?,
            }
        }
        Ok(())
    }

    fn add_unreadable(
        &mut self,
        root: &Root<'_>,
        entry: &Path,
        error: walkdir::Error,
    ) -> io::Result<()> {
        let path = error.path().unwrap_or(entry).to_owned();
        let error = coracle_host::walk_error(error);
        // The folder keeps the objects behind a link whose disk is not mounted. A hidden link is an editor's lock.
        let is_link = path.is_symlink() && !file_name(&path).starts_with('.');
        if error.kind() == io::ErrorKind::NotFound && !is_link {
            return Ok(());
        }

        self.omit(&path, &error.into());
        if is_manifest(&path) {
            self.add_stand_in(root, &path)
        } else {
            self.add_stand_in(root, &path.join(STAND_IN_FILE))
        }
    }

    fn add_file(&mut self, root: &Root<'_>, path: &Path, entry_room: &mut u64) -> io::Result<()> {
        if root.is_shadowed(path) {
            if path != root.path && !root.earlier.contains(&root.path) {
                self.omit(path, &Omission::Name);
            }
            return Ok(());
        }
        if (self.is_secrets_key)(path) {
            return Ok(());
        }

        let (file, metadata) = match open(path, FILE_BYTES_MAX.min(*entry_room).min(self.room)) {
            Ok(opened) => opened,
            Err(why) => {
                self.omit(path, &why);
                return self.add_stand_in(root, path);
            }
        };
        *entry_room -= metadata.len();
        self.room -= metadata.len();

        let (name, mode) = (root.name_in_archive(path), metadata.permissions().mode());
        if let Some(error) = self.append(&name, mode, metadata.len(), file)? {
            self.omit(path, &error.into());
        }
        Ok(())
    }

    /// Only a manifest needs one.
    fn add_stand_in(&mut self, root: &Root<'_>, path: &Path) -> io::Result<()> {
        if root.name == MANIFESTS && is_manifest(path) {
            let (name, bytes) = (root.name_in_archive(path), STAND_IN.len() as u64);
            self.append(&name, 0o644, bytes, STAND_IN.as_bytes())?;
        }
        Ok(())
    }

    /// Returns the error that has cut the content short.
    fn append(
        &mut self,
        name: &Path,
        mode: u32,
        bytes: u64,
        source: impl Read,
    ) -> io::Result<Option<io::Error>> {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes);
        header.set_mode(mode & 0o755);
        let mut content = Content {
            source,
            digest: &mut self.digest,
            failure: None,
        };
        self.archive
            .append_data(&mut header, name, (&mut content).take(bytes))?;

        let failure = content.failure;
        self.digest.update(header.as_bytes());
        Ok(failure)
    }

    fn omit(&mut self, path: &Path, why: &Omission) {
        if self.omitted.len() < OMITTED_MAX {
            self.omitted.push(format!("{} ({why})", path.display()));
        }
    }
}

fn open(path: &Path, bytes_max: u64) -> Result<(fs::File, fs::Metadata), Omission> {
    let file = fs::File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.len() > bytes_max {
        return Err(Omission::Size);
    }
    Ok((file, metadata))
}

/// The header has promised a length, so zeros follow if the file fails or has shrunk. They also make a manifest invalid.
struct Content<'a, R> {
    source: R,
    digest: &'a mut Context,
    failure: Option<io::Error>,
}

impl<R: Read> Read for Content<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.failure.is_none() {
            self.failure = self.source.read_exact(buffer).err();
        }
        if self.failure.is_some() {
            buffer.fill(0);
        }
        self.digest.update(buffer);
        Ok(buffer.len())
    }
}

/// Writes the snapshot's configuration files into `directory`, and replaces none.
pub async fn restore_config_files(
    repository: &Repository,
    snapshot: &Snapshot,
    directory: &Path,
) -> Result<RestoredFiles, Error> {
    // A damaged archive must not leave a part of the manifests, whose rest would count as removed.
    let chunks = &snapshot.config_files.chunks;
    for chunk in chunks {
        repository.files.read_chunk(chunk.id).await?;
    }

    let (reader, mut writer) = tokio::io::duplex(PIPE_BYTES);
    let downloading = async move {
        for chunk in chunks {
            let content = repository.files.read_chunk(chunk.id).await?;
            if writer.write_all(&content).await.is_err() {
                // The reader has ended, and has the result.
                break;
            }
        }
        Ok::<(), Error>(())
    };
    let (reader, path) = (SyncIoBridge::new(reader), directory.to_owned());
    let unpacking =
        blocking(move || unpack(reader, &path).map_err(|cause| Error::File { path, cause }));

    let (downloaded, restored) = tokio::join!(downloading, unpacking);
    downloaded.and(restored)
}

/// Holds one file at a time in memory.
fn unpack(archive: impl Read, directory: &Path) -> io::Result<RestoredFiles> {
    let mut restored = RestoredFiles::default();
    for entry in tar::Archive::new(archive).entries()? {
        let mut entry = entry?;
        let name = entry.path()?.into_owned();
        if !name
            .components()
            .all(|part| matches!(part, Component::Normal(_)))
        {
            return Err(io::ErrorKind::InvalidFilename.into());
        }
        if entry.size() > FILE_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let mut content = vec![0; entry.size() as usize];
        entry.read_exact(&mut content)?;

        let mut path = directory.join(&name);
        if OPTION_FILES.iter().any(|file| name == Path::new(file)) {
            path.add_extension("previous");
        }
        match if_found(fs::read(&path))? {
            Some(present) if present == content => {}
            Some(_) => restored.kept.push(path),
            None => {
                fs::create_dir_all(path.parent().unwrap_or(directory))?;
                coracle_host::replace_private(&path, &content)?;
                // FAT has no modes.
                let mode = fs::Permissions::from_mode(entry.header().mode()? & 0o755);
                let _ = fs::set_permissions(&path, mode);
                restored.written.push(path);
            }
        }
    }
    Ok(restored)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_manifest_comes_back_or_has_a_stand_in() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        fs::create_dir_all(at("old/app")).unwrap();
        for (name, bytes) in [
            ("old/app/data", FILE_BYTES_MAX + 1),
            ("old/crds.yaml", 3 << 20),
            ("old/huge.yaml", FILE_BYTES_MAX + 1),
        ] {
            fs::File::create(at(name)).unwrap().set_len(bytes).unwrap();
        }
        std::os::unix::fs::symlink(at("unmounted"), at("old/linked")).unwrap();

        let mut archive = Vec::new();
        let paths = ConfigPaths(vec![(MANIFESTS, at("old"))]);
        assert_eq!(paths.pack(&mut archive).unwrap().omitted.len(), 3);

        let restored = unpack(archive.as_slice(), &at("new")).unwrap();
        let expected = ["crds.yaml", "huge.yaml", "linked/missing-from-backup.yaml"];
        let expected = expected.map(|name| at("new/manifests").join(name));
        assert_eq!(restored.written, expected);
        assert_eq!(expected[0].metadata().unwrap().len(), 3 << 20);
        assert_eq!(fs::read_to_string(&expected[1]).unwrap(), STAND_IN);

        assert!(unpack(&archive[..1 << 20], &at("cut")).is_err());
        assert!(!at("cut").exists());
    }
}
