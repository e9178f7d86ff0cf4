//! The problems and duties of a node.
//!
//! Input: any part of the node reports problems, and the results of its recurring work. Output: one report for the
//! Node's condition and `coracle status`.
//!
//! Invariants: the state belongs to the process, and all of it is in `registry`; nothing here does I/O or has a timer;
//! the text of a problem does not change just because time passes.

mod codes;
pub mod duties;
pub mod forecast;
mod host_code;
pub mod host_problems;
pub mod path_checks;
mod registry;
pub mod storage;

pub use host_code::HostCode;
