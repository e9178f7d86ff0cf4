//! A repository in a directory of this machine. All methods block.

use super::{Folder, Listing};
use crate::sealing::FILE_BYTES_MAX;
use crate::{Error, FileId};
use coracle_host::disks::FSTAB;
use coracle_host::disks::mount_points::MountPoints;
use coracle_host::{if_found, walk_error};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use walkdir::{DirEntry, WalkDir};

#[derive(Clone)]
pub struct Directory {
    /// It is never created, because its disk may be missing.
    base: PathBuf,
    /// Our folder in it.
    root: PathBuf,
    is_data_dir: bool,
}

impl Directory {
    pub fn new(base: &Path, root: &Path) -> Directory {
        Directory {
            base: base.to_owned(),
            root: root.to_owned(),
            is_data_dir: false,
        }
    }

    pub fn in_data_dir(data_dir: &Path, name: &str) -> Directory {
        Directory {
            is_data_dir: true,
            ..Directory::new(data_dir, &data_dir.join(name))
        }
    }

    /// Runs before each operation, because a stick can be pulled at any time.
    pub fn check(&self) -> Result<(), Error> {
        if self.is_data_dir {
            return Ok(());
        }
        let mounts =
            MountPoints::read(Path::new("/"), Vec::new()).map_err(Error::file(Path::new(FSTAB)))?;
        if let Some(point) = mounts.unmounted(&self.base) {
            return Err(Error::NotMounted(point));
        }

        let found = if_found(fs::metadata(&self.base)).map_err(Error::file(&self.base))?;
        match found {
            Some(metadata) if metadata.is_dir() => Ok(()),
            _ => Err(Error::NoDirectory(self.base.clone())),
        }
    }

    pub fn list(&self, folder: Folder) -> Result<Listing, Error> {
        let mut listing = Listing::new();
        visit_files(&self.root.join(folder.name()), |entry| {
            if let Some(id) = entry.file_name().to_str().and_then(FileId::parse) {
                listing.insert(id, Some(entry.metadata().map_err(walk_error)?.len()));
            }
            Ok(())
        })?;
        Ok(listing)
    }

    pub fn get(&self, folder: Folder, id: FileId) -> Result<Option<Vec<u8>>, Error> {
        let path = self.root.join(folder.path(id));
        let read = File::open(&path).and_then(|file| {
            coracle_host::drop_cached_pages(&file);
            let limit = file.metadata()?.len().min(2 * FILE_BYTES_MAX as u64);
            let mut content = Vec::with_capacity(limit as usize);
            file.take(limit).read_to_end(&mut content)?;
            Ok(content)
        });
        if_found(read).map_err(Error::file(&path))
    }

    pub fn put(&self, folder: Folder, id: FileId, content: &[u8]) -> Result<(), Error> {
        let path = self.root.join(folder.path(id));
        let parents = path.ancestors().skip(1);
        let parents: Vec<&Path> = parents
            .take_while(|at| at.starts_with(&self.root))
            .collect();

        // The errors name no file, so that each try has the same message.
        for parent in parents.into_iter().rev() {
            create_durably(parent).map_err(Error::file(&self.root))?;
        }
        coracle_host::replace_private(&path, content).map_err(Error::file(&self.root))
    }

    pub fn remove(&self, folder: Folder, id: FileId) -> Result<(), Error> {
        let path = self.root.join(folder.path(id));
        let removed = fs::remove_file(&path).and_then(|()| match path.parent() {
            // A record must not return after a power cut without its chunks.
            Some(parent) if folder != Folder::Chunks => File::open(parent)?.sync_all(),
            _ => Ok(()),
        });
        if_found(removed).map(drop).map_err(Error::file(&path))
    }

    pub(super) fn remove_unfinished(&self) -> Result<(), Error> {
        visit_files(&self.root, |entry| {
            let name = entry.file_name().to_str().unwrap_or_default();
            let id = name
                .strip_prefix('.')
                .and_then(|id| id.strip_suffix(".new"));
            match id.and_then(FileId::parse) {
                Some(_) => fs::remove_file(entry.path()),
                None => Ok(()),
            }
        })
    }
}

fn visit_files(
    directory: &Path,
    mut visit: impl FnMut(&DirEntry) -> io::Result<()>,
) -> Result<(), Error> {
    for entry in WalkDir::new(directory).min_depth(1).max_depth(3) {
        let visited = entry.map_err(walk_error).and_then(|entry| {
            let is_file = entry.file_type().is_file();
            if is_file { visit(&entry) } else { Ok(()) }
        });
        if_found(visited).map_err(Error::file(directory))?;
    }
    Ok(())
}

fn create_durably(directory: &Path) -> io::Result<()> {
    match fs::create_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
        Ok(()) => File::open(directory.parent().unwrap_or(directory))?.sync_all(),
    }
}
