//! The direct binds of a Compose project, which the backups of its claim include.

use serde::{Deserialize, Serialize};

/// The project's direct binds and their node, as JSON. A restore trusts only the Namespace's.
/// - On: Namespace, PersistentVolumeClaim
/// - Set by: `coracle compose`; editor
/// - Section: Names that Coracle sets
pub const DIRECT_BINDS: &str = "coracle.dev/compose-binds";

/// The project's `host_paths` in full, as JSON. Its backups may leave these out.
/// - On: PersistentVolumeClaim
/// - Set by: `coracle compose`, the manifests folder, releases; editor
/// - Section: Names that Coracle sets
pub const HOST_PATHS: &str = "coracle.dev/compose-host-paths";
/// The paths in the Compose file's `x-coracle` at the last `coracle compose up`, as JSON.
/// - On: Namespace
/// - Set by: `coracle compose`; anybody who may change the object
/// - Section: Names that Coracle sets
pub const FILE_PATHS: &str = "coracle.dev/compose-paths";

/// The value of [`DIRECT_BINDS`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectBinds {
    pub node: String,
    /// Each outer one comes before those inside it.
    pub binds: Vec<DirectBind>,
}

impl DirectBinds {
    /// Those that lie inside no other.
    pub fn outermost(&self) -> impl Iterator<Item = &DirectBind> {
        self.binds.iter().filter(|bind| {
            let mut above = std::path::Path::new(&bind.claim_path).ancestors().skip(1);
            above.all(|path| {
                self.binds
                    .iter()
                    .all(|other| path != std::path::Path::new(&other.claim_path))
            })
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DirectBind {
    /// Its path on the node.
    pub source: String,
    /// Where a copy would be in the claim. A backup has it there.
    pub claim_path: String,
    pub is_file: bool,
    /// No service writes to it, so a restore leaves its files alone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_read_only: bool,
}
