//! Replicated volumes: ext4 on a loop device, on one file that a process of ours serves by FUSE and copies to other nodes.
//!
//! - [`protocol`]: what a copy does, without I/O.
//! - [`process`]: the process of one copy. It outlives the node process, like a shim.
//! - [`manager`]: the node's part. It starts these processes, carries their links over the mesh, and stores their records.
//! - [`helper`]: formats, checks, mounts and grows file systems, in a child process.
//! - [`deleted`]: the data of deleted claims, local ones too, until its room is needed.
//!
//! Invariants: a flush returns when every copy that the record may call current has synced. A copy takes writes only from
//! the primary of its newest epoch. The node process never waits for a volume's device, because that may wait for the node
//! process. A node without copies runs nothing of this.

pub mod deleted;
mod helper;
mod manager;
mod process;
mod protocol;

pub use helper::{VERB as HELPER_VERB, main as helper_main};
pub use manager::{
    Config, GrowthError, RecoverError, StoredCopy, Volumes, recover_here, stored_copies,
};
pub use process::{VERB as PROCESS_VERB, main as process_main};
pub use protocol::fuzz_messages;
