//! Sends a directory tree between a claim and a computer, with its owners, links and extended attributes.
//!
//! Only Linux sends and keeps extended attributes: those of macOS mean nothing on a board.

pub mod archive;
#[cfg(target_os = "linux")]
pub mod attributes;
mod error;
#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

pub use archive::{Tree, unpack, unpacked};
pub use error::Error;
pub use system::keeps_owners;
