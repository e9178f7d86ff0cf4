//! The node's resources: what pods use, whether another fits, and what is evicted or removed when they run short.

pub mod admit;
pub mod eviction;
pub mod gc;
pub mod history;
pub mod imported_images;
pub mod stats;
