//! Reads a file or directory of the project, within the limits of a Secret.

use super::Context;
use crate::{FileKind, Metadata};
use coracle_paths::{Permissions, System, posix};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The API's limit.
pub const SECRET_BYTES_MAX: u64 = 1 << 20;
/// Servers and the project's node keep the Secrets in memory.
const PROJECT_BYTES_MAX: u64 = 8 << 20;
/// Each file is an item in the pod's spec.
const ENTRIES_MAX: usize = 500;

#[derive(Debug, thiserror::Error)]
pub enum TreeError {
    #[error("it has more than 1 MiB")]
    TooLarge,
    #[error("the project's files have more than 8 MiB together")]
    ProjectTooLarge,
    #[error("it has more than {ENTRIES_MAX} files and directories")]
    TooManyEntries,
    #[error("{0} is a symbolic link, socket, pipe or device")]
    Special(PathBuf),
    #[error("the name of {0} is not UTF-8, or starts with two dots")]
    Name(PathBuf),
    #[error("cannot read {0}: {1}")]
    Unreadable(PathBuf, io::Error),
}

pub struct Entry {
    pub metadata: Metadata,
    /// Empty for a directory.
    pub content: Vec<u8>,
}

impl Entry {
    fn of_file(system: System, found: Metadata, content: Vec<u8>) -> Entry {
        let Metadata { mode, uid, gid, .. } = found;
        let Permissions { mode, uid, gid } =
            Permissions { mode, uid, gid }.on_board(system, &content);
        let metadata = Metadata {
            mode,
            uid,
            gid,
            ..found
        };
        Entry { metadata, content }
    }
}

/// Entries by their relative POSIX paths. The empty path is the root, which may be a file.
#[derive(Default)]
pub struct FileTree(pub BTreeMap<String, Entry>);

impl FileTree {
    /// Returns `None` if `root` does not exist.
    pub fn read(context: &Context, root: &Path) -> Result<Option<FileTree>, TreeError> {
        let system = context.project.system;
        let mut tree = FileTree::default();
        let mut bytes_left = SECRET_BYTES_MAX;
        let mut pending = vec![root.to_owned()];

        while let Some(path) = pending.pop() {
            let unreadable = |error: io::Error| match error.kind() {
                io::ErrorKind::FileTooLarge => TreeError::TooLarge,
                _ => TreeError::Unreadable(path.clone(), error),
            };
            // Following a link inside the tree would send files that Docker does not show.
            let metadata = match context.files.metadata(&path).map_err(unreadable)? {
                None if path == root => return Ok(None),
                Some(found)
                    if found.kind != FileKind::Other && (path == root || !found.is_link) =>
                {
                    found
                }
                _ => return Err(TreeError::Special(path)),
            };
            let relative = path.strip_prefix(root).ok().and_then(posix::from_relative);
            let Some(relative) = relative.filter(|relative| !relative.starts_with("..")) else {
                return Err(TreeError::Name(path));
            };

            let mut content = Vec::new();
            if metadata.kind == FileKind::File {
                content = context.files.read(&path, bytes_left).map_err(unreadable)?;
                bytes_left = bytes_left.saturating_sub(content.len() as u64);
            } else {
                let children = context.files.list(&path).map_err(unreadable)?;
                let travels = |child: &PathBuf| {
                    let name = child.file_name().unwrap_or_default().to_string_lossy();
                    !system.is_file_manager_file(&name)
                        && context.options.placement(context.project, child)
                            == context.options.placement(context.project, root)
                };
                pending.extend(children.into_iter().filter(travels));
            }
            tree.0
                .insert(relative, Entry::of_file(system, metadata, content));
            if tree.0.len() + pending.len() > ENTRIES_MAX {
                return Err(TreeError::TooManyEntries);
            }
        }

        charge(context, SECRET_BYTES_MAX - bytes_left)?;
        Ok(Some(tree))
    }

    pub fn entries(&self, kind: FileKind) -> impl Iterator<Item = (&String, &Entry)> {
        self.0
            .iter()
            .filter(move |(_, entry)| entry.metadata.kind == kind)
    }

    /// A Secret volume cannot have one.
    pub fn has_empty_directory(&self) -> bool {
        self.entries(FileKind::Directory).any(|(directory, _)| {
            !self
                .entries(FileKind::File)
                .any(|(file, _)| posix::starts_with(file, directory))
        })
    }

    /// Moves the root to `name`.
    pub fn below(self, name: &str) -> FileTree {
        let moved = |path: String| format!("{name}/{path}").trim_end_matches('/').to_owned();
        FileTree(
            self.0
                .into_iter()
                .map(|(path, entry)| (moved(path), entry))
                .collect(),
        )
    }
}

/// Counts the bytes of one mount against the project's limit.
pub fn charge(context: &Context, bytes: u64) -> Result<(), TreeError> {
    context.file_bytes.update(|total| total + bytes);
    if context.file_bytes.get() > PROJECT_BYTES_MAX {
        return Err(TreeError::ProjectTooLarge);
    }
    Ok(())
}
