//! The operating system whose files a command reads.

use crate::windows;
use std::fmt;
use std::path::{Component, Path, PathBuf};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum System {
    Linux,
    MacOs,
    Windows,
}

impl System {
    pub const CURRENT: System = if cfg!(windows) {
        System::Windows
    } else if cfg!(target_os = "macos") {
        System::MacOs
    } else {
        System::Linux
    };

    /// The clean form of `path`, which starts at `directory` unless it is absolute. See [`clean`].
    pub fn resolve(self, directory: &Path, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        match self {
            System::Windows => {
                windows::resolve(&directory.to_string_lossy(), &path.to_string_lossy()).into()
            }
            System::Linux | System::MacOs => clean(&directory.join(path)),
        }
    }

    pub fn is_separator(self, character: char) -> bool {
        character == '/' || (self == System::Windows && character == '\\')
    }

    /// Whether an argument is a local path, although it may have a colon like `NAME:PATH`.
    pub fn is_explicit_path(self, argument: &str) -> bool {
        argument.starts_with(|first| first == '.' || self.is_separator(first))
            || (self == System::Windows && windows::has_drive(argument))
    }

    /// Whether its usual file system takes `Data` and `data` for one name.
    pub fn ignores_case(self) -> bool {
        self != System::Linux
    }

    /// The variable that has the user's home directory.
    pub fn home_variable(self) -> &'static str {
        match self {
            System::Windows => "USERPROFILE",
            System::Linux | System::MacOs => "HOME",
        }
    }

    /// Whether Finder or Explorer leaves a file of this name in the directories that it shows.
    pub fn is_file_manager_file(self, name: &str) -> bool {
        match self {
            System::Linux => false,
            System::MacOs => name == ".DS_Store",
            System::Windows => ["Thumbs.db", "desktop.ini"]
                .iter()
                .any(|known| name.eq_ignore_ascii_case(known)),
        }
    }
}

impl Default for System {
    fn default() -> System {
        System::CURRENT
    }
}

impl fmt::Display for System {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            System::Linux => "Linux",
            System::MacOs => "macOS",
            System::Windows => "Windows",
        })
    }
}

/// Removes `.`, `..` and extra separators from a path of this computer, without looking at the disk. Names are
/// separated by slashes, also on Windows.
pub fn clean(path: &Path) -> PathBuf {
    if cfg!(windows) {
        return windows::resolve("", &path.to_string_lossy()).into();
    }

    let mut cleaned = PathBuf::new();
    for component in path.components() {
        match (component, cleaned.components().next_back()) {
            (Component::CurDir, _) | (Component::ParentDir, Some(Component::RootDir)) => {}
            (Component::ParentDir, Some(Component::Normal(_))) => {
                cleaned.pop();
            }
            _ => cleaned.push(component),
        }
    }
    cleaned
}
