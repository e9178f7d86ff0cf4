//! An error or a warning, with the file, line and key that it is about.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// A line of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// Relative to the working directory, if the file is below it.
    pub file: Arc<Path>,
    /// Counts from 1.
    pub line: usize,
}

/// The cases that callers tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// No file was named, and none has a default name.
    NoComposeFile,
    /// A file could not be read.
    Unreadable,
    /// The project exceeds a limit.
    TooLarge,
    /// The files or options are wrong.
    Invalid,
}

/// Prints as `compose.yaml:7: services.web.ports: MESSAGE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    pub kind: ErrorKind,
    pub location: Option<Location>,
    /// Such as `services.web.ports`; empty if the error is about no key.
    pub key: String,
    pub message: String,
}

impl Error {
    /// An error that is about no line of a file.
    pub fn new(message: impl fmt::Display) -> Error {
        Error {
            kind: ErrorKind::Invalid,
            location: None,
            key: String::new(),
            message: message.to_string(),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(Location { file, line }) = &self.location {
            write!(formatter, "{}:{line}: ", file.display())?;
        }
        if !self.key.is_empty() {
            write!(formatter, "{}: ", self.key)?;
        }
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
