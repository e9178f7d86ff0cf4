//! Utilities for the host: files, mounts and memory, and the delays between attempts to use them.

pub mod back_off;
pub mod deep_walk;
mod directory_lock;
mod directory_watch;
pub mod disks;
pub mod exchange;
pub mod folder_watch;
mod io_priority;
mod memory;
pub mod mirror;
pub mod mounts;
pub mod pacing;
mod page_cache;
pub mod processes;
mod remove;
mod replace;
mod rotating_file;
pub mod tar_entries;
pub mod ticks;
mod walk;
pub mod writers;

pub use directory_lock::{DirectoryLock, LockError, lock_directory, wait_until_unlocked};
pub use directory_watch::{DirectoryWatch, WatchState};
pub use io_priority::UrgentIo;
pub use memory::{memory_available, memory_limit};
pub use page_cache::drop_cached_pages;
pub use remove::{if_found, remove_dir_all, remove_if_present};
pub use replace::{replace, replace_durably, replace_private};
pub use rotating_file::RotatingFile;
pub use walk::{walk, walk_error};
