//! Runs containers: one shim process per pod, with `libcontainer` inside it.
//!
//! Inputs: sandbox and container specs from the kubelet, root file systems from the image store. Outputs: container
//! states, exits and logs, and events over one channel.
//!
//! Invariants: the node process never forks. A shim outlives the node process, and the next one reconnects to it. A
//! shim keeps a container's exit until the run is removed, so that no exit is lost while no node process runs. A
//! removed sandbox leaves no process, mount, cgroup or file in the run directory.
//!
//! This module does not know pods as API objects, image names or addresses.

pub mod apparmor;
mod attach;
mod cgroup_usage;
pub mod cgroups;
mod client;
mod connection;
mod exec;
mod exec_files;
mod inspect;
pub mod logs;
mod memory_peak;
mod mount_api;
mod own_capabilities;
mod pause;
mod protocol;
mod removal;
pub mod seccomp;
mod shim;
mod shim_stream;
mod spawn;
mod spec;
pub mod subpath;
mod terminal;
mod types;
pub mod users;

pub use attach::AttachSession;
pub use cgroup_usage::{CgroupReader, CgroupUsage};
pub use client::Runtime;
pub use exec::ExecSession;
pub use inspect::{PodInspection, ShimState, inspect_pods};
pub use memory_peak::MemoryPeak;
pub use mount_api::{bind_read_only, clone_read_only};
pub use pause::Pause;
pub use removal::remove_all;
pub use shim::{
    ContainerTrial, container_init, is_in_kernel_file_system, normalize, resolve_in_container,
    shim_main, try_pod,
};
pub use shim_stream::{Input, Output};
pub use types::*;
