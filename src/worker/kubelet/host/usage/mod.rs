//! Reads the usage of the host's processor, memory, links and disks.

pub mod disk;
pub mod network;
pub mod node;
pub mod types;

pub use disk::{DiskUse, measure, measure_all, measure_exactly};
pub use node::{Filesystem, filesystem, same_filesystem};
pub use types::{ContainerUsage, PodDisk, PodUsage};
