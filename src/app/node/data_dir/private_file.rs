//! Small JSON files in the data directory with the node's own settings: private, and written atomically and durably.

use anyhow::Context;
use coracle_mesh::identity::write_private;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::ErrorKind;
use std::path::Path;

/// `None`: the file does not exist. `meaning` is added to the error for a damaged file: its purpose and what to do.
pub fn read<T: DeserializeOwned>(path: &Path, meaning: &str) -> Result<Option<T>, anyhow::Error> {
    match std::fs::read(path) {
        Ok(text) => serde_json::from_slice(&text)
            .map(Some)
            .with_context(|| format!("{}: this file {meaning}", path.display())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| path.display().to_string()),
    }
}

pub fn write(path: &Path, value: &impl Serialize) -> Result<(), anyhow::Error> {
    let text = serde_json::to_vec_pretty(value)?;
    coracle_host::replace_private(path, &text).with_context(|| path.display().to_string())
}

/// With a second copy. The file must be one of `data_dir::small_files`.
pub(crate) fn write_mirrored(path: &Path, value: &impl Serialize) -> Result<(), anyhow::Error> {
    Ok(write_private(path, &serde_json::to_vec_pretty(value)?)?)
}
