//! The publisher's side: builds releases into a channel's directory, and maintains the channel. All of it blocks.

mod build;
mod catalog;
mod checks;
mod credentials;
mod declarations;
mod directory;
mod encode;
mod error;
mod immutable;
mod listing;
mod maintain;
mod objects;
mod passwords;
mod projects;
mod repack;
mod secrets;
mod sites;

pub use crate::values::Declaration;
pub use build::{Built, ConfirmLosses, Contents};
pub use catalog::Catalog;
pub use directory::Publisher;
pub use error::PublishError;
pub use listing::{ListedRelease, ListedSite, Listing, list, list_sites};
pub use maintain::Pruned;
pub use objects::marker as release_marker;
pub use repack::ImageInput;
pub use secrets::Leak;
pub use sites::{SiteChange, VALUE_BYTES_MAX};
