//! Carries requests for `sites/NAME/proxy/…` from a hub's API to the API of a site, each on a stream of its own.
//!
//! Neither end trusts the other. The hub passes on no credentials, and takes a response only as data. The site lowers
//! the access that the hub claims for its user to the site's own ceiling.

mod discovery;
mod headers;
mod hub_end;
pub(crate) mod limit;
mod paths;
mod relay;
mod response;
mod site_end;

pub use discovery::{DiscoveryCheck, UnsafeName};
pub use hub_end::run;
pub use site_end::serve;
