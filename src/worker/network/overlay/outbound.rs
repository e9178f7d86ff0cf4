//! Reads packets from the device, checks and segments them, and sends them to peers.

use super::Inner;
use super::counters::DropReason;
use super::device::Device;
use super::forwarding::ForwardingState;
use super::offload::{OFFLOAD_BYTES, OffloadHeader};
use super::segment::split;
use bytes::{Bytes, BytesMut};
use coracle_mesh::{DatagramConnection, SendError};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The longest packet with its offload header.
const READ_BYTES: usize = OFFLOAD_BYTES + 65_535;
/// Size of the buffers for datagrams. A buffer is reused when all its datagrams were sent.
const BUFFER_BYTES: usize = 256 * 1024;
/// Bytes to read before yielding to the connections' tasks, so that they encrypt data that is still in the processor's
/// cache, and its buffer can be reused.
const YIELD_AFTER_BYTES: usize = 64 * 1024;
/// Datagrams that are queued while a connection is opened: one packet of the largest size.
const QUEUED_MAX: usize = 64;
/// How long a connection with a full queue may delay the others.
const FULL_QUEUE_TIMEOUT: Duration = Duration::from_millis(5);

/// Sending state of a tunnel.
#[derive(Default)]
struct SendState {
    connection: Option<DatagramConnection>,
    queued: VecDeque<Bytes>,
    /// The queue stayed full for the whole timeout. Do not wait for it again until it accepts a datagram.
    stalled: bool,
}

pub struct Outbound {
    inner: Arc<Inner>,
    maps: watch::Receiver<Arc<ForwardingState>>,
    map: Arc<ForwardingState>,
    /// In the order of the tunnels.
    states: Vec<SendState>,
    buffer: BytesMut,
    datagrams: Vec<Bytes>,
}

