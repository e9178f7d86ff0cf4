//! The verbs of kubectl, and what Coracle's own verbs share with them: connecting, selecting objects and printing.
//!
//! Inputs are parsed flags and any Kubernetes server; output and errors have kubectl's format. This crate knows nothing
//! of the node.

// Must come first: the modules below use its macros.
#[macro_use]
pub mod print;

pub mod connect;
pub mod discovery;
pub mod error;
#[cfg(test)]
mod fake_server;
pub mod impersonation;
pub mod manifest;
pub mod manifest_objects;
pub mod object_ref;
pub mod object_watch;
pub mod remote;
pub mod resource_args;
pub mod select;
pub mod temp_dir;
pub mod terminal;
pub mod verbs;
mod warnings;

/// The result of a verb: its exit code, or an error to print.
pub type Outcome = Result<std::process::ExitCode, anyhow::Error>;

/// Default data directory of a node.
pub const DATA_DIR: &str = "/var/lib/coracle";
