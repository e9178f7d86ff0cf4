//! The names that the cluster has recorded for imported images, and how this node's tags follow them.
//!
//! An import is a proposal until the record of its tag changes, whatever to. So the cluster's store orders all imports.
//! `cluster.json` has the proposals, and how far each tag has followed.

use super::Images;
use super::durable::replace;
use coracle_oci::{Image, ImageError, Reference};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The cluster's record, for this node's architecture.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterImages {
    /// By full tag.
    pub names: BTreeMap<String, ClusterName>,
    /// By ID.
    pub images: BTreeMap<String, ClusterImage>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterName {
    pub id: String,
    /// Grows with each change.
    pub serial: u64,
    pub rule: NameRule,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameRule {
    /// The tag means this image on every node.
    Binding,
    /// It does so only if neither this node nor a registry has an image of that name.
    Fallback,
    /// No imported image has the tag any more.
    Untag,
    /// The same, and the image is to be deleted.
    Delete,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterImage {
    /// Full names by digest. Nodes verify them before use.
    pub digests: Vec<String>,
    /// A ready node has it.
    pub is_available: bool,
}

/// An imported image on this node.
#[derive(Debug, Clone)]
pub struct LocalImport {
    pub image: Image,
    /// A person has imported it here.
    pub is_original: bool,
    /// Its archive is in a folder of this node.
    pub has_archive: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    /// By tag, the serial that the import replaces. `None` until the record has been read.
    proposals: BTreeMap<String, Option<u64>>,
    /// By tag, the serial that this node has followed.
    followed: BTreeMap<String, u64>,
}

#[derive(Debug)]
pub(super) struct ClusterNames {
    path: PathBuf,
    stored: Stored,
    /// `None` until a server has answered.
    record: Option<ClusterImages>,
    /// The last attempt to read the record has failed.
    is_cut_off: bool,
}

impl ClusterNames {
    pub fn open(dir: &Path) -> ClusterNames {
        let path = dir.join("cluster.json");
        // Without the file, this node follows the record in everything.
        let bytes = std::fs::read(&path).unwrap_or_default();
        ClusterNames {
            stored: serde_json::from_slice(&bytes).unwrap_or_default(),
            path,
            record: None,
            is_cut_off: false,
        }
    }

    pub fn propose(&mut self, names: &[String]) -> Result<(), ImageError> {
        let mut stored = self.stored.clone();
        for tag in names.iter().filter(|name| !name.contains('@')) {
            let replaced = self.record.as_ref().map(|record| serial(record, tag));
            stored.proposals.insert(tag.clone(), replaced);
        }
        self.store(stored)
    }

    fn store(&mut self, stored: Stored) -> Result<(), ImageError> {
        if stored != self.stored {
            // Plain data always serializes.
            replace(&self.path, &serde_json::to_vec(&stored).unwrap_or_default())?;
            self.stored = stored;
        }
        Ok(())
    }
}

fn serial(record: &ClusterImages, tag: &str) -> u64 {
    record.names.get(tag).map_or(0, |name| name.serial)
}

/// What the record says about a tag, for a pull.
#[derive(Debug, Clone)]
pub(super) struct Meaning {
    pub id: String,
    pub rule: NameRule,
    pub digests: Vec<String>,
    pub is_available: bool,
    pub is_followed: bool,
    pub is_cut_off: bool,
}

/// The image that has a tag on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tagged {
    Nothing,
    Recorded,
    OtherImported,
    Pulled,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Keep,
    /// Give the tag to the recorded image, as soon as that is here.
    Move,
    Untag,
    Propose,
}

/// `followed`: the serial that this node has last followed for the tag.
fn next_step(name: &ClusterName, followed: Option<u64>, tagged: Tagged) -> Step {
    // A restored snapshot knows nothing of later imports, and its images may be gone.
    let has_gone_back = followed.is_some_and(|serial| serial > name.serial);
    match (name.rule, tagged) {
        (NameRule::Fallback, _) | (NameRule::Binding, Tagged::Recorded) => Step::Keep,
        (_, Tagged::Recorded | Tagged::OtherImported) if has_gone_back => Step::Propose,
        // A registry has confirmed the tag since the import.
        (NameRule::Binding, Tagged::Pulled) if followed == Some(name.serial) => Step::Keep,
        (NameRule::Binding, _) => Step::Move,
        (_, Tagged::Recorded | Tagged::OtherImported) => Step::Untag,
        (_, Tagged::Nothing | Tagged::Pulled) => Step::Keep,
    }
}

impl Images {
    /// Moves and removes this node's tags as `record` says. A removed image that is `in_use` is left to garbage collection. Blocks.
    pub fn follow_cluster(
        &self,
        record: ClusterImages,
        in_use: &dyn Fn(&str) -> bool,
    ) -> Result<(), ImageError> {
        let mut cluster = self.cluster.lock();
        cluster.record = Some(record.clone());

        let mut stored = cluster.stored.clone();
        stored.proposals.retain(|tag, replaced| {
            let current = serial(&record, tag);
            *replaced.get_or_insert(current) == current && self.tagged_import(tag).is_some()
        });
        stored
            .followed
            .retain(|tag, _| record.names.contains_key(tag));

        let mut has_deleted = false;
        for (tag, name) in &record.names {
            if stored.proposals.contains_key(tag) {
                continue;
            }
            let followed = stored.followed.get(tag).copied();
            let step = next_step(name, followed, self.tagged(tag, name));
            match step {
                Step::Keep => {}
                Step::Move if self.state().records.add_name(tag, &name.id)? => {}
                Step::Move => continue,
                Step::Untag => self.state().records.remove_name(tag)?,
                Step::Propose => {
                    stored.proposals.insert(tag.clone(), Some(name.serial));
                }
            }

            let is_deleted = name.rule == NameRule::Delete
                && followed != Some(name.serial)
                && !record.images.contains_key(&name.id);
            if is_deleted && !in_use(&name.id) {
                has_deleted |= self.delete_untagged(&name.id)?;
            }
            stored.followed.insert(tag.clone(), name.serial);
        }

        // From here on the record is in force, also if the disk is full.
        let result = cluster.store(stored.clone());
        cluster.stored = stored;
        drop(cluster);

        if has_deleted {
            drop(self.remove_unused_layers()?);
        }
        result
    }

    fn tagged(&self, tag: &str, name: &ClusterName) -> Tagged {
        let is_withdrawn = matches!(name.rule, NameRule::Untag | NameRule::Delete);
        match self.find(tag).ok().flatten() {
            None => Tagged::Nothing,
            // A registry may have the very image that was once imported.
            Some(image) if is_withdrawn && !self.is_imported(&image) => Tagged::Pulled,
            Some(image) if image.id == name.id => Tagged::Recorded,
            Some(image) if self.is_imported(&image) => Tagged::OtherImported,
            Some(_) => Tagged::Pulled,
        }
    }

    fn tagged_import(&self, tag: &str) -> Option<Image> {
        let image = self.find(tag).ok().flatten();
        image.filter(|image| self.is_imported(image))
    }

    /// An image of an archive in a folder stays, because the next start would import it again.
    fn delete_untagged(&self, id: &str) -> Result<bool, ImageError> {
        let mut state = self.state();
        let image = state.records.get(id);
        let is_free = image.is_some_and(|image| image.tags.is_empty()) && !state.uses.is_kept(id);
        if is_free {
            state.records.remove_image(id)?;
        }
        Ok(is_free)
    }

    /// While no server answers, a pod may start with this node's older image.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.cluster.lock().is_cut_off = is_cut_off;
    }

    /// The tags that were imported here and are not yet recorded, each with the serial that it replaces.
    pub fn proposals(&self) -> BTreeMap<String, u64> {
        let cluster = self.cluster.lock();
        let proposals = cluster.stored.proposals.iter();
        proposals
            .filter_map(|(tag, replaced)| Some((tag.clone(), (*replaced)?)))
            .collect()
    }

    /// The undamaged imported images. Blocks.
    pub fn imported(&self) -> Vec<LocalImport> {
        let images = self.list().into_iter();
        images
            .filter(|image| self.is_imported(image) && self.damaged_layer(image).is_none())
            .map(|image| LocalImport {
                is_original: self.offers.may_be_only_copy(&image.id),
                has_archive: self.state().uses.is_kept(&image.id),
                image,
            })
            .collect()
    }

    /// Resolves after an image was added, removed or found damaged. It serves one waiter.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Whether the reference is a tag that a newer record may give another meaning.
    pub fn follows_cluster(&self, reference: &str) -> bool {
        let Some(tag) = tag_of(reference) else {
            return false;
        };
        let cluster = self.cluster.lock();
        let mut names = cluster.record.iter().map(|record| &record.names);
        let is_known = names.any(|names| names.contains_key(&tag));
        let is_first_read_pending = cluster.record.is_none() && !cluster.is_cut_off;
        drop(cluster);

        is_known || is_first_read_pending || self.tagged_import(&tag).is_some()
    }

    /// Like [`Images::find`], but a binding name finds only the image that the cluster means.
    pub fn find_for_pod(&self, reference: &str) -> Result<Option<Image>, ImageError> {
        match self.binding(reference) {
            Some(meaning) => self.find(&meaning.id),
            None => self.find(reference),
        }
    }

    /// Whether the reference means an image of the cluster, whatever a registry says.
    pub fn belongs_to_cluster(&self, reference: &str) -> bool {
        self.binding(reference).is_some() || self.has_recorded_digest(reference)
    }

    pub(super) fn binding(&self, reference: &str) -> Option<Meaning> {
        self.meaning(reference)
            .filter(|meaning| meaning.rule == NameRule::Binding)
    }

    pub(super) fn meaning(&self, reference: &str) -> Option<Meaning> {
        let tag = tag_of(reference)?;
        let cluster = self.cluster.lock();
        if cluster.stored.proposals.contains_key(&tag) {
            return None;
        }

        let record = cluster.record.as_ref()?;
        let name = record.names.get(&tag)?;
        let image = record.images.get(&name.id);
        Some(Meaning {
            id: name.id.clone(),
            rule: name.rule,
            digests: image.map_or_default(|image| image.digests.clone()),
            is_available: image.is_some_and(|image| image.is_available),
            is_followed: cluster.stored.followed.get(&tag) == Some(&name.serial),
            is_cut_off: cluster.is_cut_off,
        })
    }

    fn has_recorded_digest(&self, reference: &str) -> bool {
        let Ok(name) = Reference::parse(reference) else {
            return false;
        };
        let Some(digest) = name.digest() else {
            return false;
        };
        let (key, digest) = (name.store_key(), digest.to_string());

        let cluster = self.cluster.lock();
        let mut images = cluster.record.iter().flat_map(|record| &record.images);
        images.any(|(id, image)| *id == digest || image.digests.contains(&key))
    }
}

fn tag_of(reference: &str) -> Option<String> {
    let name = Reference::parse(reference).ok()?;
    (name.digest().is_none() && !super::is_id(reference)).then(|| name.store_key())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_follows_the_record() {
        use NameRule::{Binding, Delete, Fallback, Untag};
        use Tagged::{Nothing, OtherImported, Pulled, Recorded};
        for (rule, followed, tagged, expected) in [
            (Binding, None, Nothing, Step::Move),
            (Binding, Some(4), OtherImported, Step::Move),
            // An old archive in a folder was imported again.
            (Binding, Some(5), OtherImported, Step::Move),
            (Binding, Some(4), Pulled, Step::Move),
            (Binding, Some(5), Pulled, Step::Keep),
            (Binding, Some(6), OtherImported, Step::Propose),
            (Binding, Some(6), Recorded, Step::Keep),
            (Fallback, None, Nothing, Step::Keep),
            (Fallback, None, Pulled, Step::Keep),
            (Fallback, Some(6), OtherImported, Step::Keep),
            (Delete, Some(4), OtherImported, Step::Untag),
            (Delete, Some(6), Recorded, Step::Propose),
            (Untag, Some(5), Recorded, Step::Untag),
            (Untag, Some(4), Pulled, Step::Keep),
        ] {
            let name = ClusterName {
                id: String::new(),
                serial: 5,
                rule,
            };
            assert_eq!(
                next_step(&name, followed, tagged),
                expected,
                "{rule:?} {followed:?} {tagged:?}"
            );
        }
    }
}
