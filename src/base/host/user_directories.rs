//! Where each system keeps a user's files.

use std::path::PathBuf;

/// The directory with `.kube`.
pub fn home_directory() -> Option<PathBuf> {
    variable(if cfg!(windows) { "USERPROFILE" } else { "HOME" })
}

/// The directory for all programs' caches. `XDG_CACHE_HOME` sets it on any system.
pub fn cache_directory() -> Option<PathBuf> {
    variable("XDG_CACHE_HOME").or_else(|| {
        if cfg!(windows) {
            variable("LOCALAPPDATA")
        } else if cfg!(target_os = "macos") {
            Some(std::env::home_dir()?.join("Library/Caches"))
        } else {
            Some(std::env::home_dir()?.join(".cache"))
        }
    })
}

fn variable(name: &str) -> Option<PathBuf> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty());
    value.map(PathBuf::from)
}
