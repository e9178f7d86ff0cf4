//! A server's part of `coracle backup`: a [`Server`] uploads the cluster's snapshots, configuration files and imported images to
//! a `coracle_repository`, and a restore downloads them. The [`Relay`] lets pods reach a claim's repository without its
//! credentials.

mod config_files;
mod duty;
mod relay;
mod snapshots;
#[cfg(test)]
mod tests;

pub use config_files::{ConfigPaths, RestoredFiles, restore_config_files};
pub use duty::Server;
pub use relay::Relay;
pub use snapshots::download_snapshot;
