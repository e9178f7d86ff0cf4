//! Receives datagrams from peers, checks and merges them, and writes the packets to the device.

use super::Inner;
use super::coalesce::{
    ReceivedPacket, SEGMENTS_MAX, mergeable_count, merged_headers, unmerged_header,
};
use super::counters::DropReason;
use super::device::Device;
use super::forwarding::ForwardingState;
use super::vxlan::{HEADER_BYTES, Header};
use bytes::{Buf, Bytes};
use coracle_mesh::DatagramConnection;
use std::io::IoSlice;
use std::sync::Arc;

/// Most datagrams that are processed at once.
const BATCH: usize = 2 * SEGMENTS_MAX;

/// Reads a datagram connection until it ends.
pub async fn read(inner: Arc<Inner>, device: Arc<Device>, connection: DatagramConnection) {
    let mut maps = inner.forwarding.subscribe();
    let mut map = maps.borrow_and_update().clone();
    use_for_sending(&inner, &map, &connection);
    let mut datagrams = Vec::with_capacity(BATCH);
    let mut arrived = Vec::with_capacity(BATCH);
    while connection.receive(&mut datagrams, BATCH).await {
        if maps.has_changed().unwrap_or(false) {
            map = maps.borrow_and_update().clone();
            // The connection may be older than the node's entry in the table.
            if map
                .tunnel_to(connection.peer.id)
                .is_some_and(|tunnel| tunnel.connection().is_none())
            {
                use_for_sending(&inner, &map, &connection);
            }
        }
        let mut bytes = 0;
        for datagram in datagrams.drain(..) {
            match check(&map, &connection, datagram) {
                Ok(one) => {
                    bytes += one.packet.len();
                    arrived.push(one);
                }
                Err(why) => inner.drops.count(why, 1),
            }
        }
        if let Some(way) = map.tunnel_to(connection.peer.id) {
            way.received.count(arrived.len(), bytes);
        }
        write(&inner, &device, &arrived);
        arrived.clear();
    }
}

/// Uses the peer's connection to send to that peer, too.
fn use_for_sending(inner: &Inner, map: &ForwardingState, connection: &DatagramConnection) {
    if let Some(tunnel) = map.tunnel_to(connection.peer.id) {
        tunnel.set_connection(connection);
        inner.opened.notify_one();
    }
}

fn check(
    map: &ForwardingState,
    connection: &DatagramConnection,
    mut datagram: Bytes,
) -> Result<ReceivedPacket, DropReason> {
    let (header, packet) = Header::read(&datagram).map_err(|_| DropReason::Malformed)?;
    map.check_incoming(connection.peer.id, header.vni, packet)?;
    datagram.advance(HEADER_BYTES);
    Ok(ReceivedPacket {
        packet: datagram,
        unsummed: header.unsummed,
    })
}

fn write(inner: &Inner, device: &Device, mut arrived: &[ReceivedPacket]) {
    while !arrived.is_empty() {
        let (together, rest) = arrived.split_at(mergeable_count(arrived, device.udp).max(1));
        arrived = rest;
        let written = match together {
            [one] => {
                let Some(header) = unmerged_header(one) else {
                    inner.drops.count(DropReason::Malformed, 1);
                    continue;
                };
                device.write(&[IoSlice::new(&header), IoSlice::new(&one.packet)])
            }
            all => {
                let Some(headers) = merged_headers(all) else {
                    continue;
                };
                let payloads = all
                    .iter()
                    .filter_map(|segment| segment.packet.get(headers.headers..));
                let contents = std::iter::once(headers.bytes()).chain(payloads);
                let mut parts = [IoSlice::new(&[]); SEGMENTS_MAX + 1];
                let mut count = 0;
                for (part, content) in parts.iter_mut().zip(contents) {
                    *part = IoSlice::new(content);
                    count += 1;
                }
                let Some(parts) = parts.get(..=all.len()).filter(|all| all.len() == count) else {
                    inner.drops.count(DropReason::Malformed, all.len() as u64);
                    continue;
                };
                device.write(parts)
            }
        };
        if written.is_err() {
            let lost = together.len() as u64;
            inner.drops.count(DropReason::Refused, lost);
        }
    }
}
