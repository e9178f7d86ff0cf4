//! What several parts need from the host: removing a directory tree, and the memory that this process may use.

mod memory;
mod remove;

pub use memory::memory_limit;
pub use remove::remove_dir_all;
