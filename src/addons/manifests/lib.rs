//! Applies the manifests in folders of a server to the cluster.
//!
//! Inputs are folders and an API client; the result is objects in the cluster, and a `Manifest` for each file or
//! directory that says what came of it. Every server runs this for its own folders, with or without being the leader.
//!
//! - What vanished from a folder is removed, if it came from there. A folder that cannot be read removes nothing.
//! - Objects are listed in the Manifest before they are created, and until they are gone.
//! - While nothing changes, nothing is read, requested or written.

mod absence;
mod charts;
mod decide;
pub mod documents;
mod folder;
pub mod manifest;
pub mod objects;
pub mod other_kinds;
mod sync;
pub mod warnings;

pub use folder::checksum;

use anyhow::Context;
use coracle_client::Client;
use std::path::{Path, PathBuf};
use tokio_util::sync::CancellationToken;

#[derive(Debug, Clone)]
pub struct Settings {
    pub folders: Vec<PathBuf>,
    /// This node's name.
    pub node: String,
}

/// Runs until `stop`. Work that is interrupted continues at the next start.
pub async fn run(settings: Settings, client: Client, stop: CancellationToken) {
    let sync = sync::Sync::new(settings, client);
    stop.run_until_cancelled(sync.run()).await;
}

/// The objects of all entries of a folder.
pub fn render(path: &Path) -> Result<Vec<serde_json::Value>, anyhow::Error> {
    let (reader, mut objects) = (folder::Reader::default(), Vec::new());
    for entry in reader
        .read_folder(path)
        .entries
        .map_err(|why| anyhow::anyhow!("{}: {why}", path.display()))?
    {
        objects.extend(
            reader
                .objects(&entry.path)
                .with_context(|| entry.name.clone())?,
        );
    }
    Ok(objects)
}

/// What the Manifest of this entry says once it is applied.
pub fn checksum_of(entry: &Path) -> Result<String, anyhow::Error> {
    Ok(folder::checksum(&folder::Reader::default().objects(entry)?))
}
