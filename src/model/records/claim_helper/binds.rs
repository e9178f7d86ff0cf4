//! The steps that restore a Compose project's direct binds.

use serde::{Deserialize, Serialize};

/// The helper's step; after it come the directory that stands for the board's `/`, and the binds as JSON. It prints their
/// [`Target`]s as JSON.
pub const INSPECT: &str = "inspect-binds";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Target {
    /// Without links.
    pub path: String,
    pub has_files: bool,
    /// Why it cannot be replaced.
    pub obstacle: Option<String>,
}

/// The helper's step; after it come the claim's directory, the directory that stands for the board's `/`, and the binds as JSON.
/// It prints a [`Report`], and changes nothing if a writable bind has other files.
pub const PLACE: &str = "place-binds";
/// The same, but those files move to `SOURCE.replaced-NUMBER`.
pub const REPLACE: &str = "replace-binds";
