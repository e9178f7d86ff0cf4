//! The steps of the helper that works on a claim in a pod, and what they print.

pub mod binds;
pub mod down;
pub mod import;
pub mod replaced;
pub mod whole_claim;

/// The built-in image with the node's own binary.
pub const BUILT_IN_IMAGE: &str = "coracle.local/hello:latest";

/// The first argument of its process.
pub const HELPER_VERB: &str = "volume-helper";
