//! Sends a directory tree between a claim and a computer, with its owners, links and extended attributes.

pub mod archive;
pub mod attributes;
mod error;

pub use archive::{Tree, unpack, unpacked};
pub use error::Error;
