//! Answers other nodes, and gives them layers.

use super::base::{BASES_MAX, LayerBase};
use super::messages::{Answer, FRAME_BYTES_MAX, Frame, LayerRequest, LayerState, Question};
use super::pace::{self, Pace};
use super::{ByteStream, ImageOffer};
use crate::Images;
use crate::layers::Layers;
use crate::pull::PullOptions;
use crate::sources::Keyring;
use crate::tar_record::{OnWait, RecordedLayer};
use coracle_oci::digest::Digest;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

/// Streams of one layer at a time. Further nodes get it from those that receive it, so that no node's link has to carry
/// a layer for the whole cluster.
const STREAMS_PER_LAYER_MAX: usize = 2;

/// Streams of all layers at a time: each needs a thread and some buffers.
const STREAMS_MAX: usize = 6;

/// Those with a delta: each needs up to 14 MiB.
static DELTAS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(2);
/// How often a node that waits for a layer hears that it is still expected.
const WAITING_INTERVAL: Duration = Duration::from_secs(3);

/// Time for the request at the start of a stream.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for a receiver to take a frame. It may wait for a free slot before it reads.
const WRITE_TIMEOUT: Duration = Duration::from_mins(5);

/// Encoded frames between the reading thread and the network.
const FRAMES_QUEUE: usize = 2;

/// Counts the layers that are being given.
#[derive(Debug, Default)]
pub struct GivenLayers(Mutex<BTreeMap<Digest, usize>>);

impl GivenLayers {
    /// Takes a slot, held as long as the result. `None`: too many are in use.
    fn acquire(&self, diff_id: &Digest) -> Option<GivenLayer<'_>> {
        let mut given = self.0.lock();
        if given.values().sum::<usize>() >= STREAMS_MAX {
            return None;
        }
        let streams = given.entry(diff_id.clone()).or_default();
        if *streams >= STREAMS_PER_LAYER_MAX {
            return None;
        }
        *streams += 1;
        Some(GivenLayer {
            all: self,
            diff_id: diff_id.clone(),
        })
    }
}

struct GivenLayer<'a> {
    all: &'a GivenLayers,
    diff_id: Digest,
}

impl Drop for GivenLayer<'_> {
    fn drop(&mut self) {
        let mut given = self.all.0.lock();
        if let Some(streams) = given.get_mut(&self.diff_id) {
            *streams -= 1;
            if *streams == 0 {
                given.remove(&self.diff_id);
            }
        }
    }
}

impl Images {
    /// Answers the question of the node `from`.
    pub async fn answer(self: &Arc<Self>, from: u64, question: Question) -> Answer {
        match question {
            Question::Layer { diff_id, fetches } => {
                let state = Digest::parse(&diff_id, "layer")
                    .map_or(LayerState::Absent, |diff_id| {
                        self.layer_state(from, &diff_id, fetches)
                    });
                Answer::Layer(state)
            }
            Question::Image { name, proofs } => self.offer(&name, &proofs),
            Question::Fetch { name, credentials } => self.fetch_for_node(name, credentials).await,
        }
    }

    fn layer_state(&self, from: u64, diff_id: &Digest, fetches: bool) -> LayerState {
        if self.layers.is_complete(diff_id) && self.layers.has_record(diff_id) {
            return LayerState::Complete;
        }
        match self.arriving.get(diff_id) {
            Some(layer) => layer.state_for(from, fetches),
            None if self.arriving.is_planned(diff_id) => LayerState::Planned,
            None => LayerState::Absent,
        }
    }

    /// Pulls an image for a node that cannot reach the registry, and answers as soon as the image's documents are here.
    /// The layers follow the usual way.
    async fn fetch_for_node(self: &Arc<Self>, name: String, credentials: Vec<String>) -> Answer {
        let failed = |why: String| Answer::Failed { why };
        let mut keyring = Keyring::default();
        for one in credentials {
            if let Err(error) = keyring.add_docker_config(one.as_bytes()) {
                return failed(error.to_string());
            }
        }
        let (resolved, offer) = oneshot::channel::<ImageOffer>();
        let images = Arc::clone(self);
        // The pull continues after the answer.
        let pull = coracle_containment::spawn(async move {
            let options = PullOptions::for_node(resolved);
            let pulled = images.pull_with(&name, &keyring, options, &|_| {}).await;
            pulled.map(drop)
        });
        if let Ok(offer) = offer.await {
            return Answer::Image(offer);
        }
        match pull.await {
            Ok(Err(error)) => failed(error.cause()),
            Ok(Ok(())) => Answer::Absent,
            Err(error) => failed(error.to_string()),
        }
    }

    /// Gives a layer to the node `to`, from the byte that it requests on.
    pub async fn give_layer(&self, to: u64, mut stream: Box<dyn ByteStream>) {
        if let Err(error) = self.give(to, &mut stream).await {
            tracing::debug!(%error, "stopped giving a layer to another node");
        }
    }

