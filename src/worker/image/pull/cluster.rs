//! Pulls by what the cluster knows, if the registry cannot be reached or does not have the image.

use super::{ImageContent, Pull, PullOptions, PulledImage, WithoutRegistry};
use crate::cluster_names::NameRule;
use crate::documents::Documents;
use crate::image_offers::{StoredOffer, prove};
use crate::neighbours::{Found, fetch_elsewhere, find_image};
use crate::platform;
use coracle_oci::ImageError;
use coracle_oci::digest::Digest;
use coracle_oci::manifest::{self, Configuration};

impl Pull<'_> {
    /// Takes an image that is named by its digest and that a node has imported. No registry has a say in that.
    pub(super) async fn take_imported(&self) -> Result<Option<PulledImage>, ImageError> {
        if self.name.digest().is_none() {
            return Ok(None);
        }

        let name = self.name.store_key();
        if let Some(image) = self.images.find(&name)? {
            if !self.images.is_imported(&image) {
                return Ok(None);
            }
            if let Some(pulled) = self.record_present(image, std::slice::from_ref(&name), None)? {
                return Ok(Some(pulled));
            }
        }

        let Some(neighbours) = &self.neighbours else {
            return Ok(None);
        };
        let (found, _) = find_image(neighbours, self.name, &[]).await;
        let content = found
            .iter()
            .filter(|holder| holder.offer.is_imported)
            .find_map(|holder| self.read_offer(holder));
        let Some(mut content) = content else {
            return Ok(None);
        };

        // Other pods may use its tag for another image.
        content.names = vec![name];
        self.fetch(content, None, None).await.map(Some)
    }

    /// Takes the image that the cluster has by this name. `error` is why the registry did not decide: if it cannot be
    /// reached, every image that these credentials allow will do; if it refused, only imported ones, because it knows
    /// nothing about them.
    pub(super) async fn take_from_cluster(
        &self,
        error: ImageError,
        options: &PullOptions,
    ) -> Result<PulledImage, ImageError> {
        let is_refused = error.is_refusal();
        if !is_refused && !error.is_transient() {
            return Err(error);
        }
        let meaning = self.images.meaning(&self.name.store_key());
        if let Some(meaning) = meaning.as_ref().filter(|_| !options.is_for_node)
            && let Some(pulled) = Box::pin(self.take_recorded(meaning, &error)).await?
        {
            return Ok(pulled);
        }
        if options.accepts_own
            && let Some(pulled) = self.take_own(&error, is_refused).await?
        {
            return Ok(pulled);
        }
        let neighbours = self.neighbours.as_ref().filter(|_| !options.is_for_node);
        let Some(neighbours) = neighbours else {
            return Err(error);
        };
        let (found, refusing) = find_image(neighbours, self.name, &self.credentials).await;
        // A node that has not heard of a removal yet may still have the image.
        let is_removed = meaning.is_some_and(|meaning| meaning.rule == NameRule::Delete);
        for one in found {
            let is_allowed = if one.offer.is_imported {
                !is_removed
            } else {
                !is_refused
            };
            if is_allowed && let Some(content) = self.read_offer(&one) {
                return self.take_offer(one.node, content, &error).await;
            }
        }
        let mut why = match refusing {
            Some(node) => format!(
                "node {node} has it, but gives it only to pods with the pull secret that it was pulled with"
            ),
            None => "no other node has it".to_owned(),
        };
        if !is_refused {
            match fetch_elsewhere(neighbours, self.name, &self.registry_credentials).await {
                Ok(found) => match self.read_offer(&found) {
                    Some(content) => return self.take_offer(found.node, content, &error).await,
                    None => why = format!("node {} sent no image for this machine", found.node),
                },
                // Mostly it is the same as this node's.
                Err(Some(reason)) if !reason.ends_with(&error.cause()) => {
                    why = format!("{why}, and none can pull it ({reason})");
                }
                Err(_) => {}
            }
        }
        Err(ImageError::NotInCluster {
            error: Box::new(error),
            why,
        })
    }

    /// The image that this node has by the name.
    async fn take_own(
        &self,
        error: &ImageError,
        is_refused: bool,
    ) -> Result<Option<PulledImage>, ImageError> {
        let Some(image) = self.images.find(&self.name.store_key())? else {
            return Ok(None);
        };
        let is_allowed = match self.images.offers.read(&image.id) {
            Some(offer) if is_refused => offer.is_imported,
            Some(offer) if offer.is_public => true,
            Some(offer) => {
                let (salt, repository) = (offer.salt.clone(), self.name.repository());
                offer.allows(&prove(salt, repository, self.credentials.clone()).await)
            }
            // Nothing says how it was pulled.
            None => !is_refused,
        };
        if !is_allowed {
            return Ok(None);
        }
        let without_registry = WithoutRegistry {
            node: None,
            why: error.cause(),
        };
        self.record_present(image, &[], Some(without_registry))
    }

    /// Reads what another node offers. `None`: it is not for this machine, or its documents do not fit together.
    pub(super) fn read_offer(&self, found: &Found) -> Option<ImageContent> {
        let offer = &found.offer;
        let what = self.name.store_key();
        let id = Digest::parse(&offer.id, &what).ok()?;
        let documents = Documents::new(offer.documents.clone());
        let text = documents.get(&id)?;
        let configuration: Configuration = manifest::parse(text.as_bytes(), &what).ok()?;
        platform::check(&configuration.platform, &what).ok()?;
        let mut names: Vec<String> = self.tags();
        for digest in &offer.digests {
            let top = Digest::parse(digest, &what).ok()?;
            let manifest = documents.resolve(&top, &what);
            if manifest.is_some_and(|manifest| manifest.config.digest == offer.id) {
                names.push(self.name.with_digest(&top));
            }
        }
        if offer.is_imported && self.name.digest() == Some(&id) {
            names.push(what.clone());
        }
        // A pod that names a digest gets no other image.
        if self.name.digest().is_some() && !names.contains(&what) {
            return None;
        }
        Some(ImageContent {
            id,
            diff_ids: configuration.all_diff_ids(&what).ok()?,
            config: configuration.into_image_config(),
            names,
            offer: StoredOffer {
                is_public: offer.is_public,
                is_imported: offer.is_imported,
                is_replaceable: Some(true),
                salt: offer.salt.clone(),
                proofs: Some(offer.proof.clone())
                    .into_iter()
                    .filter(|proof| !proof.is_empty())
                    .collect(),
                documents: offer.documents.clone(),
            },
            source: None,
        })
    }

    async fn take_offer(
        &self,
        node: String,
        content: ImageContent,
        error: &ImageError,
    ) -> Result<PulledImage, ImageError> {
        let without_registry = WithoutRegistry {
            node: Some(node),
            why: error.cause(),
        };
        self.fetch(content, None, Some(without_registry)).await
    }
}
