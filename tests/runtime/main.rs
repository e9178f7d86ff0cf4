//! Runs real containers from a busybox root file system. Without root the tests print that they did not run.
#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

mod deaths;
mod node;
mod root_files;
mod runs;
