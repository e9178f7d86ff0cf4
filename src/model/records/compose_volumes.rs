//! Volumes that a Compose service takes from another, and the names that a project's volumes have under Docker.

use crate::compose::anonymous_volume;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// For each container with `volumes_from`, the directories of the claim whose volumes it mounts too, as JSON.
/// - On: Pod
/// - Set by: `coracle compose`; editor
/// - Section: Names that Coracle sets
pub const VOLUMES_FROM: &str = "coracle.dev/compose-volumes-from";
/// The names that the project's volumes have under Docker, as a JSON list. No second project may use them.
/// - On: PersistentVolumeClaim
/// - Set by: `coracle compose`; editor
/// - Section: Names that Coracle sets
pub const VOLUME_NAMES: &str = "coracle.dev/compose-volume-names";

/// Another service's volumes without a name. Only the node knows those that its image declares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumesFrom {
    /// That service's [`crate::compose::ContainerOptions::image_volumes`].
    pub directory: String,
    pub is_read_only: bool,
}

impl VolumesFrom {
    /// The container's part of [`VOLUMES_FROM`]. Of two volumes with one path, the first counts.
    pub fn of(pod: &ObjectMeta, container: &str) -> Result<Vec<VolumesFrom>, serde_json::Error> {
        let annotations = pod.annotations.as_ref();
        let Some(text) = annotations.and_then(|all| all.get(VOLUMES_FROM)) else {
            return Ok(Vec::new());
        };
        let mut all: BTreeMap<String, Vec<VolumesFrom>> = serde_json::from_str(text)?;
        Ok(all.remove(container).unwrap_or_default())
    }

    /// The inverse of [`anonymous_volume`], for an entry of the directory. `None`: it is no volume.
    pub fn target(&self, name: &str) -> Option<String> {
        let decoded = name.replace('-', "/").replace("%2D", "-");
        let target = format!("/{}", decoded.replace("%25", "%"));

        let is_same =
            anonymous_volume(&self.directory, &target) == format!("{}/{name}", self.directory);
        (is_same && target.split('/').all(|part| part != "..")).then_some(target)
    }
}
