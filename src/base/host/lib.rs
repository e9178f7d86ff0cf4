//! Utilities for the host: files, mounts and memory, and the delays between attempts to use them.
//!
//! The client also runs on macOS and Windows. `system/` has what differs there, and what only a node needs is left out.

pub mod back_off;
pub mod deep_walk;
mod directory_lock;
pub mod exchange;
pub mod pacing;
mod page_cache;
mod remove;
mod replace;
pub mod signals;
mod system;
pub mod tar_entries;
pub mod ticks;
mod user_directories;
mod walk;

pub use directory_lock::{
    DirectoryLock, LockError, lock_directory, lock_in_place, wait_until_unlocked,
};
pub use page_cache::drop_cached_pages;
#[cfg(target_os = "linux")]
pub use page_cache::{write_back, write_back_range};
pub use remove::{if_found, remove_if_present};
pub use replace::{create_private, replace, replace_durably, replace_private};
pub use system::{free_bytes, make_world_readable, sync_directory};
pub use user_directories::{cache_directory, home_directory};
pub use walk::{walk, walk_error};

#[cfg(target_os = "linux")]
mod directory_watch;
#[cfg(target_os = "linux")]
pub mod disks;
#[cfg(target_os = "linux")]
pub mod folder_watch;
#[cfg(target_os = "linux")]
mod io_priority;
#[cfg(target_os = "linux")]
mod memory;
#[cfg(target_os = "linux")]
pub mod mirror;
#[cfg(target_os = "linux")]
pub mod mounts;
#[cfg(target_os = "linux")]
mod node_memory;
#[cfg(target_os = "linux")]
pub mod processes;
#[cfg(target_os = "linux")]
mod remove_tree;
#[cfg(target_os = "linux")]
mod rotating_file;
#[cfg(target_os = "linux")]
pub mod writers;

#[cfg(target_os = "linux")]
pub use {
    directory_watch::{DirectoryWatch, WatchState},
    io_priority::UrgentIo,
    memory::{memory_available, memory_limit},
    node_memory::NodeMemory,
    remove_tree::remove_dir_all,
    rotating_file::RotatingFile,
};

#[cfg(not(target_os = "linux"))]
pub use system::{memory_limit, remove_dir_all};
