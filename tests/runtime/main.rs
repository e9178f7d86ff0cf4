//! Runs real containers from a busybox root file system. The tests need root: `-- --include-ignored`.
#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

mod advisories;
mod deaths;
mod node;
#[path = "../common/programs.rs"]
mod programs;
mod root_files;
mod runs;
