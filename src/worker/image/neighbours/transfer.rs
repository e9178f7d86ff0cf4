//! Receives a layer from other nodes. A transfer that breaks off continues with another node at the same byte.

use super::arriving::ArrivingLayer;
use super::base::LayerBase;
use super::choose::{Choice, choose};
use super::messages::{Frame, LayerRequest};
use super::{ByteStream, Neighbours, layer_reports};
use crate::layers::Layers;
use bytes::Bytes;
use coracle_oci::ImageError;
use coracle_oci::digest::Digest;
use futures::Stream;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Delay before asking again, if all nodes that have the layer are giving it to others.
const BUSY_DELAY: Duration = Duration::from_millis(250);

/// Failures in a row without any data before a transfer fails.
const FAILURES_MAX: u32 = 5;

/// Why no node gives the layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoGiver {
    /// Nodes have it, but give it to others at the moment.
    Busy,
    Gone,
}

/// The names of nodes that gave layers during one pull.
pub type Givers = Arc<Mutex<BTreeSet<String>>>;

pub struct LayerTransfer {
    neighbours: Arc<dyn Neighbours>,
    /// This node's announcement of the layer.
    own: Arc<ArrivingLayer>,
    diff_id: Digest,
    givers: Givers,
    layers: Arc<Layers>,
    /// The layers that a giver may send a delta against, and what it has chosen of them.
    bases: Vec<Digest>,
    base: Option<LayerBase>,
    stream: Option<Box<dyn ByteStream>>,
    /// The node that gives the layer now.
    giver: Arc<AtomicU64>,
    done: u64,
    failures: u32,
}

impl LayerTransfer {
    /// Opens the layer's stream from the first of `nodes` that gives it.
    pub async fn open(
        neighbours: Arc<dyn Neighbours>,
        own: Arc<ArrivingLayer>,
        diff_id: &Digest,
        givers: Givers,
        (layers, bases): (Arc<Layers>, Vec<Digest>),
        nodes: &[u64],
    ) -> Result<LayerTransfer, NoGiver> {
        let mut transfer = LayerTransfer {
            neighbours,
            own,
            diff_id: diff_id.clone(),
            givers,
            layers,
            bases,
            base: None,
            stream: None,
            giver: Arc::default(),
            done: 0,
            failures: 0,
        };
        transfer.connect(nodes).await?;
        Ok(transfer)
    }

    async fn connect(&mut self, nodes: &[u64]) -> Result<(), NoGiver> {
        let mut result = NoGiver::Gone;
        for node in nodes {
            match self.request(*node).await {
                Ok(Frame::Coming { hops }) => {
                    self.own.set_hops(hops);
                    self.giver.store(*node, Ordering::Relaxed);
                    return Ok(());
                }
                Ok(Frame::Busy) => result = NoGiver::Busy,
                Ok(_) => {}
                Err(why) => {
                    tracing::debug!(node, why, layer = %self.diff_id, "a node does not give the layer");
                }
            }
        }
        self.stream = None;
        Err(result)
    }

    /// Requests the rest of the layer, and waits until the node has data or refuses.
    async fn request(&mut self, node: u64) -> Result<Frame, String> {
        let mut stream = self.neighbours.open(node).await?;
        let request = LayerRequest {
            diff_id: self.diff_id.to_string(),
            from: self.done,
            bases: self.bases.iter().map(Digest::to_string).collect(),
        };
        request
            .write(&mut stream)
            .await
            .map_err(|error| error.to_string())?;
        loop {
            let frame = Frame::read(&mut stream)
                .await
                .map_err(|error| error.to_string())?;
            if frame != Frame::Waiting {
                self.stream = Some(stream);
                return Ok(frame);
            }
        }
    }

