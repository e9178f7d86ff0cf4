//! Replaces the binaries of nodes while their containers keep running.

mod binary;
pub mod cluster;
mod version;

pub use binary::{Binary, digest};
pub use version::Version;
