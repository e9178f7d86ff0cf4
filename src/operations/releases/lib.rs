//! Follows a channel of releases at a site ([`site`]), and copies one to a hub ([`hub`]). `coracle_channel` builds it.
//!
//! A site's outputs are objects in its API, images on its nodes, and calls that upgrade them.
//!
//! - Nothing is used that the owner's signature does not cover, and no channel older than one that was seen.
//! - No object changes before the dry run has passed, the nodes have the images, and the way back is stored in the cluster.
//! - A verdict is stored before it is carried out, so any server finishes what a power cut has interrupted.
//! - A rollback deletes only what its trial has created, and never a claim.

mod damage;
mod download;
pub mod hub;
mod migration;
pub mod site;
mod source;
#[cfg(test)]
mod tests;
mod undeclared;

pub use download::Window;
pub use source::Source;
