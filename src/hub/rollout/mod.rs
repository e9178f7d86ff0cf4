//! Rolls releases out to the sites in waves.

mod report;

pub use report::{ReleaseId, ReleaseReport};
