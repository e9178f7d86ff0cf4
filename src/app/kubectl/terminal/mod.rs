//! The user's terminal: raw mode, window size, closed pipes and the shell. Each system has its own file.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;
