//! The state of one load: the warnings and the use of each limit.

use super::LoadOptions;
use super::node::Node;
use super::usage::VariableUsage;
use crate::{Error, ErrorKind, FileKind, Files, Location};
use coracle_object::text;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// Largest Compose or environment file.
pub const FILE_BYTES_MAX: u64 = 1 << 20;
/// Memory for all values. Aliases, variables, port ranges and `extends` can each multiply a small file.
const EXPANDED_BYTES_MAX: usize = 32 << 20;
/// Files and YAML documents, counted each time they are read.
const READS_MAX: usize = 2000;
/// Deepest nesting of values, of variables' defaults, of `extends` and of `include`. It bounds the stack.
const DEPTH_MAX: usize = 32;
/// The file name that stands for standard input.
pub const STANDARD_INPUT: &str = "-";

pub type Variables = BTreeMap<String, String>;

pub struct Context<'a> {
    pub options: &'a LoadOptions,
    files: &'a dyn Files,
    /// By their messages, so that each is given once.
    pub warnings: RefCell<BTreeMap<String, Location>>,
    /// The variables that included projects give to their secrets and configs.
    pub included_variables: RefCell<Variables>,
    pub usage: RefCell<VariableUsage>,
    bytes: Cell<usize>,
    reads: Cell<usize>,
}

/// The directory and the variables that a file is read with.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    pub context: &'a Context<'a>,
    pub directory: &'a Path,
    pub variables: &'a Variables,
}

impl<'a> Context<'a> {
    pub fn new(options: &'a LoadOptions, files: &'a dyn Files) -> Context<'a> {
        Context {
            options,
            files,
            warnings: RefCell::default(),
            included_variables: RefCell::default(),
            usage: RefCell::default(),
            bytes: Cell::new(0),
            reads: Cell::new(0),
        }
    }

    pub fn warn(&self, location: &Location, message: String) -> Result<(), Error> {
        self.charge(message.len())?;
        self.warnings
            .borrow_mut()
            .entry(message)
            .or_insert_with(|| location.clone());
        Ok(())
    }

    pub fn charge(&self, bytes: usize) -> Result<(), Error> {
        self.bytes.set(self.bytes.get().saturating_add(bytes));
        if self.bytes.get() > EXPANDED_BYTES_MAX {
            return Err(too_large(format!(
                "with its aliases, variables and port ranges expanded, the project is larger than {} MiB",
                EXPANDED_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }

    pub fn copy(&self, node: &Node) -> Result<Node, Error> {
        self.charge(node.bytes())?;
        Ok(node.clone())
    }

    pub fn count_read(&self) -> Result<(), Error> {
        self.reads.set(self.reads.get() + 1);
        if self.reads.get() > READS_MAX {
            return Err(too_large(format!(
                "the project reads more than {READS_MAX} files and YAML documents"
            )));
        }
        Ok(())
    }

    /// The absolute form of a path from a flag or a variable.
    pub fn absolute(&self, path: &Path) -> PathBuf {
        let options = self.options;
        options.system.resolve(&options.working_directory, path)
    }

    pub fn first_line(&self, path: &Path) -> Location {
        let relative = path.strip_prefix(self.absolute(Path::new(".")));
        Location {
            file: relative.unwrap_or(path).into(),
            line: 1,
        }
    }

    /// Whether the path exists and is no directory.
    pub fn has_file(&self, path: &Path) -> Result<bool, Error> {
        let metadata = self
            .files
            .metadata(path)
            .map_err(|error| unreadable(path, &error))?;
        Ok(metadata.is_some_and(|metadata| metadata.kind != FileKind::Directory))
    }

    /// Reads a text file, whatever its encoding and line ends.
    pub fn read(&self, path: &Path) -> Result<String, Error> {
        self.count_read()?;
        let content = if path == Path::new(STANDARD_INPUT) {
            crate::files::read_limited(self.options.standard_input.as_slice(), FILE_BYTES_MAX)
        } else {
            self.files.read(path, FILE_BYTES_MAX)
        };
        let content = content.map_err(|error| unreadable(path, &error))?;
        self.charge(content.len())?;

        let text = text::decode(content)
            .map_err(|error| Error::new(format!("{}: {error}", path.display())))?;
        let line_end = if text.contains('\n') { "\r\n" } else { "\r" };
        Ok(text.replace(line_end, "\n"))
    }
}

pub fn check_depth(depth: usize) -> Result<(), Error> {
    if depth > DEPTH_MAX {
        return Err(too_large(format!(
            "nested more than {DEPTH_MAX} levels deep"
        )));
    }
    Ok(())
}

pub fn too_large(message: String) -> Error {
    Error::new(message).of_kind(ErrorKind::TooLarge)
}

fn unreadable(path: &Path, error: &io::Error) -> Error {
    let kind = match error.kind() {
        io::ErrorKind::FileTooLarge => ErrorKind::TooLarge,
        _ => ErrorKind::Invalid,
    };
    Error::new(format!("cannot read {}: {error}", path.display())).of_kind(kind)
}
