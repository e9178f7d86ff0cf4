//! Reads the channels that earlier releases have stored.

pub mod images;
pub(crate) mod index;
