//! Pulls an image: the registry says what its name means now, and the layers come from other nodes of the cluster or
//! from the registry. Layers are unpacked while they arrive.
//!
//! Pulling an image that is already present costs one HEAD request. If no registry can be reached, the cluster's nodes
//! say what the name means (`cluster`). All pulls together fetch at most `layers_parallel` layers at once. Each needs
//! about a MiB of buffers, and its share of the memory for zstd windows (`decompress`).

mod cluster;
mod layer;
mod recorded;
mod silence;
mod unpacking;

pub(super) use layer::LayerLocks;
pub(super) use silence::SilenceDetector;

use super::documents::{Documents, ResolvedManifest};
use super::durable::{Durability, make_room};
use super::image_offers::{OfferedImage, StoredOffer, new_salt, prove};
use super::neighbours::{ImageOffer, Neighbours, find_image};
use super::registry::RemoteImage;
use super::sources::{Credentials, Keyring, endpoints};
use super::{Images, platform};
use coracle_oci::digest::Digest;
use coracle_oci::manifest::{self, Configuration, Descriptor};
use coracle_oci::{Image, ImageConfig, ImageError, Progress, Reference, media};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Maximum queued progress messages. Further ones are dropped, since later ones supersede them.
const PROGRESS_QUEUE: usize = 64;

/// Pulls that no pod waits for have one share together.
const NO_POD: &str = "commands and other nodes";

/// From where a pulled image came.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PullOrigin {
    /// Names of the nodes that gave layers.
    pub nodes: Vec<String>,
    /// Set if no registry said what the image's name means, but the cluster.
    pub without_registry: Option<WithoutRegistry>,
}

/// An image that was taken by its name in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WithoutRegistry {
    /// The node that has the image by this name; `None`: this one.
    pub node: Option<String>,
    /// Why the registry did not decide.
    pub why: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PulledImage {
    pub image: Image,
    pub origin: PullOrigin,
}

/// For whom an image is pulled.
pub(super) struct PullOptions {
    /// Without a registry, this node's own image of that name will do.
    pub accepts_own: bool,
    /// The pull is for a peer: skip the other peers, and use only the peer's credentials.
    pub is_for_node: bool,
    /// Receives the image's documents as soon as they are known.
    pub resolved: Option<oneshot::Sender<ImageOffer>>,
    /// Whose share of the transfers it uses.
    pub application: Arc<str>,
    pub durability: Durability,
}

impl PullOptions {
    pub fn for_user() -> PullOptions {
        PullOptions {
            accepts_own: false,
            is_for_node: false,
            resolved: None,
            application: NO_POD.into(),
            durability: Durability::Synced,
        }
    }

    pub fn for_update() -> PullOptions {
        PullOptions {
            accepts_own: true,
            ..PullOptions::for_user()
        }
    }

    pub fn for_pod() -> PullOptions {
        PullOptions {
            durability: Durability::Deferred,
            ..PullOptions::for_update()
        }
    }

    pub fn for_node(resolved: oneshot::Sender<ImageOffer>) -> PullOptions {
        PullOptions {
            is_for_node: true,
            resolved: Some(resolved),
            durability: Durability::Deferred,
            ..PullOptions::for_user()
        }
    }
}

/// One running pull.
struct Pull<'a> {
    images: &'a Images,
    name: &'a Reference,
    application: Arc<str>,
    durability: Durability,
    /// Credentials for the image, of the pod and of this node.
    credentials: Vec<Credentials>,
    /// Those for its own registry, not for mirrors.
    registry_credentials: Vec<Credentials>,
    neighbours: Option<Arc<dyn Neighbours>>,
    givers: Arc<Mutex<BTreeSet<String>>>,
    progress: &'a (dyn Fn(Progress) + Send + Sync),
}

/// The registry's answer for a name.
enum Resolved {
    /// It means an image that this node has.
    Present(Box<PulledImage>),
    Manifest(Box<ResolvedManifest>),
}

/// The inputs for getting an image.
struct ImageContent {
    id: Digest,
    diff_ids: Vec<Digest>,
    config: ImageConfig,
    names: Vec<String>,
    offer: StoredOffer,
    /// The registry, and the layers' blobs there.
    source: Option<(Arc<RemoteImage>, Vec<Descriptor>)>,
}