/// Reads the device until the future is dropped.
pub async fn run(inner: Arc<Inner>, device: Arc<Device>) {
    let maps = inner.forwarding.subscribe();
    let map = maps.borrow().clone();
    let mut outbound = Outbound {
        states: map.tunnels.iter().map(|_| SendState::default()).collect(),
        inner,
        maps,
        map,
        buffer: BytesMut::new(),
        datagrams: Vec::new(),
    };
    let mut buffer = vec![0; READ_BYTES].into_boxed_slice();
    let inner = outbound.inner.clone();
    let mut sent = 0;
    loop {
        tokio::select! {
            read = device.read(&mut buffer) => match read {
                Ok(bytes) => {
                    if let Some(packet) = buffer.get(..bytes) {
                        outbound.send_packet(packet).await;
                    }
                    sent += bytes;
                    if sent >= YIELD_AFTER_BYTES {
                        sent = 0;
                        tokio::task::yield_now().await;
                    }
                }
                Err(error) => {
                    // Probably the device is down because another program changed it.
                    tracing::debug!("cannot read the overlay device: {error}");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            },
            () = inner.opened.notified() => outbound.flush_queued(),
        }
    }
}

impl Outbound {
    fn refresh(&mut self) {
        if !self.maps.has_changed().unwrap_or(false) {
            return;
        }
        let map = self.maps.borrow_and_update().clone();
        let mut slots: Vec<SendState> = map.tunnels.iter().map(|_| SendState::default()).collect();
        for (tunnel, slot) in self.map.tunnels.iter().zip(self.states.drain(..)) {
            let mut new = map.tunnels.iter().zip(&mut slots);
            if let Some((_, kept)) = new.find(|(one, _)| Arc::ptr_eq(one, tunnel)) {
                *kept = slot;
            }
        }
        (self.map, self.states) = (map, slots);
    }

    async fn send_packet(&mut self, read: &[u8]) {
        self.refresh();
        let drops = &self.inner.drops;
        let Some((prefix, packet)) = read.split_first_chunk::<OFFLOAD_BYTES>() else {
            return drops.count(DropReason::Malformed, 1);
        };
        let Some(offload) = OffloadHeader::read(prefix) else {
            return drops.count(DropReason::Malformed, 1);
        };
        let (index, header) = match self.map.route_outgoing(packet) {
            Ok(found) => found,
            Err(why) => return drops.count(why, 1),
        };
        // Reusing memory is cheaper than touching new pages.
        if !self.buffer.try_reclaim(BUFFER_BYTES) && self.buffer.capacity() < BUFFER_BYTES / 2 {
            self.buffer.reserve(BUFFER_BYTES);
        }
        let datagrams = &mut self.datagrams;
        if !split(offload, packet, header, &mut self.buffer, |datagram| {
            datagrams.push(datagram);
        }) {
            return drops.count(DropReason::Malformed, 1);
        }
        if let Some(tunnel) = self.map.tunnels.get(index) {
            tunnel.sent.count(self.datagrams.len(), packet.len());
        }
        self.send_datagrams(index).await;
        self.datagrams.clear();
    }

    /// Sends the datagrams of the current packet.
    async fn send_datagrams(&mut self, index: usize) {
        let (Some(slot), Some(tunnel)) = (self.states.get_mut(index), self.map.tunnels.get(index))
        else {
            return self.inner.drops.count(DropReason::NoNode, 1);
        };
        if slot.connection.is_none() {
            slot.connection = tunnel.connection();
        }
        let Some(connection) = &slot.connection else {
            self.inner.open_connection(tunnel);
            let free = if tunnel.is_opening.load(Ordering::Acquire) {
                QUEUED_MAX.saturating_sub(slot.queued.len())
            } else {
                0
            };
            let lost = self.datagrams.len().saturating_sub(free);
            slot.queued.extend(self.datagrams.drain(..).take(free));
            return self.inner.drops.count(DropReason::Unreachable, lost as u64);
        };
        let mut room = connection.send_buffer_space();
        for datagram in self.datagrams.drain(..) {
            // The mesh's queue also counts its entry for each datagram.
            let bytes = datagram.len() + size_of::<Bytes>();
            let sent = if bytes <= room {
                room -= bytes;
                slot.stalled = false;
                connection.send(datagram)
            } else if slot.stalled {
                Err(SendError::BufferFull)
            } else {
                let waited = timeout(FULL_QUEUE_TIMEOUT, connection.send_wait(datagram)).await;
                room = connection.send_buffer_space();
                slot.stalled = waited.is_err();
                waited.unwrap_or(Err(SendError::BufferFull))
            };
            match sent {
                Ok(()) => {}
                Err(SendError::TooLarge) => self.inner.drops.count(DropReason::TooLarge, 1),
                Err(SendError::BufferFull) => self.inner.drops.count(DropReason::Full, 1),
                Err(SendError::Ended) => {
                    // Drop the rest of the packet too; the pods' protocols retransmit it.
                    self.inner.drops.count(DropReason::Unreachable, 1);
                    slot.connection = None;
                    return;
                }
            }
        }
    }

    /// After a connection was opened or failed to open: uses the newest connections and sends or drops the queued
    /// datagrams.
    fn flush_queued(&mut self) {
        self.refresh();
        for (slot, tunnel) in self.states.iter_mut().zip(&self.map.tunnels) {
            slot.connection = tunnel.connection();
            if slot.connection.is_none() && tunnel.is_opening.load(Ordering::Acquire) {
                continue;
            }
            for datagram in slot.queued.drain(..) {
                let sent = slot
                    .connection
                    .as_ref()
                    .map(|connection| connection.send(datagram));
                match sent {
                    Some(Ok(())) => {}
                    Some(Err(SendError::TooLarge)) => {
                        self.inner.drops.count(DropReason::TooLarge, 1);
                    }
                    _ => self.inner.drops.count(DropReason::Unreachable, 1),
                }
            }
        }
    }
}
