//! The files of a kustomization: its directory, the files in or below it, and the directories of its bases.

use crate::budget::Budget;
use anyhow::{Context, bail, ensure};
use coracle_object::text;
use std::cell::Cell;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Largest file. A ConfigMap holds at most 1 MiB and a manifest of one object 3 MiB.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Bytes that one build may read; the objects stay in memory.
const TOTAL_BYTES_MAX: usize = 64 << 20;
/// Directories that one build may read. Overlays that share bases read them again, so a few levels can make many.
const DIRECTORIES_MAX: usize = 1000;
/// Deepest nesting of bases.
const DEPTH_MAX: usize = 32;

/// The target of a path. The paths are absolute, without links and `..`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    Directory(PathBuf),
    File(PathBuf, Vec<u8>),
}

/// Reads a path from the disk.
pub fn read_from_disk(path: &Path) -> io::Result<Found> {
    let path = path.canonicalize()?;
    let metadata = path.metadata()?;
    if metadata.is_dir() {
        return Ok(Found::Directory(path));
    }
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let mut content = Vec::new();
    std::fs::File::open(&path)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut content)?;
    if content.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "larger than {FILE_BYTES_MAX} bytes"
        )));
    }
    Ok(Found::File(path, content))
}

/// Reads paths, and counts what one build reads.
pub struct Files<'a> {
    read: &'a dyn Fn(&Path) -> io::Result<Found>,
    bytes: Cell<usize>,
    directories: Cell<usize>,
    budget: &'a Budget,
}

impl<'a> Files<'a> {
    pub fn new(read: &'a dyn Fn(&Path) -> io::Result<Found>, budget: &'a Budget) -> Files<'a> {
        Files {
            read,
            budget,
            bytes: Cell::new(0),
            directories: Cell::new(0),
        }
    }

    fn read(&self, path: &Path) -> Result<Found, anyhow::Error> {
        let found = (self.read)(path).with_context(|| path.display().to_string())?;
        if let Found::File(_, content) = &found {
            self.bytes.set(self.bytes.get() + content.len());
            ensure!(
                self.bytes.get() <= TOTAL_BYTES_MAX,
                "the files of the kustomization are larger than {TOTAL_BYTES_MAX} bytes"
            );
        }
        Ok(found)
    }

    /// Opens the directory where a build starts.
    pub fn open(&self, path: &Path) -> Result<Directory<'_>, anyhow::Error> {
        ensure!(
            !is_remote(&path.to_string_lossy()),
            remote(&path.to_string_lossy())
        );
        match self.read(path)? {
            Found::Directory(path) => self.directory(path, Vec::new()),
            Found::File(..) => bail!("{:?} is not a directory", path.display()),
        }
    }

    fn directory(
        &self,
        path: PathBuf,
        above: Vec<PathBuf>,
    ) -> Result<Directory<'_>, anyhow::Error> {
        self.directories.set(self.directories.get() + 1);
        ensure!(
            self.directories.get() <= DIRECTORIES_MAX,
            "the kustomization reads more than {DIRECTORIES_MAX} directories"
        );
        Ok(Directory {
            files: self,
            path,
            above,
        })
    }
}

/// The directory of a kustomization.
pub struct Directory<'a> {
    files: &'a Files<'a>,
    pub path: PathBuf,
    /// The directories of the kustomizations that use this one.
    above: Vec<PathBuf>,
}

/// An entry of `resources`: the text of a file, or a base.
pub enum ResourceEntry<'a> {
    File(String),
    Base(Directory<'a>),
}

impl<'a> Directory<'a> {
    pub fn budget(&self) -> &'a Budget {
        self.files.budget
    }

    /// Reads a file. Like kubectl, only in or below the directory, so that a kustomization does not depend on where
    /// it is.
    pub fn read(&self, name: &str) -> Result<Vec<u8>, anyhow::Error> {
        ensure!(!is_remote(name), remote(name));
        match self.files.read(&self.path.join(name))? {
            Found::Directory(path) => bail!("{:?} is a directory, not a file", path.display()),
            Found::File(path, content) => {
                self.check_contains(&path)?;
                Ok(content)
            }
        }
    }

    fn check_contains(&self, path: &Path) -> Result<(), anyhow::Error> {
        ensure!(
            path.starts_with(&self.path),
            "security; file '{}' is not in or below '{}'",
            path.display(),
            self.path.display()
        );
        Ok(())
    }

    /// Reads a text file in any encoding that an editor may have saved.
    pub fn read_text(&self, name: &str) -> Result<String, anyhow::Error> {
        text::decode(self.read(name)?).with_context(|| name.to_owned())
    }

    /// Whether a file exists here.
    pub fn has_file(&self, name: &str) -> Result<bool, anyhow::Error> {
        let path = self.path.join(name);
        match (self.files.read)(&path) {
            Ok(found) => Ok(matches!(found, Found::File(..))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error).with_context(|| path.display().to_string()),
        }
    }

    /// Opens an entry of `resources`: a file or a base.
    pub fn resource(&self, name: &str) -> Result<ResourceEntry<'a>, anyhow::Error> {
        ensure!(!name.is_empty(), "an entry of `resources` is empty");
        ensure!(!is_remote(name), remote(name));
        match self.files.read(&self.path.join(name))? {
            Found::Directory(path) => Ok(ResourceEntry::Base(self.base(name, path)?)),
            Found::File(path, content) => {
                self.check_contains(&path)?;
                let text = text::decode(content).with_context(|| name.to_owned())?;
                Ok(ResourceEntry::File(text))
            }
        }
    }

    /// Opens the directory of a component.
    pub fn component(&self, name: &str) -> Result<Directory<'a>, anyhow::Error> {
        ensure!(!is_remote(name), remote(name));
        match self.files.read(&self.path.join(name))? {
            Found::Directory(path) => self.base(name, path),
            Found::File(path, _) => bail!("'{}' is not a directory", path.display()),
        }
    }

    fn base(&self, name: &str, path: PathBuf) -> Result<Directory<'a>, anyhow::Error> {
        ensure!(
            !Path::new(name).has_root(),
            "new root '{name}' cannot be absolute"
        );
        let mut above = self.above.clone();
        above.push(self.path.clone());
        if let Some(visited) = above.iter().find(|visited| visited.starts_with(&path)) {
            bail!(
                "cycle detected: candidate root '{}' contains visited root '{}'",
                path.display(),
                visited.display()
            );
        }
        ensure!(
            above.len() <= DEPTH_MAX,
            "bases are nested more than {DEPTH_MAX} levels deep"
        );
        self.files.directory(path, above)
    }
}

/// Whether kustomize would download this.
fn is_remote(name: &str) -> bool {
    name.contains("://")
        || name.contains("?ref=")
        || [
            "git@",
            "git::",
            "github.com/",
            "gitlab.com/",
            "bitbucket.org/",
        ]
        .iter()
        .any(|start| name.starts_with(start))
}

fn remote(name: &str) -> String {
    format!("remote resources are not supported: download {name:?} and name the local copy")
}
