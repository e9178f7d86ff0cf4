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

#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, reason = "only a node recovers from crashes")
)]

mod faults;
mod history;
mod notes;
mod panics;
#[cfg(target_os = "linux")]
pub mod planted;
#[cfg(target_os = "linux")]
mod record_file;
#[cfg(target_os = "linux")]
mod recovery;
#[cfg(target_os = "linux")]
mod runaway;
#[cfg(target_os = "linux")]
mod signals;
mod stalls;
mod tasks;
mod threads;
mod work;

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

pub use faults::{Cause, Fault, PAUSE, Report};
pub use history::report;
pub use panics::{MarkOnPanic, Panicked, install_panic_hook};
pub use tasks::{block_in_place, inherit, spawn, spawn_blocking, task};
pub use threads::{DedicatedThreads, reserve_pool, spawn_reserved};
pub use work::{Kind, Work, current_part, object_version};
#[cfg(target_os = "linux")]
pub use {record_file::remove, recovery::open, runaway::count_allocation};
