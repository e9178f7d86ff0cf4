//! Fetches the images that the cluster has recorded. They are asked for by ID, so no node can answer with another one.

use super::{NO_POD, Pull, PulledImage, WithoutRegistry};
use crate::cluster_names::{Meaning, NameRule};
use crate::documents::Documents;
use crate::durable::Durability;
use crate::neighbours::find_image;
use crate::{Images, Keyring};
use coracle_oci::{ImageError, Progress, Reference};
use std::sync::Arc;

impl Images {
    /// Gets an image for a pod that does not insist on the registry's newest. The cluster's image of that name comes first.
    pub async fn pull_missing(
        &self,
        reference: &str,
        keyring: &Keyring,
        application: &str,
        may_ask_registry: bool,
    ) -> Result<PulledImage, ImageError> {
        let name = Reference::parse(reference)?;
        let progress = |step: Progress| self.note_progress(&step);
        let pull = Pull {
            application: application.into(),
            durability: Durability::Deferred,
            ..Pull::within_cluster(self, &name, &progress)
        };
        let Some(meaning) = self.binding(reference) else {
            if may_ask_registry {
                return self.pull_for_pod(reference, keyring, application).await;
            }
            let pulled = Box::pin(pull.take_imported()).await?;
            self.changed.notify_one();
            return pulled.ok_or_else(|| pull.unavailable());
        };

        let fetching = pull.take_by_id(&meaning.id, &meaning.digests, pull.tags());
        let error = match Box::pin(fetching).await {
            Ok(pulled) => return Ok(pull.noted(pulled, "it was imported".to_owned())),
            Err(error) => error,
        };
        if meaning.is_cut_off
            && let Some(own) = self.find(reference)?
            && let Some(pulled) = pull.record_present(own, &[], None)?
        {
            return Ok(pull.noted(pulled, "no server answers".to_owned()));
        }
        if may_ask_registry && !meaning.is_available {
            return self.pull_for_pod(reference, keyring, application).await;
        }
        Err(error)
    }

    /// Fetches a copy of the image `id` for the cluster. It gets no tag. Returns false, and keeps nothing, if `abort` ends first.
    pub async fn fetch_copy(
        &self,
        id: &str,
        digests: &[String],
        abort: impl Future<Output = ()>,
    ) -> Result<bool, ImageError> {
        let name = Reference::parse(digests.first().map_or("", String::as_str))?;
        let progress = |step: Progress| self.note_progress(&step);
        let pull = Pull::within_cluster(self, &name, &progress);

        let result = tokio::select! {
            result = Box::pin(pull.fetch_by_id(id, digests, Vec::new())) => result.map(|_| true),
            () = abort => Ok(false),
        };
        if !matches!(result, Ok(true)) {
            self.remove_unused_layers_aside().await;
        }
        result
    }
}

impl<'a> Pull<'a> {
    fn within_cluster(
        images: &'a Images,
        name: &'a Reference,
        progress: &'a (dyn Fn(Progress) + Send + Sync),
    ) -> Pull<'a> {
        Pull {
            images,
            name,
            application: NO_POD.into(),
            durability: Durability::Synced,
            credentials: Vec::new(),
            registry_credentials: Vec::new(),
            neighbours: images.neighbours(),
            givers: Arc::default(),
            progress,
        }
    }

    /// Takes the recorded image of a name that no registry has resolved. `None`: the search goes on without the record.
    pub(super) async fn take_recorded(
        &self,
        meaning: &Meaning,
        error: &ImageError,
    ) -> Result<Option<PulledImage>, ImageError> {
        let own = self.images.find(&self.name.store_key())?;
        let has_import = own.as_ref().is_some_and(|own| self.images.is_imported(own));
        let has_pulled = own.is_some() && !has_import && !error.is_refusal();
        let prefers_own = match meaning.rule {
            // An outage of the registry must not undo an update from it.
            NameRule::Binding => has_pulled && (meaning.is_followed || !meaning.is_available),
            NameRule::Fallback => has_pulled || has_import,
            NameRule::Untag | NameRule::Delete => true,
        };
        if prefers_own {
            return Ok(None);
        }

        let taking = self.take_by_id(&meaning.id, &meaning.digests, self.tags());
        match taking.await {
            Ok(pulled) => Ok(Some(self.noted(pulled, error.cause()))),
            Err(error) if meaning.rule == NameRule::Binding && !meaning.is_cut_off => Err(error),
            Err(_) => Ok(None),
        }
    }

    async fn take_by_id(
        &self,
        id: &str,
        digests: &[String],
        tags: Vec<String>,
    ) -> Result<PulledImage, ImageError> {
        // A name must not open a private image that this node has pulled.
        let present = self.images.find(id)?;
        if let Some(image) = present.filter(|image| self.images.is_imported(image))
            && let Some(pulled) = self.record_present(image, &tags, None)?
        {
            return Ok(pulled);
        }
        self.fetch_by_id(id, digests, tags).await
    }

    async fn fetch_by_id(
        &self,
        id: &str,
        digests: &[String],
        tags: Vec<String>,
    ) -> Result<PulledImage, ImageError> {
        let neighbours = self.neighbours.as_ref().ok_or_else(|| self.unavailable())?;
        let by_id = Reference::parse(&self.name.with_digest(id))?;
        let (found, _) = find_image(neighbours, &by_id, &[]).await;
        let mut content = found
            .iter()
            .filter(|holder| holder.offer.id == id && holder.offer.is_imported)
            .find_map(|holder| {
                Pull::within_cluster(self.images, &by_id, &|_| {}).read_offer(holder)
            })
            .ok_or_else(|| self.unavailable())?;

        // A name by ID would change the `imageID` that pods report on this node.
        let documents = Documents::new(content.offer.documents.clone());
        let proven = digests.iter().filter(|name| documents.leads_to(name, id));
        content.names = proven.cloned().chain(tags).collect();

        let pulled = self.fetch(content, None, None).await;
        self.images.changed.notify_one();
        pulled
    }

    fn unavailable(&self) -> ImageError {
        ImageError::NoHolder {
            what: self.name.store_key(),
        }
    }

    fn noted(&self, mut pulled: PulledImage, why: String) -> PulledImage {
        let node = self.givers.lock().first().cloned();
        pulled.origin.without_registry = Some(WithoutRegistry { node, why });
        pulled
    }
}
