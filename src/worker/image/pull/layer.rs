//! Gets one layer, from other nodes or from the registry.

use super::Pull;
use super::unpacking::unpack;
use crate::durable::Durability;
use crate::layers::ExpectedLayer;
use crate::neighbours::{
    BASES_MAX, Choice, Claim, HOPS_MAX, LayerBase, LayerTransfer, Neighbours, NoGiver, choose,
    layer_reports,
};
use crate::registry::{RemoteImage, blob};
use coracle_host::back_off;
use coracle_oci::digest::Digest;
use coracle_oci::manifest::Descriptor;
use coracle_oci::{ImageError, Progress};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::mpsc;

/// Delays before the other nodes are asked again for a layer that none gives now. They double.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);

/// Attempts with nodes that say that they have a layer, but do not give it.
const FAILED_NODES_MAX: u32 = 6;

/// One lock per layer being fetched.
#[derive(Debug, Default)]
pub struct LayerLocks {
    layers: Mutex<BTreeMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
}

impl LayerLocks {
    fn lock_for(&self, diff_id: &Digest) -> Arc<tokio::sync::Mutex<()>> {
        let mut layers = self.layers.lock();
        layers.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = layers.get(diff_id).and_then(Weak::upgrade) {
            return lock;
        }
        let lock = Arc::default();
        layers.insert(diff_id.clone(), Arc::downgrade(&lock));
        lock
    }
}

/// The attempts made for a layer.
struct Attempts {
    /// The registry may still have it.
    has_registry: bool,
    /// Other nodes may still have it.
    has_nodes: bool,
    /// Nodes that sent a damaged layer.
    excluded: Vec<u64>,
    /// Layers that a delta may be made against.
    bases: Vec<Digest>,
    failures: u32,
    delay: Duration,
    last_error: Option<ImageError>,
}

impl Attempts {
    /// Waits before the other nodes are asked again.
    async fn pause(&mut self) {
        // Nodes that start together should not ask together for ever.
        let delay = self.delay.mul_f64(0.5 + rand::random::<f64>() / 2.0);
        tokio::time::sleep(delay).await;
        self.delay = back_off::doubled(self.delay, RETRY_DELAY_MAX);
    }

    /// Counts a failure of other nodes. After several, or after a damaged layer, only the registry is left.
    fn record_failure(&mut self, is_damaged: bool) {
        self.failures += 1;
        if self.failures >= FAILED_NODES_MAX || is_damaged && self.has_registry {
            self.has_nodes = false;
        }
    }
}

