//! An error or a warning, with the file, line and key that it is about.

use coracle_object::excerpt::excerpt;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// Longest part of a file that an error repeats.
const QUOTED_CHARS_MAX: usize = 100;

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
    /// The project exceeds a limit.
    TooLarge,
    /// The files or options are wrong or unreadable.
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
    /// The variable whose placeholder is where its value must be known.
    pub misplaced_variable: Option<String>,
}

impl Error {
    /// An error that is about no line of a file.
    pub fn new(message: impl fmt::Display) -> Error {
        Error {
            kind: ErrorKind::Invalid,
            location: None,
            key: String::new(),
            message: message.to_string(),
            misplaced_variable: None,
        }
    }

    pub(crate) fn of_kind(self, kind: ErrorKind) -> Error {
        Error { kind, ..self }
    }

    pub(crate) fn about_placeholder(mut self, name: &str) -> Error {
        self.misplaced_variable = Some(name.to_owned());
        self
    }

    /// Adds the location, unless the error has one.
    pub(crate) fn at(mut self, location: &Location) -> Error {
        self.location.get_or_insert_with(|| location.clone());
        self
    }

    /// Prepends a part to the key.
    pub(crate) fn below(mut self, parent: impl fmt::Display) -> Error {
        let parent = parent.to_string();
        let parent = excerpt(&parent, QUOTED_CHARS_MAX);
        let separator = if self.key.is_empty() { "" } else { "." };
        self.key = format!("{}{separator}{}", parent.escape_debug(), self.key);
        self
    }

    /// Says that a value is not what was `expected`.
    pub(crate) fn invalid(value: &str, expected: &str) -> Error {
        Error::new(format!(
            "{:?} is not {expected}",
            excerpt(value, QUOTED_CHARS_MAX)
        ))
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
