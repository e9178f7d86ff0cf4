//! The interface for garbage collection: the images with their times of use, and their removal.
//!
//! Times are kept in memory only. After a restart all images count as just detected, as in upstream's kubelet.

use super::{Images, hello};
use coracle_oci::{Image, ImageError};
use std::collections::{BTreeMap, BTreeSet};

/// An image with the data that garbage collection decides by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageUsage {
    pub image: Image,
    /// When this process first saw it, in milliseconds since the epoch.
    pub found_ms: i64,
    /// When a container last used it, or 0.
    pub used_ms: i64,
    pub is_in_use: bool,
    /// Garbage collection never removes it: it is built in or marked in `registries.yaml`, or its successor is not synced.
    pub is_pinned: bool,
    /// Garbage collection leaves it too: a person has imported it on this node, and it still has a tag.
    pub may_be_only_copy: bool,
}

/// When images were first seen and last used.
#[derive(Debug, Default)]
pub(super) struct UsageTimes {
    by_id: BTreeMap<String, (i64, i64)>,
    /// IDs of images that are kept in any case.
    kept: BTreeSet<String>,
}

impl UsageTimes {
    pub fn record_use(&mut self, id: &str, now_ms: i64) {
        self.by_id.entry(id.to_owned()).or_insert((now_ms, 0)).1 = now_ms;
    }

    pub fn is_kept(&self, id: &str) -> bool {
        self.kept.contains(id)
    }

    fn times(&mut self, id: &str, now_ms: i64) -> (i64, i64) {
        *self.by_id.entry(id.to_owned()).or_insert((now_ms, 0))
    }
}

pub(super) fn now_ms() -> i64 {
    coracle_object::clock::steady_ms()
}

/// Whether one of the image's names is pinned. A pattern without a tag matches every tag.
fn is_pinned(image: &Image, patterns: &[String]) -> bool {
    let names = || image.tags.iter().chain(&image.digests);
    names().any(|name| name == hello::NAME)
        || patterns.iter().any(|pattern| {
            names().any(|name| {
                let repository = name.split('@').next().unwrap_or_default();
                let bare = match repository.rsplit_once(':') {
                    Some((bare, tag)) if !tag.contains('/') => bare,
                    _ => repository,
                };
                let pattern = wildmatch::WildMatch::new(pattern);
                pattern.matches(name) || pattern.matches(bare)
            })
        })
}

impl Images {
    /// Makes garbage collection keep exactly these images, in addition to those marked in `registries.yaml`.
    pub fn keep(&self, ids: BTreeSet<String>) {
        self.state().uses.kept = ids;
    }

    /// All images by ID, for garbage collection. Sets `now_ms` as the time of last use of those that are `in_use`.
    pub fn inventory(&self, in_use: &dyn Fn(&str) -> bool, now_ms: i64) -> Vec<ImageUsage> {
        let mut all = self.usage(in_use, now_ms);
        for usage in &mut all {
            usage.may_be_only_copy = self.may_be_only_copy(&usage.image);
        }
        all
    }

    fn may_be_only_copy(&self, image: &Image) -> bool {
        !image.tags.is_empty() && self.offers.may_be_only_copy(&image.id)
    }

    /// The inventory without [`ImageUsage::may_be_only_copy`], which takes a file for each image.
    fn usage(&self, in_use: &dyn Fn(&str) -> bool, now_ms: i64) -> Vec<ImageUsage> {
        // If the file is invalid, no image can be pulled again, so keep all until it is corrected.
        let patterns = match self.files.read() {
            Ok(sources) => Some(sources.registries.pinned),
            Err(error) => {
                tracing::warn!(%error, "garbage collection keeps all images until the registry configuration is corrected");
                None
            }
        };
        let mut state = self.state();
        let images = state.records.list();
        let predecessors = state.records.predecessors();
        state
            .uses
            .by_id
            .retain(|id, _| images.iter().any(|image| image.id == *id));
        images
            .into_iter()
            .map(|image| {
                let is_in_use = in_use(&image.id);
                if is_in_use {
                    state.uses.record_use(&image.id, now_ms);
                }
                let (found_ms, used_ms) = state.uses.times(&image.id, now_ms);
                ImageUsage {
                    is_pinned: state.uses.is_kept(&image.id)
                        || predecessors.contains(&image.id)
                        || patterns
                            .as_ref()
                            .is_none_or(|patterns| is_pinned(&image, patterns)),
                    may_be_only_copy: false,
                    image,
                    found_ms,
                    used_ms,
                    is_in_use,
                }
            })
            .collect()
    }

    /// Removes an image with all its names, unless it is pinned, in use, or may be the only copy. Its layers are deleted
    /// if no other image uses them.
    pub fn remove_unpinned(
        &self,
        id: &str,
        in_use: &dyn Fn(&str) -> bool,
    ) -> Result<(), ImageError> {
        let stock = self.usage(&|_| false, now_ms());
        let found = stock.iter().find(|usage| usage.image.id == id);
        if found.is_some_and(|usage| usage.is_pinned || self.may_be_only_copy(&usage.image)) {
            return Err(ImageError::Pinned {
                reference: id.to_owned(),
            });
        }
        self.remove(id, in_use)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pins_match_with_or_without_a_tag() {
        let image = |tag: &str, digest: &str| Image {
            id: "i".into(),
            tags: vec![tag.into()],
            digests: vec![digest.into()],
            layers: Vec::new(),
            size_bytes: 0,
            config: coracle_oci::ImageConfig::default(),
        };
        let ours = image("r.lan:5000/base/a:1", "r.lan:5000/base/a@sha256:00");
        for (pattern, pinned) in [
            ("r.lan:5000/base/a:1", true),
            ("r.lan:5000/base/a", true),
            ("r.lan:5000/base/*", true),
            ("*", true),
            ("r.lan:5000/base", false),
            ("r.lan:5000/base/a:2", false),
            ("r.lan", false),
        ] {
            assert_eq!(is_pinned(&ours, &[pattern.to_owned()]), pinned, "{pattern}");
        }
        assert!(is_pinned(&image(hello::NAME, ""), &[]));
        assert!(!is_pinned(&ours, &[]));
    }
}
