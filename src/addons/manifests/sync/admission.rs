//! Decides which of an entry's objects are applied, and which of its former ones are removed.

use super::Sync;
use crate::compose;
use crate::manifest::{self, Manifest, ObjectId};
use crate::objects::ObjectError;
use coracle_compose::existing::project_of;
use serde_json::Value;
use std::path::Path;

/// Deleting an object of these kinds may delete data.
const DATA_KINDS: [&str; 5] = [
    "CustomResourceDefinition",
    "HelmChart",
    "Namespace",
    "PersistentVolume",
    "PersistentVolumeClaim",
];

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

    /// The objects to remove, of those that the entry had `before`. Warns of data that stays instead.
    pub fn outdated(&mut self, before: &[ObjectId]) -> Vec<ObjectId> {
        // A new Compose file hides the manifests beside it, which nobody has deleted. They may have had its
        // namespace and claim, so any new object of a project counts.
        let has_new_project = self
            .accepted
            .iter()
            .any(|object| project_of(object).is_some() && !before.contains(&ObjectId::of(object)));
        let (kept, outdated): (Vec<_>, Vec<_>) = before
            .iter()
            .filter(|id| !self.ids.iter().any(|new| new.is_same(id)))
            .cloned()
            .partition(|id| has_new_project && DATA_KINDS.contains(&id.kind.as_str()));

        self.warnings.extend(kept.iter().map(|id| {
            format!("{id} has left the entry, but stays because it may have data; delete it if it is not needed")
        }));
        outdated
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

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_records::compose::PROJECT;
    use serde_json::json;

    #[test]
    fn a_new_project_deletes_no_claim_of_the_manifests_that_it_hides() {
        let before =
            ["Pod", "PersistentVolumeClaim"].map(|kind| ObjectId::of(&json!({"kind": kind})));
        let mut admitted = Admitted::default();
        assert_eq!(admitted.outdated(&before), before);

        admitted
            .accepted
            .push(json!({"kind": "Namespace", "metadata": {"labels": {PROJECT: "shop"}}}));
        assert_eq!(admitted.outdated(&before), before[..1]);
        assert_eq!(admitted.warnings.len(), 1);
        assert!(admitted.warnings[0].starts_with("PersistentVolumeClaim "));
    }

    #[test]
    fn a_project_that_takes_over_a_namespace_deletes_no_claim_or_chart() {
        let object = |kind| json!({"kind": kind, "metadata": {"labels": {PROJECT: "shop"}}});
        let before = ["Pod", "Namespace", "PersistentVolumeClaim", "HelmChart"]
            .map(|kind| ObjectId::of(&object(kind)));
        let accepted = vec![object("Namespace"), object("NetworkPolicy")];
        let mut admitted = Admitted {
            ids: accepted.iter().map(ObjectId::of).collect(),
            accepted,
            ..Admitted::default()
        };

        assert_eq!(admitted.outdated(&before), before[..1]);
    }
}
