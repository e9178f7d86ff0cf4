//! Lets a data directory move to another disk, and its claims follow. All functions block.
//!
//! [`location`] notices that the directory is a copy, [`claims`] brings over what the old place has got since, and [`notes`] tells
//! `coracle status`. [`tree`] copies and compares files.
//!
//! Invariants: nothing is deleted but an unfinished copy of our own. A directory is replaced in one step, and the one that it
//! replaces is kept. Once a claim is used in its new place, the old place never replaces it.

pub mod claims;
pub mod location;
pub mod notes;
#[cfg(test)]
mod tests;
pub mod tree;

use coracle_host::exchange::at;
use coracle_host::if_found;
