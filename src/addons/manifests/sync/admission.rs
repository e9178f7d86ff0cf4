//! Decides which of an entry's objects are applied, and which of its former ones are removed.

use super::Sync;
use crate::compose;
use crate::manifest::{self, Manifest, ObjectId};
use crate::objects::ObjectError;
use serde_json::Value;
use std::path::Path;

#[derive(Default)]
pub(super) struct Admitted {
    /// The objects that the Manifest lists.
    pub ids: Vec<ObjectId>,
    /// The objects to apply.
    pub accepted: Vec<Value>,
    pub errors: Vec<ObjectError>,
    pub warnings: Vec<String>,
}

impl Admitted {
    fn refused(error: ObjectError) -> Admitted {
        Admitted {
            errors: vec![error],
            ..Admitted::default()
        }
    }

    /// The objects that have left the entry, of those that it had `before`.
    pub fn outdated(&self, before: &[ObjectId]) -> Vec<ObjectId> {
        let has_left = |id: &&ObjectId| !self.ids.iter().any(|new| new.is_same(id));
        before.iter().filter(has_left).cloned().collect()
    }
}

impl Sync {
    /// Admits nothing if a Compose project of the entry cannot have its namespace, claim or node.
    pub(super) async fn admit(
        &self,
        name: &str,
        objects: Vec<Value>,
        is_unchanged: bool,
    ) -> Admitted {
        let mut admitted = Admitted::default();
        for object in objects {
            let id = ObjectId::of(&object);
            if self.is_in_release(&id) {
                // A release takes over what a folder has set up. Only a later edit of the file is a mistake.
                if !is_unchanged {
                    admitted
                        .errors
                        .push(ObjectError::refused(&id, "the site's release has it too"));
                }
                admitted.ids.push(id);
            } else if let Some(other) = self.other_entry(name, &id) {
                let error = ObjectError::refused(&id, &format!("{other} has it too"));
                if compose::is_namespace(&object) {
                    return Admitted::refused(error);
                }
                admitted.errors.push(error);
            } else {
                admitted.ids.push(id);
                admitted.accepted.push(object);
            }
        }

        match compose::fit_to_cluster(&self.client, &mut admitted.accepted).await {
            Ok(warnings) => Admitted {
                warnings,
                ..admitted
            },
            Err(error) => Admitted::refused(error),
        }
    }

    fn is_in_release(&self, id: &ObjectId) -> bool {
        let release = self.manifests.get(manifest::RELEASE);
        release.is_some_and(|release| release.status.objects.iter().any(|known| known.is_same(id)))
    }

    /// Another entry that has the object at present.
    fn other_entry(&self, name: &str, id: &ObjectId) -> Option<&str> {
        let has = |other: &&Manifest| {
            let status = &other.status;
            other.metadata.name != name
                && status.objects.iter().any(|known| known.is_same(id))
                && status.sources.iter().any(|source| {
                    // Of this server's entries, the folder is newer than what the cluster knows.
                    let is_here = source.node == self.settings.node;
                    let found = self.found.get(Path::new(&source.path));
                    let is_current = !is_here || found == Some(&source.checksum);
                    is_current && source.checksum == status.checksum
                })
        };
        let other = self.manifests.values().find(has);
        other.map(|other| other.metadata.name.as_str())
    }
}
