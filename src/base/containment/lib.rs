//! Keeps one part's trouble in that part.
//!
//! Code that handles outside data runs as a [`Work`]. A panic in it ends only that work; any other panic aborts the
//! process, as do those of raft and the store. While a thread runs a work, the work's name is in a file in memory, so the
//! next process learns what a stack overflow or the kernel's OOM killer interrupted. Work that has failed twice is set
//! aside: its worker asks [`Work::is_set_aside`] and skips it.
//!
//! Work that holds its thread for long is logged, and liveness and traffic have threads of their own.
//!
//! The state belongs to the process. Without [`install_panic_hook`], as in unit tests, nothing is caught.

mod faults;
mod history;
mod notes;
mod panics;
pub mod planted;
mod record_file;
mod runaway;
mod signals;
mod stalls;
mod tasks;
mod threads;
mod work;

#[cfg(test)]
mod tests;

pub use faults::{Cause, Fault, PAUSE, Report};
pub use history::{open, report};
pub use panics::{MarkOnPanic, Panicked, install_panic_hook};
pub use record_file::remove;
pub use runaway::count_allocation;
pub use tasks::{block_in_place, inherit, spawn, spawn_blocking, task};
pub use threads::{DedicatedThreads, reserve_pool, spawn_reserved};
pub use work::{Kind, Work, current_part, object_version};