impl Pull<'_> {
    /// Gets the layer if it is missing. `source`: the registry and the layer's blob there.
    pub(super) async fn fetch_layer(
        &self,
        (diff_ids, diff_id): (&[Digest], &Digest),
        source: Option<(&Arc<RemoteImage>, &Descriptor)>,
        mut durability: Durability,
        sender: mpsc::Sender<Progress>,
    ) -> Result<(), ImageError> {
        let images = self.images;
        let lock = images.layer_locks.lock_for(diff_id);
        let _only_one = lock.lock().await;
        if images.layers.is_complete(diff_id) {
            let digest = diff_id.to_string();
            let _ = sender.send(Progress::Present { digest }).await;
            return Ok(());
        }
        // It replaces a damaged layer of an image that counts as durable.
        if images.state().records.relies_on(diff_id) {
            durability = Durability::Synced;
        }

        let mut attempts = Attempts {
            has_registry: source.is_some(),
            has_nodes: self.neighbours.is_some(),
            excluded: Vec::new(),
            bases: self.bases(diff_ids, diff_id),
            failures: 0,
            delay: RETRY_DELAY,
            last_error: None,
        };
        loop {
            let claim = images.arriving.claim(diff_id, attempts.has_registry);
            let (choice, neighbours) = match &self.neighbours {
                Some(neighbours) if attempts.has_nodes => (
                    choose_source(&**neighbours, diff_id, &claim, &attempts).await,
                    Some(neighbours),
                ),
                _ if attempts.has_registry => (Choice::Registry, None),
                _ => (Choice::Nowhere, None),
            };
            match (choice, neighbours, source) {
                (Choice::Nodes(nodes), Some(neighbours), _) => {
                    let transfer = LayerTransfer::open(
                        Arc::clone(neighbours),
                        Arc::clone(&claim.layer),
                        diff_id,
                        Arc::clone(&self.givers),
                        (Arc::clone(&images.layers), attempts.bases.clone()),
                        &nodes,
                    );
                    match transfer.await {
                        Ok(transfer) => {
                            match self
                                .take(
                                    transfer,
                                    diff_id,
                                    durability,
                                    &claim,
                                    &sender,
                                    &mut attempts,
                                )
                                .await
                            {
                                Some(result) => return result,
                                None => continue,
                            }
                        }
                        Err(NoGiver::Gone) => attempts.record_failure(false),
                        Err(NoGiver::Busy) => {}
                    }
                }
                (Choice::Registry, _, Some((remote, blob))) => {
                    let result = self
                        .download(remote, blob, diff_id, durability, &claim, &sender)
                        .await;
                    match result {
                        Err(error) if error.is_transient() && attempts.has_nodes => {
                            attempts.has_registry = false;
                            attempts.last_error = Some(error);
                        }
                        done => return done,
                    }
                }
                (Choice::Later, ..) => {}
                // A node may just be between two attempts.
                _ if attempts.has_nodes && attempts.last_error.is_none() => {
                    attempts.record_failure(false);
                }
                _ => {
                    return Err(attempts.last_error.unwrap_or_else(|| ImageError::NoNode {
                        what: format!("layer {diff_id}"),
                    }));
                }
            }
            // Others must not wait for this node meanwhile.
            drop(claim);
            attempts.pause().await;
        }
    }

    /// The layers that other versions of the image have in place of those in `diff_ids`, the nearest to this one first.
    fn bases(&self, diff_ids: &[Digest], diff_id: &Digest) -> Vec<Digest> {
        let (repository, place) = (
            self.name.repository(),
            diff_ids.iter().position(|one| one == diff_id).unwrap_or(0),
        );
        // An upgrade brings the successor of the built-in image's program.
        let is_related = |name: &String| {
            name.strip_prefix(&repository)
                .is_some_and(|rest| rest.starts_with([':', '@']))
                || [name, &repository]
                    .iter()
                    .all(|name| name.starts_with("coracle.local/"))
        };
        let images = self
            .images
            .list()
            .into_iter()
            .filter(|image| image.tags.iter().chain(&image.digests).any(is_related));
        let mut layers: Vec<(usize, String)> = images
            .flat_map(|image| image.layers.into_iter().enumerate())
            .collect();
        layers.sort_by_key(|(at, _)| at.abs_diff(place));
        let mut bases = Vec::new();
        for base in layers
            .iter()
            .filter_map(|(_, layer)| Digest::parse(layer, "layer").ok())
        {
            if bases.len() < BASES_MAX
                && !diff_ids.contains(&base)
                && !bases.contains(&base)
                && LayerBase::is_usable(&self.images.layers, &base)
            {
                bases.push(base);
            }
        }
        bases
    }

    /// Unpacks the layer while it arrives from another node. `None`: another source may be better.
    async fn take(
        &self,
        transfer: LayerTransfer,
        diff_id: &Digest,
        durability: Durability,
        claim: &Claim,
        sender: &mpsc::Sender<Progress>,
        attempts: &mut Attempts,
    ) -> Option<Result<(), ImageError>> {
        let _slot = self.images.layer_slots.acquire(&self.application).await;
        let giver = transfer.giver();
        let expected = ExpectedLayer {
            diff_id: diff_id.clone(),
            transferred: None,
            transferred_bytes: 0,
        };
        let stream = transfer.into_stream();
        let error = match unpack(self.images, expected, durability, stream, claim, sender).await {
            Err(error) if !error.is_of_this_node() => error,
            done => return Some(done),
        };
        let node = giver.load(Ordering::Relaxed);
        let is_damaged = !matches!(error, ImageError::NoNode { .. });
        if is_damaged && !std::mem::take(&mut attempts.bases).is_empty() {
            tracing::warn!(layer = %diff_id, %error, "a layer from another node was damaged, or the older version that it was made from; getting it whole");
            return None;
        }
        if is_damaged {
            tracing::warn!(node = self.node_name(node), layer = %diff_id, %error, "a layer from another node was damaged and discarded; check the disk of that node, and of those that it got the layer from");
            attempts.excluded.push(node);
        }
        attempts.record_failure(is_damaged);
        attempts.last_error = Some(error);
        None
    }

    fn node_name(&self, id: u64) -> String {
        let nodes = self.neighbours.iter().flat_map(|all| all.nodes());
        let mut named = nodes.filter(|node| node.id == id).map(|node| node.name);
        named.next().unwrap_or_else(|| format!("{id:016x}"))
    }

    async fn download(
        &self,
        remote: &Arc<RemoteImage>,
        layer: &Descriptor,
        diff_id: &Digest,
        durability: Durability,
        claim: &Claim,
        sender: &mpsc::Sender<Progress>,
    ) -> Result<(), ImageError> {
        let slot = self.images.layer_slots.acquire(&self.application).await;
        let blob = Digest::parse(&layer.digest, "layer in the manifest")?;
        let expected = ExpectedLayer {
            diff_id: diff_id.clone(),
            transferred: Some(blob.clone()),
            transferred_bytes: layer.size,
        };
        let stream = blob::stream(Arc::clone(remote), &blob, 0..layer.size, Some(slot));
        unpack(self.images, expected, durability, stream, claim, sender).await
    }
}

/// Asks the other nodes for the layer, and decides from where it comes.
async fn choose_source(
    neighbours: &dyn Neighbours,
    diff_id: &Digest,
    claim: &Claim,
    attempts: &Attempts,
) -> Choice {
    let mut reports = layer_reports(neighbours, diff_id, attempts.has_registry).await;
    reports.retain(|report| !attempts.excluded.contains(&report.node));
    let (id, own) = (diff_id.to_string(), neighbours.own_id());
    claim
        .layer
        .decide(|rivals| choose(&id, own, attempts.has_registry, HOPS_MAX, &reports, rivals))
}
