//! Stores the signed release channel, takes pushes, and serves it to approved sites.
//!
//! The stored state names the newest `channel.json` by its digest, and all files are requested by digest. So every
//! server gives the same answers, and fetches the files that it lacks from another.

pub mod api;
mod client;
mod files;
pub mod messages;
mod replica;
mod server;

pub use client::ChannelClient;
pub use server::ChannelServer;
