//! The images that workloads name, and whether a registry could supply them again.

use super::registry::RemoteImage;
use super::sources::{Keyring, endpoints};
use super::{Images, is_id};
use coracle_oci::Reference;
use std::collections::BTreeMap;

/// References by their full names, each with the image ID that it may stand for.
#[derive(Debug, Clone, Default)]
pub struct WantedImages(BTreeMap<String, Option<String>>);

impl WantedImages {
    /// An invalid reference names no image.
    pub fn new<'a>(references: impl IntoIterator<Item = &'a str>) -> WantedImages {
        let read = |reference: &str| {
            if is_id(reference) {
                return Some((reference.to_owned(), Some(reference.to_owned())));
            }
            let name = Reference::parse(reference).ok()?;
            Some((name.store_key(), name.digest().map(ToString::to_string)))
        };
        WantedImages(references.into_iter().filter_map(read).collect())
    }

    /// The references that mean the image with this ID and these full names.
    pub fn references(&self, id: &str, names: &[String]) -> Vec<String> {
        let all = self.0.iter();
        all.filter(|(name, digest)| names.contains(name) || digest.as_deref() == Some(id))
            .map(|(name, _)| name.clone())
            .collect()
    }
}

impl Images {
    /// Whether a pull of `references` would replace the image `id` now. Only this node's own credentials are tried.
    pub async fn can_pull_again(&self, id: &str, references: &[String]) -> bool {
        let offer = self.offers.read(id);
        if references.is_empty() || offer.is_some_and(|offer| offer.is_imported) {
            return false;
        }
        for reference in references {
            if self.ask_for(reference).await.is_none() {
                return false;
            }
        }
        true
    }

    async fn ask_for(&self, reference: &str) -> Option<()> {
        let name = Reference::parse(reference)
            .ok()
            .filter(|_| !is_id(reference))?;
        let sources = self.files.read().ok()?;
        let none = Keyring::default();
        let endpoints = endpoints(&name, &sources.registries, &none, &sources.keyring).ok()?;

        let remote = RemoteImage::new(&name, endpoints, &self.tokens, self.stall_timeout).ok()?;
        if remote.resolve().await.ok()?.is_none() {
            remote.fetch_manifest().await.ok()?;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_wanted_by_tag_digest_or_id() {
        let id = format!("sha256:{}", "a".repeat(64));
        let manifest = format!("r.lan/app@sha256:{}", "b".repeat(64));
        let names = ["docker.io/library/app:latest".to_owned(), manifest.clone()];
        for (reference, expected) in [
            ("app".to_owned(), true),
            ("app:2".to_owned(), false),
            (manifest, true),
            (id.clone(), true),
            (format!("other:1@{id}"), true),
            (format!("app@sha256:{}", "c".repeat(64)), false),
            ("Not valid".to_owned(), false),
        ] {
            let found = WantedImages::new([reference.as_str()]).references(&id, &names);
            assert_eq!(!found.is_empty(), expected, "{reference}");
        }
    }
}
