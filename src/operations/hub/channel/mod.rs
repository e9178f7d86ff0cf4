//! Serves the signed release channel to approved sites.
//!
//! The stored state names the newest `channel.json` by its digest, and all files are requested by digest. So every
//! server gives the same answers, and one with a missing or stale directory fetches the files from another.

mod client;
mod files;
pub mod messages;
mod server;

pub use client::ChannelClient;
pub use server::ChannelServer;
