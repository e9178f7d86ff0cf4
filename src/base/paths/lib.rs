//! The differences between the files of a laptop and those of a board.
//!
//! A path in a container, in a claim or on a board is text for [`posix`]. A `Path` is a file of the computer that runs
//! the command. Each rule takes the [`System`] as an argument, so that tests on Linux cover all systems.

pub mod archive;
mod local_names;
mod permissions;
pub mod posix;
mod system;
mod windows;

pub use local_names::{LocalNames, NameError};
pub use permissions::{Permissions, set_mode};
pub use system::{System, clean};
