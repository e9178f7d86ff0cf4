//! What a Coracle binary for a node says about itself: its processor, version and digest. The file is only read, so it
//! may be built for another processor.

mod arm_version;
pub mod file;
pub mod version;

pub use file::{Binary, ReadError};
pub use version::Version;