/// Pulls the missing parts of `name` and records the image.
pub(super) async fn pull(
    images: &Images,
    name: &Reference,
    keyring: &Keyring,
    options: PullOptions,
    progress: &(dyn Fn(Progress) + Send + Sync),
) -> Result<PulledImage, ImageError> {
    progress(Progress::Resolving {
        reference: name.store_key(),
    });
    let mut sources = images.files.read()?;
    if options.is_for_node {
        sources.remove_credentials();
    }
    let endpoints =
        endpoints(name, &sources.registries, keyring, &sources.keyring).map_err(|why| {
            ImageError::InvalidConfig {
                path: images.files.registries.first().cloned().unwrap_or_default(),
                why,
            }
        })?;
    let helper = sources.check_credential_helpers(&endpoints).err();
    drop(sources);
    let credentials = endpoints.iter().flat_map(|endpoint| &endpoint.credentials);
    let registry = endpoints
        .iter()
        .filter(|endpoint| !endpoint.is_mirror || endpoint.host == name.registry());
    let pull = Pull {
        images,
        name,
        application: options.application.clone(),
        durability: options.durability,
        credentials: credentials.cloned().collect(),
        registry_credentials: registry
            .flat_map(|endpoint| endpoint.credentials.clone())
            .collect(),
        neighbours: images.neighbours(),
        givers: Arc::default(),
        progress,
    };
    if !options.is_for_node
        && let Some(pulled) = Box::pin(pull.take_imported()).await?
    {
        return Ok(pulled);
    }

    let remote = Arc::new(RemoteImage::new(
        name,
        endpoints,
        &images.tokens,
        images.stall_timeout,
    )?);
    let mut asking = std::pin::pin!(pull.ask_registry(&remote));
    let resolved = if options.is_for_node {
        asking.await
    } else {
        match images.silence.wait(&remote, &mut asking).await {
            Ok(resolved) => resolved,
            Err(waited) => {
                let silent = ImageError::Unreachable {
                    registry: remote.registry(),
                    why: format!("no answer within {} s", waited.as_secs()),
                };
                match pull.take_from_cluster(silent, &options).await {
                    // The registry is the last hope.
                    Err(error) if error.is_transient() => asking.await,
                    done => return done,
                }
            }
        }
    };
    match resolved {
        Ok(Resolved::Present(pulled)) => {
            pull.send_present(options.resolved, &pulled.image);
            Ok(*pulled)
        }
        Ok(Resolved::Manifest(manifest)) => {
            if let Some(pulled) = pull.take_present(&remote, &manifest).await? {
                pull.send_present(options.resolved, &pulled.image);
                return Ok(pulled);
            }
            let content = pull.read_manifest(&remote, *manifest).await?;
            pull.fetch(content, options.resolved, None).await
        }
        Err(error) => {
            let helper = helper.filter(|_| error.is_refusal());
            pull.take_from_cluster(error, &options)
                .await
                .map_err(|error| helper.unwrap_or(error))
        }
    }
}

pub(super) fn digests(layers: &[String], what: &str) -> Result<Vec<Digest>, ImageError> {
    layers
        .iter()
        .map(|layer| Digest::parse(layer, what))
        .collect()
}