    async fn give(&self, to: u64, stream: &mut Box<dyn ByteStream>) -> io::Result<()> {
        let request = timeout(REQUEST_TIMEOUT, LayerRequest::read(stream)).await??;
        let diff_id = Digest::parse(&request.diff_id, "layer").map_err(io::Error::other)?;
        // Garbage collection must not remove it meanwhile.
        let _pin = self.pin(std::slice::from_ref(&diff_id));
        let Some((layer, hops)) = self.wait_for_layer(&diff_id, stream).await? else {
            return refuse(stream, &Frame::Absent).await;
        };
        let Some(_slot) = self.given.acquire(&diff_id) else {
            return refuse(stream, &Frame::Busy).await;
        };
        let offered = request.bases.iter().take(BASES_MAX).enumerate();
        let offered =
            offered.filter_map(|(number, base)| Some((number, Digest::parse(base, "layer").ok()?)));
        let bases: Vec<(usize, Digest)> = offered
            .filter(|(_, base)| LayerBase::is_usable(&self.layers, base))
            .collect();
        let Ok(_delta) = DELTAS.try_acquire_many(u32::from(!bases.is_empty())) else {
            return refuse(stream, &Frame::Busy).await;
        };
        let ((frames, mut queue), layers) = (mpsc::channel(FRAMES_QUEUE), self.layers.clone());
        let reading = coracle_containment::spawn_blocking(move || {
            read_frames(&layer, hops, request.from, (&layers, bases), &frames)
        });
        let (mut pace, mut adjusted) = (Pace::new(self.round_trip(to)), Instant::now());
        let mut next = adjusted;
        while let Some(frame) = queue.recv().await {
            timeout(WRITE_TIMEOUT, stream.write_all(&frame)).await??;
            next = next.max(Instant::now()) + pace.delay_after(frame.len());
            tokio::time::sleep_until(next).await;
            if adjusted.elapsed() >= pace::INTERVAL {
                pace.adjust(self.round_trip(to), adjusted.elapsed());
                adjusted = Instant::now();
            }
        }
        // Without a clean end, the receiver continues with another node.
        reading.await??;
        stream.shutdown().await
    }

    fn round_trip(&self, node: u64) -> Option<Duration> {
        let nodes = self.neighbours.get()?.nodes();
        nodes.into_iter().find(|peer| peer.id == node)?.round_trip
    }

    /// Waits until the first bytes of a layer that this node is getting are here. `None`: it does not get it.
    async fn wait_for_layer(
        &self,
        diff_id: &Digest,
        stream: &mut Box<dyn ByteStream>,
    ) -> io::Result<Option<(RecordedLayer, u8)>> {
        loop {
            if self.layers.is_complete(diff_id)
                && let Some(layer) = self.layers.recorded(diff_id)
            {
                return Ok(Some((layer, 0)));
            }
            let Some(arriving) = self.arriving.get(diff_id) else {
                return Ok(None);
            };
            let mut data = arriving.data();
            if let Some(layer) = data.borrow_and_update().clone() {
                return Ok(Some((layer, arriving.hops().saturating_add(1))));
            }
            if timeout(WAITING_INTERVAL, data.changed()).await.is_err() {
                write_frame(stream, &Frame::Waiting).await?;
            }
        }
    }
}

async fn write_frame(stream: &mut Box<dyn ByteStream>, frame: &Frame) -> io::Result<()> {
    let mut bytes = Vec::new();
    frame.encode(&mut bytes);
    stream.write_all(&bytes).await?;
    stream.flush().await
}

async fn refuse(stream: &mut Box<dyn ByteStream>, frame: &Frame) -> io::Result<()> {
    write_frame(stream, frame).await?;
    stream.shutdown().await
}

/// Reads the layer's tar stream into frames. Blocks until the receiver has taken them.
fn read_frames(
    layer: &RecordedLayer,
    hops: u8,
    from: u64,
    (layers, bases): (&Layers, Vec<(usize, Digest)>),
    frames: &mpsc::Sender<Vec<u8>>,
) -> io::Result<()> {
    let gone = || io::Error::from(io::ErrorKind::BrokenPipe);
    let send = |frame: &Frame| {
        let mut bytes = Vec::new();
        frame.encode(&mut bytes);
        frames.blocking_send(bytes).map_err(|_| gone())
    };
    send(&Frame::Coming { hops })?;
    let mut encoder = None;
    if !bases.is_empty() {
        let (bits, diff_ids): (Vec<u16>, Vec<Digest>) = bases
            .into_iter()
            .map(|(number, base)| (1 << number, base))
            .unzip();
        let mut said = std::time::Instant::now();
        let mut tick = || {
            if said.elapsed() < WAITING_INTERVAL {
                return Ok(());
            }
            said = std::time::Instant::now();
            send(&Frame::Waiting)
        };
        match LayerBase::open(layers, &diff_ids, false)
            .and_then(|base| coracle_delta::Encoder::new(base, &mut tick))
        {
            Ok(ready) => {
                send(&Frame::Bases(bits.into_iter().sum()))?;
                encoder = Some(ready);
            }
            Err(error) => tracing::debug!(%error, "cannot read the base of a delta"),
        }
    }
    let waiting = frames.clone();
    let on_wait: OnWait = Box::new(move || {
        let mut bytes = Vec::new();
        Frame::Waiting.encode(&mut bytes);
        waiting.blocking_send(bytes).map_err(|_| gone())
    });
    let mut layer = layer.read_from(from, on_wait)?;
    loop {
        let mut bytes = vec![
            0;
            if encoder.is_some() {
                coracle_delta::CHUNK_BYTES
            } else {
                FRAME_BYTES_MAX
            }
        ];
        let filled = coracle_oci::buffers::fill(&mut layer, &mut bytes)?;
        bytes.truncate(filled);
        if filled == 0 {
            return send(&Frame::End);
        }
        send(&match &mut encoder {
            Some(encoder) => Frame::Delta(encoder.encode(&bytes)?),
            None => Frame::Data(bytes),
        })?;
    }
}
