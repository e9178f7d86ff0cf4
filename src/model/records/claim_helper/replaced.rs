//! The step that lists the data which imports and new volumes without a name have moved aside.

use serde::{Deserialize, Serialize};
use std::path::Path;

/// The helper's step; after it comes the claim's directory. It prints a list of [`Replaced`] as JSON.
pub const LIST_REPLACED: &str = "list-replaced";
/// The claim's directory for volumes without a name.
pub const UNNAMED_VOLUMES: &str = "anonymous";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Replaced {
    /// In the claim, such as `replaced/1`.
    pub path: String,
    /// Its former path in the claim. Earlier releases did not record that.
    pub origin: Option<String>,
    /// On the disk.
    pub bytes: u64,
}

impl Replaced {
    pub fn is_unnamed_volume(&self) -> bool {
        let origin = self.origin.as_ref();
        origin.is_some_and(|origin| Path::new(origin).starts_with(UNNAMED_VOLUMES))
    }
}
