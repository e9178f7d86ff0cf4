//! One view of many sites. A site is a cluster of its own, which dials a hub and never depends on it.
//!
//! - [`Agent`] is a site's end of the link, and [`Hub`] the other. Every server has both. They do nothing until
//!   [`supervisor`] finds options for them in the cluster.
//! - Trust goes by keys, never by clocks. A token pins the hub's key, and only lets a site ask for approval.
//! - Whatever a site sends is data, and is bounded before it is read.
//! - Presence stays in memory. An idle hub writes nothing, also when all sites reconnect.

mod agent;
pub mod channel;
pub mod definition;
mod link_status;
mod options;
pub mod overview;
mod problems;
pub mod protocol;
pub mod proxy;
pub mod rename;
pub mod reporter;
pub mod restore;
pub mod rollout_controller;
pub mod rotation;
mod server;
pub mod servers;
pub mod supervisor;
#[cfg(test)]
mod tests;

pub use agent::{Agent, LinkState};
pub use options::{HubSettings, Options, SiteSettings};
pub use protocol::{OpenError, Refusal, Stream, StreamKind};
pub use server::{Hub, Presence, manifest, site_name};

/// Cleans up at the end of a scope, also when its future is dropped.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// Wakes the receivers only if the value differs.
fn update<T: PartialEq>(sender: &tokio::sync::watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| std::mem::replace(current, value) != *current);
}
