//! Confines a project to its folder, and has the files that it uses watched.

use crate::folder::{Reader, without_writers};
use coracle_compose::{Disk, Files, Metadata};
use std::io;
use std::path::{Path, PathBuf};

pub(super) struct FolderFiles<'a> {
    reader: &'a Reader,
    /// The folder, and the project's directory, which may be a link out of it.
    roots: [PathBuf; 2],
}

impl<'a> FolderFiles<'a> {
    pub fn new(reader: &'a Reader, folder: &Path, directory: &Path) -> io::Result<Self> {
        Ok(FolderFiles {
            reader,
            roots: [folder.canonicalize()?, directory.canonicalize()?],
        })
    }

    fn admit(&self, path: &Path) -> io::Result<()> {
        // A missing path is judged by the directory in which it would appear. A broken link is an error.
        let existing = path
            .ancestors()
            .find(|path| path.symlink_metadata().is_ok());
        let real = existing
            .unwrap_or(path)
            .canonicalize()
            .map_err(io::Error::other)?;
        if !self.roots.iter().any(|root| real.starts_with(root)) {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "it is outside the folder; move it into the project's directory",
            ));
        }

        self.reader.add_project_file(path);
        match real.parent() {
            Some(parent) if !real.is_dir() => self.reader.remember(parent),
            _ => self.reader.remember(&real),
        }
        Ok(())
    }
}

impl Files for FolderFiles<'_> {
    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        self.admit(path)?;
        without_writers(path, || Disk.read(path, limit))
    }

    fn metadata(&self, path: &Path) -> io::Result<Option<Metadata>> {
        self.admit(path)?;
        Disk.metadata(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.admit(directory)?;
        Disk.list(directory)
    }
}