    async fn next(&mut self) -> Result<Option<Bytes>, ImageError> {
        loop {
            let Some(stream) = &mut self.stream else {
                self.reconnect().await?;
                continue;
            };
            let data = match Frame::read(stream).await {
                Ok(Frame::Waiting) => continue,
                Ok(Frame::Data(bytes)) => Ok(bytes),
                Ok(frame @ (Frame::Bases(_) | Frame::Delta(_))) => self.decode(frame).await,
                Ok(Frame::End) => {
                    self.note_giver();
                    return Ok(None);
                }
                Ok(_) => Err(io::Error::other("it sent an unexpected answer")),
                Err(error) => Err(error),
            };
            let why = match data {
                Ok(bytes) if bytes.is_empty() => continue,
                Ok(bytes) => {
                    self.failures = 0;
                    self.done += bytes.len() as u64;
                    return Ok(Some(bytes.into()));
                }
                Err(error) => error.to_string(),
            };
            tracing::info!(layer = %self.diff_id, node = self.giver_name(), done_bytes = self.done, why, "a node stopped giving a layer; looking for another one");
            self.note_giver();
            self.stream = None;
        }
    }

    /// After a failure no more deltas are asked for.
    async fn decode(&mut self, frame: Frame) -> io::Result<Vec<u8>> {
        let (layers, bases, base) = (
            self.layers.clone(),
            std::mem::take(&mut self.bases),
            self.base.take(),
        );
        let decoding = coracle_containment::spawn_blocking(move || match (frame, base) {
            (Frame::Bases(bits), _) if !bases.is_empty() => {
                let chosen = bases
                    .iter()
                    .enumerate()
                    .filter(|(number, _)| bits >> number & 1 == 1);
                let chosen: Vec<Digest> = chosen.map(|(_, base)| base.clone()).collect();
                Ok((Vec::new(), LayerBase::open(&layers, &chosen, true)?, bases))
            }
            (Frame::Delta(delta), Some(mut base)) => {
                Ok((coracle_delta::decode(&mut base, &delta)?, base, bases))
            }
            _ => Err(io::Error::other("it sent a delta without a base")),
        });
        let (bytes, base, bases) = decoding.await??;
        (self.base, self.bases) = (Some(base), bases);
        Ok(bytes)
    }

    /// Continues with a node that has more of the layer. It must be nearer to the origin than this one, so that two
    /// nodes never wait for each other.
    async fn reconnect(&mut self) -> Result<(), ImageError> {
        loop {
            let reports = layer_reports(&*self.neighbours, &self.diff_id, false).await;
            let (diff_id, own) = (self.diff_id.to_string(), self.neighbours.own_id());
            let choice = choose(&diff_id, own, false, self.own.hops(), &reports, &[]);
            let result = match choice {
                Choice::Nodes(nodes) => self.connect(&nodes).await,
                _ => Err(NoGiver::Gone),
            };
            match result {
                Ok(()) => return Ok(()),
                Err(NoGiver::Busy) => {}
                Err(NoGiver::Gone) => self.failures += 1,
            }
            if self.failures >= FAILURES_MAX {
                return Err(ImageError::NoNode {
                    what: format!("the rest of layer {}", self.diff_id),
                });
            }
            tokio::time::sleep(BUSY_DELAY).await;
        }
    }

    fn giver_name(&self) -> String {
        let node = self.giver.load(Ordering::Relaxed);
        let nodes = self.neighbours.nodes().into_iter();
        let mut names = nodes.filter(|peer| peer.id == node).map(|peer| peer.name);
        names.next().unwrap_or_else(|| format!("{node:016x}"))
    }

    /// The ID of the node that gives the layer now.
    pub fn giver(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.giver)
    }

    fn note_giver(&self) {
        let name = self.giver_name();
        let mut givers = self.givers.lock();
        givers.insert(name);
    }

    /// The uncompressed layer. The stream ends after an error, which contains an `ImageError`.
    pub fn into_stream(self) -> impl Stream<Item = io::Result<Bytes>> + Send + use<> {
        futures::stream::unfold(Some(self), |transfer| async move {
            let mut transfer = transfer?;
            match transfer.next().await {
                Ok(Some(bytes)) => Some((Ok(bytes), Some(transfer))),
                Ok(None) => None,
                Err(error) => Some((Err(io::Error::other(error)), None)),
            }
        })
    }
}
