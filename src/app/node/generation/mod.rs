//! This node's generation of the cluster: stored, followed and reported. [`coracle_mesh::generation`] has the decisions.
//!
//! - A process has one generation. To change it, the node stores the next one and restarts; containers keep running.
//! - The move happens before the mesh starts, so no store is ever served under another generation than its own.
//! - A server saves its store as a snapshot before it gives it up. Volumes, images and the identity stay.
//! - A cluster that was never restored has no file and no ConfigMap for this.

mod begin;
pub(crate) mod config_map;
mod ending;
pub(crate) mod forks;
pub(crate) mod open_orders;
pub(crate) mod serving_mode;
pub(crate) mod transition;

pub(crate) use begin::resume;
pub use begin::{RestorePlan, RestorePurpose, recover};
pub use ending::save_store;
pub use transition::GenerationChanged;

use crate::data_dir::private_file;
use coracle_mesh::NextGeneration;
use coracle_mesh::generation::Generation;
use serde::{Deserialize, Serialize};
use std::path::Path;

pub(crate) const FILE: &str = "generation.json";
/// The admin API's path for `coracle snapshot confirm`.
pub const CONFIRM_PATH: &str = "/coracle/generation/confirm";

/// Whether the stopped node in `data_dir` starts as a rehearsal.
pub fn is_rehearsal(data_dir: &Path) -> Result<bool, anyhow::Error> {
    Ok(GenerationRecord::read(data_dir)?.current.is_unconfirmed())
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GenerationRecord {
    pub current: Generation,
    /// An unfinished move.
    next: Option<NextGeneration>,
    /// The generation of an unfinished recovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    recovering: Option<Generation>,
}

impl GenerationRecord {
    pub fn read(data_dir: &Path) -> Result<GenerationRecord, anyhow::Error> {
        let meaning = "names the cluster's generation and is damaged, as is its second copy; copy it from another node, or delete it if there is none";
        Ok(private_file::read(&data_dir.join(FILE), meaning)?.unwrap_or_default())
    }

    /// Stores the generation, and ends any move. Writes only a change.
    pub fn set(data_dir: &Path, current: Generation) -> Result<(), anyhow::Error> {
        let record = GenerationRecord {
            current,
            ..GenerationRecord::default()
        };
        if GenerationRecord::read(data_dir).is_ok_and(|stored| stored == record) {
            return Ok(());
        }
        record.write(data_dir)
    }

    fn write(&self, data_dir: &Path) -> Result<(), anyhow::Error> {
        private_file::write_mirrored(&data_dir.join(FILE), self)
    }

    /// The newest generation that this node has heard of.
    fn newest(&self) -> &Generation {
        let next = self.next.as_ref().map(|next| &next.generation);
        self.recovering.as_ref().or(next).unwrap_or(&self.current)
    }
}
