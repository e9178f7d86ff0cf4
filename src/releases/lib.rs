//! Releases for many sites. An owner builds them into a channel; one server of each site follows it.
//!
//! The follower's outputs are a file in a folder of manifests, and calls that import images and upgrade the nodes.
//!
//! Invariants: nothing is used that the owner's signature does not cover, and no channel older than one that was seen. A release is
//! applied only when all of it is here, and the one before it too. The state file says which release the site should run, so a
//! start finishes what a power cut has interrupted. Only a Lease that nobody renews is judged by the date.

mod channel;
mod download;
mod files;
mod follow;
mod holds;
mod judge;
mod prepare;
mod publish;
mod source;
mod upgrade;

pub use channel::{PublicKey, SigningKey};
pub use download::Window;
pub use follow::{Folders, Settings, UNDONE, files_dir, follow};
pub use publish::{Contents, build, set_share};
pub use source::Source;
