//! How a cluster signs its backups, so that it can tell them from those of a copy of itself.

use crate::cluster_state::ClusterState;
use coracle_backup_jobs::identity::{cluster_tag, is_rehearsal, lineage};
use coracle_records::generation;

pub struct Identity {
    /// The cluster's ID. After a restore, a dot and the generation's ID follow.
    pub tag: String,
    pub is_rehearsal: bool,
    /// See [`lineage`].
    pub lineage: String,
}

impl Identity {
    /// `None` until a new cluster has its system namespace.
    pub fn of(state: &ClusterState) -> Option<Identity> {
        let namespace = generation::NAMESPACE.to_owned();
        let system = state.namespaces.get(&(String::new(), namespace.clone()))?;
        let record = state
            .generations
            .get(&(namespace, generation::NAME.to_owned()));

        Some(Identity {
            tag: cluster_tag(system.metadata.uid.as_deref()?, record.map(AsRef::as_ref)),
            is_rehearsal: record.is_some_and(|record| is_rehearsal(record)),
            lineage: record.map_or_default(|record| lineage(record)),
        })
    }

    /// Whether the tag is that of any generation of this cluster.
    pub fn is_same_cluster(&self, tag: &str) -> bool {
        self.tag.split('.').next() == tag.split('.').next()
    }
}
