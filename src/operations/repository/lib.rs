//! The repository of `coracle backup`, in a directory, on a REST server or in S3: its snapshots and imported images.
//!
//! It needs neither a pod nor restic, so a new board can read it before it has an image.
//!
//! - Files never change. Chunks are written before the record that names them, and removed after it, so an interrupted upload
//!   leaves only unused chunks.
//! - Snapshots are ordered by numbers, never by a clock. The newest is never removed, nor an image that a kept one names.
//! - Only the latest writer and its descendants may write, unless a person says otherwise.

pub mod backend;
pub mod chain;
pub mod error;
pub mod files;
mod images;
mod maintenance;
mod repository;
pub mod sealing;

pub use backend::FileId;
pub use chain::{Identity, Snapshot};
pub use error::Error;
pub use images::{ImageOutcome, ImageResult, restore_images};
pub use repository::Repository;
