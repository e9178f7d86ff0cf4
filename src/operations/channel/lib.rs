//! A channel of signed releases: its format, and how an owner builds it ([`publish`]). Sites follow it with `coracle_releases`.
//!
//! Nothing in a channel is used that the owner's signature does not cover.

pub mod binding;
pub mod channel;
mod compose;
pub mod evidence;
pub mod files;
pub mod history;
pub mod index;
mod keys;
pub mod migration;
pub mod pod_specs;
pub mod publish;
pub mod render;
pub mod requests;
pub mod sealing;
pub mod site_objects;
pub mod space;
pub mod stopped_rollouts;
pub mod store;
pub mod summary;
pub mod target;
pub mod values;

pub use channel::{Blob, INDEX_BYTES_MAX};
pub use keys::{PublicKey, Purpose, Signed, SigningKey};
pub use sealing::SitePublicKey;