impl Pull<'_> {
    /// Asks the registry what the name means. The documents may come from other nodes, as their digests are known
    /// then: that costs the link less, and does not count as a pull at registries that limit them.
    async fn ask_registry(&self, remote: &Arc<RemoteImage>) -> Result<Resolved, ImageError> {
        let (images, name) = (self.images, self.name);
        let what = name.store_key();
        if images.find(&what)?.is_none() && self.neighbours.is_none() {
            let manifest = remote.fetch_manifest().await?;
            return Ok(Resolved::Manifest(Box::new(manifest)));
        }
        if let Some(top) = remote.resolve().await? {
            if let Some(image) = images.find(&name.with_digest(&top))?
                && let Some(pulled) = self.record_present(image, &self.tags(), None)?
            {
                return Ok(Resolved::Present(Box::new(pulled)));
            }
            if let Some(manifest) = self.find_manifest(&top).await? {
                return Ok(Resolved::Manifest(Box::new(manifest)));
            }
        }
        let manifest = remote.fetch_manifest().await?;
        Ok(Resolved::Manifest(Box::new(manifest)))
    }

    /// The manifest with this digest, from another pull of this node or from other nodes.
    async fn find_manifest(&self, top: &Digest) -> Result<Option<ResolvedManifest>, ImageError> {
        let Some(neighbours) = &self.neighbours else {
            return Ok(None);
        };
        let what = self.name.store_key();
        let name = self.name.with_digest(top);
        let own = self.images.offers.running_documents(&name);
        if let Some(manifest) = Documents::new(own).resolve(top, &what) {
            return Ok(Some(manifest));
        }
        let (found, _) = find_image(neighbours, &Reference::parse(&name)?, &[]).await;
        let mut manifests = found
            .into_iter()
            .filter_map(|holder| Documents::new(holder.offer.documents).resolve(top, &what));
        Ok(manifests.next())
    }

    fn tags(&self) -> Vec<String> {
        self.name.with_tag().into_iter().collect()
    }

    fn names(&self, manifest: &ResolvedManifest) -> Vec<String> {
        let digest = self.name.with_digest(&manifest.top_digest);
        self.tags().into_iter().chain([digest]).collect()
    }

    /// Gives an image further names, if all its layers are here.
    fn record_present(
        &self,
        image: Image,
        names: &[String],
        without_registry: Option<WithoutRegistry>,
    ) -> Result<Option<PulledImage>, ImageError> {
        let diff_ids = digests(&image.layers, &image.id)?;
        let _pin = self.images.pin(&diff_ids);
        let layers = &self.images.layers;
        if !diff_ids.iter().all(|diff_id| layers.is_complete(diff_id)) {
            return Ok(None);
        }
        for digest in image.layers {
            (self.progress)(Progress::Present { digest });
        }
        let id = Digest::parse(&image.id, "image")?;
        self.finish(
            &id,
            &diff_ids,
            image.config,
            names,
            without_registry,
            self.durability,
        )
        .map(Some)
    }

    /// Tells the asking node about an image that was here already.
    fn send_present(&self, resolved: Option<oneshot::Sender<ImageOffer>>, image: &Image) {
        if let Some(resolved) = resolved
            && let Some(offer) = self.images.offers.read(&image.id)
        {
            let present = OfferedImage::new(image, offer);
            let proofs = &present.offer.proofs;
            let _ = resolved.send(present.to_offer(&self.name.repository(), proofs));
        }
    }

    /// The image of this manifest, if this node has it.
    async fn take_present(
        &self,
        remote: &RemoteImage,
        manifest: &ResolvedManifest,
    ) -> Result<Option<PulledImage>, ImageError> {
        let id = Digest::parse(&manifest.config.digest, &self.name.store_key())?;
        let present = self.images.state().records.get(&id.to_string());
        let Some(image) = present else {
            return Ok(None);
        };
        let pulled = self.record_present(image, &self.names(manifest), None)?;
        if pulled.is_some() && self.images.offers.read(&id.to_string()).is_some() {
            let mut offer = self.access(remote, &id).await;
            offer.documents.clone_from(&manifest.documents);
            self.images.offers.store(&id.to_string(), &offer);
        }
        Ok(pulled)
    }

    async fn read_manifest(
        &self,
        remote: &Arc<RemoteImage>,
        manifest: ResolvedManifest,
    ) -> Result<ImageContent, ImageError> {
        let what = self.name.store_key();
        let id = Digest::parse(&manifest.config.digest, &what)?;
        media::check_configuration(&manifest.config.media_type, &what)?;
        for layer in &manifest.layers {
            media::check_layer(&layer.media_type, &what)?;
            // Without a size we could not detect the end of a transfer.
            if layer.size == 0 {
                return Err(ImageError::Malformed {
                    what: format!("manifest of {what}"),
                    why: format!("its layer {} has no size", layer.digest),
                });
            }
        }
        let names = self.names(&manifest);
        let text = match manifest.configuration {
            Some(text) => text,
            None => remote.fetch_configuration(&manifest.config, &id).await?,
        };
        let what_configuration = format!("configuration of {what}");
        let configuration: Configuration = manifest::parse(text.as_bytes(), &what_configuration)?;
        if !manifest.platform_is_stated {
            platform::check(&configuration.platform, &what)?;
        }
        let mut offer = self.access(remote, &id).await;
        offer.documents = manifest.documents;
        offer.documents.push(text);
        Ok(ImageContent {
            id,
            diff_ids: configuration.diff_ids(manifest.layers.len(), &what)?,
            config: configuration.into_image_config(),
            names,
            offer,
            source: Some((Arc::clone(remote), manifest.layers)),
        })
    }

    /// The users who may have the image, by the credentials that the registry accepted.
    async fn access(&self, remote: &RemoteImage, id: &Digest) -> StoredOffer {
        let Some(accepted) = remote.accepted_credentials() else {
            return StoredOffer {
                is_public: true,
                ..StoredOffer::default()
            };
        };
        let stored = self.images.offers.read(&id.to_string());
        let salt = stored.map_or_default(|offer| offer.salt);
        let salt = if salt.is_empty() { new_salt() } else { salt };
        let repository = self.name.repository();
        StoredOffer {
            proofs: prove(salt.clone(), repository, vec![accepted]).await,
            salt,
            ..StoredOffer::default()
        }
    }

    /// Gets the missing layers and records the image.
    async fn fetch(
        &self,
        content: ImageContent,
        resolved: Option<oneshot::Sender<ImageOffer>>,
        without_registry: Option<WithoutRegistry>,
    ) -> Result<PulledImage, ImageError> {
        let images = self.images;
        let _pin = images.pin(&content.diff_ids);
        let running = OfferedImage {
            id: content.id.to_string(),
            names: content.names.clone(),
            offer: content.offer.clone(),
        };
        // For a node whose credentials the registry has accepted.
        let offer = running.to_offer(&self.name.repository(), &running.offer.proofs);
        let _running = images.offers.add_running(running);
        let _plan = content
            .source
            .as_ref()
            .map(|_| images.arriving.plan(&content.diff_ids));
        if let Some(resolved) = resolved {
            let _ = resolved.send(offer);
        }
        self.check_free_space(&content)?;

        // The cluster counts on each copy of an imported image.
        let durability = if content.offer.is_imported {
            Durability::Synced
        } else {
            self.durability
        };
        self.fetch_layers(&content, durability).await?;

        let (offers, id) = (Arc::clone(&images.offers), content.id.to_string());
        let offer = content.offer;
        if durability == Durability::Deferred {
            // Before the record, so that the image's sync finds it.
            offers.store_unsynced(&id, &offer);
        }
        let pulled = self.finish(
            &content.id,
            &content.diff_ids,
            content.config,
            &content.names,
            without_registry,
            durability,
        )?;
        if durability == Durability::Synced {
            let storing = coracle_containment::spawn_blocking(move || {
                offers.store(&id, &offer);
                // A pod's pull may just have written the same offer.
                offers.sync(&id)
            });
            storing
                .await
                .map_err(|error| ImageError::Aborted(error.to_string()))??;
        }
        Ok(pulled)
    }

    async fn fetch_layers(
        &self,
        content: &ImageContent,
        durability: Durability,
    ) -> Result<(), ImageError> {
        let (sender, mut messages) = mpsc::channel(PROGRESS_QUEUE);
        // The futures start when polled, `layers_parallel` at a time.
        let fetches: Vec<_> = content
            .diff_ids
            .iter()
            .enumerate()
            .map(|(at, diff_id)| {
                let source = content
                    .source
                    .as_ref()
                    .and_then(|(remote, layers)| Some((remote, layers.get(at)?)));
                self.fetch_layer(
                    (&content.diff_ids, diff_id),
                    source,
                    durability,
                    sender.clone(),
                )
            })
            .collect();
        drop(sender);
        let fetch = futures::stream::iter(fetches)
            .buffer_unordered(self.images.layers_parallel)
            .try_collect::<Vec<()>>();
        let tell = async {
            while let Some(message) = messages.recv().await {
                (self.progress)(message);
            }
        };
        // `tell` ends when all senders are dropped, which is when `fetch` has ended.
        let (fetched, ()) = futures::join!(fetch, tell);
        fetched.map(drop)
    }

    /// Checks that the missing layers fit on the disk, even compressed, before a slow download starts.
    fn check_free_space(&self, content: &ImageContent) -> Result<(), ImageError> {
        let Some((_, layers)) = &content.source else {
            return Ok(());
        };
        let store = &self.images.layers;
        let missing = content
            .diff_ids
            .iter()
            .zip(layers)
            .filter(|(diff_id, _)| !store.is_complete(diff_id));
        let needed_bytes = missing.fold(0_u64, |sum, (_, layer)| sum.saturating_add(layer.size));
        let path = store.dir();
        let free_bytes = make_room(path, needed_bytes)?;
        if needed_bytes <= free_bytes {
            return Ok(());
        }
        Err(ImageError::InsufficientDisk {
            what: self.name.store_key(),
            needed_bytes,
            free_bytes,
            path: path.to_owned(),
        })
    }

    fn finish(
        &self,
        id: &Digest,
        diff_ids: &[Digest],
        config: ImageConfig,
        names: &[String],
        without_registry: Option<WithoutRegistry>,
        durability: Durability,
    ) -> Result<PulledImage, ImageError> {
        let image = self
            .images
            .record(&id.to_string(), diff_ids, config, names, durability)?;
        (self.progress)(Progress::Done {
            image: Box::new(image.clone()),
        });
        let givers = self.givers.lock();
        Ok(PulledImage {
            image,
            origin: PullOrigin {
                nodes: givers.iter().cloned().collect(),
                without_registry,
            },
        })
    }
}
