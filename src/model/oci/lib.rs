//! The formats of container images: references, digests, manifests, platforms and archives. It needs no image store, so
//! the client uses it too.

pub mod archive;
pub mod archive_contents;
pub mod archive_platforms;
pub mod buffers;
pub mod decompress;
pub mod digest;
mod error;
pub mod manifest;
pub mod media;
pub mod platform;
pub mod reference;
pub mod temp_dir;
mod types;
mod zstd;

pub use error::ImageError;
pub use reference::Reference;
pub use types::{Image, ImageConfig, Progress};
