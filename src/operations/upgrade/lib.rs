//! Replaces the binaries of nodes while their containers keep running.
//!
//! [`node::upgrade`] is the only function that asks a node to take another binary. `coracle upgrade` calls it on its own host.
//! [`cluster`] calls it on each node in turn, through a pod: for `--cluster`, for folders and for releases.
//!
//! - A new binary stays installed only if the node was Ready with it.
//! - Old and new binaries read each other's records and messages, so fields may only be added.

mod binary;
pub mod cluster;
mod lease_lock;
pub mod node;
pub mod stamp;

pub use binary::{BinaryError, check_binary};
