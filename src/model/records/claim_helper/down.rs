//! The step that deletes a Compose project's volumes.

use super::replaced::UNNAMED_VOLUMES;
use serde::{Deserialize, Serialize};

/// The helper's step; after it come the claim's directory and the volumes' paths in it. It prints a [`Remainder`] as JSON.
pub const DELETE_VOLUMES: &str = "delete-volumes";
/// Before the paths: the volumes stay unless the claim has other data. Then the claim can be deleted whole, and brought back.
pub const ONLY_BESIDE_DATA: &str = "--only-beside-data";
/// The claim's directories for volumes with and without a name.
pub const ALL_VOLUMES: [&str; 2] = ["volumes", UNNAMED_VOLUMES];

/// What the claim has besides those volumes, as paths in the claim.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Remainder {
    /// One of the files that services or imports have written.
    Data(String),
    /// Only these unchanged copies from the project's directory.
    Copies(Vec<String>),
}
