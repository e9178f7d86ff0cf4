//! Container logs in CRI format: written and rotated by the shim, read by the kubelet.
//!
//! Inputs: bytes of a container's streams. Outputs: files with lines of `time stream tag text` (tag `F`: full, `P`:
//! partial, continued in the next line), and readers of these files.
//!
//! Invariants: only complete lines are written, and lines that arrive together use one system call. The files' names
//! sort in the order of writing. A reader slower than rotation continues with the oldest remaining file. This module
//! does not know which container a log belongs to.

mod directory_watch;
pub mod format;
pub mod memory;
mod reader;
mod tail;
mod writer;

pub use reader::{LogOptions, exists, read};
pub use writer::{LogWriter, Stream, create};
