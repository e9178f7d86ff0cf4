//! The calls that differ between Linux, macOS and Windows.

#[cfg(target_os = "macos")]
mod macos;
#[cfg(not(target_os = "linux"))]
mod remove_tree;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "macos")]
pub use macos::memory_limit;
#[cfg(not(target_os = "linux"))]
pub use remove_tree::remove_dir_all;
#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;
