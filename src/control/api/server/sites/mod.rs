//! The API's part in reaching sites through a hub.
//!
//! On the hub, RBAC decides a user's [`Access`] to a site, and a [`SiteProxy`] carries the request there. On the site,
//! the request runs as a user with fixed permissions, which the site's own bindings neither extend nor limit.

mod approval;
mod from_hub;
mod to_site;

pub(crate) use approval::check_deletion;
pub(crate) use from_hub::{VIEWERS, is_from_hub, is_viewer};
pub(crate) use to_site::site_of;
pub use to_site::{Permission, SiteProxy};

use crate::status::ApiError;

/// The user of a server's own part that runs the hub or dials it.
pub const HUB_USER: &str = "system:coracle:hub";

/// What a user of the hub may do at a site, from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    View,
    Administer,
}

impl Access {
    /// The verb on `sites/proxy` that grants it. The usual verbs would not do: a GET can read a Secret or run a
    /// command.
    pub fn verb(self) -> &'static str {
        match self {
            Access::View => "view",
            Access::Administer => "administer",
        }
    }
}

/// kubectl and Helm drop the message if their first request fails, but they print its warnings.
pub(crate) fn with_warning(path: &str, mut error: ApiError) -> ApiError {
    if ["/api", "/openapi/v3", "/version"]
        .iter()
        .any(|first| path.ends_with(first))
    {
        error.warnings.push(error.message.clone());
    }
    error
}
