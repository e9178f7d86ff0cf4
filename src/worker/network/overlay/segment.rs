//! Splits a packet from the kernel into its segments, each in a datagram with the overlay's headers.

use super::offload::{OffloadHeader, PartialChecksum, Segments};
use super::packet::{self, IPV4_BYTES, TCP, UDP};
use super::vxlan::{HEADER_BYTES, Header, MissingChecksum};
use crate::fields::{overwrite, read};
use bytes::{Bytes, BytesMut};

const TCP_BYTES: usize = 20;
const UDP_BYTES: usize = 8;
/// TCP flags for the last segment only, and the one for the first only: RFC 9293, section 3.1; RFC 3168, section 6.1.2.
const TCP_FIN_PSH: u8 = 0x01 | 0x08;
const TCP_CWR: u8 = 0x80;
const TCP_FLAGS_AT: usize = 13;
const TCP_CHECK_AT: usize = 16;
const UDP_CHECK_AT: usize = 6;

/// Splits a packet and passes its datagrams to `each` in order. They are written to `room`, which reuses the memory of
/// earlier datagrams once they are dropped. Returns `false` without sending anything if the packet does not match its
/// offload header.
pub fn split(
    offload: OffloadHeader,
    packet: &[u8],
    header: Header,
    buffer: &mut BytesMut,
    mut each: impl FnMut(Bytes),
) -> bool {
    let (size, protocol) = match offload.segments {
        Segments::One => return send_unsplit(offload.sum, packet, header, buffer, each),
        Segments::Tcp(size) => (usize::from(size), TCP),
        Segments::Udp(size) => (usize::from(size), UDP),
    };
    let start = offload.sum.map_or(0, |sum| usize::from(sum.start));
    let parts = headers(packet, start, protocol).and_then(|length| packet.split_at_checked(length));
    let Some((headers, payload)) = parts else {
        return false;
    };
    if size == 0 || payload.is_empty() {
        return false;
    }
    let count = payload.len().div_ceil(size);
    buffer.reserve(count * (HEADER_BYTES + headers.len()) + payload.len());
    let unsummed = MissingChecksum {
        start: start as u16,
        udp: protocol == UDP,
    };
    let frame = Header {
        unsummed: Some(unsummed),
        ..header
    }
    .write();
    for (index, part) in payload.chunks(size).enumerate() {
        buffer.extend_from_slice(&frame);
        buffer.extend_from_slice(headers);
        buffer.extend_from_slice(part);
        let segment = Segment {
            index,
            offset: index * size,
            bytes: part.len(),
            is_last: index + 1 == count,
        };
        let own = buffer.get_mut(HEADER_BYTES..HEADER_BYTES + headers.len());
        // All segments have the same headers, so only the first one can fail.
        if own
            .and_then(|own| segment.adapt(own, start, protocol))
            .is_none()
        {
            buffer.clear();
            return false;
        }
        each(buffer.split().freeze());
    }
    true
}

/// One part of a packet's payload.
struct Segment {
    index: usize,
    offset: usize,
    bytes: usize,
    is_last: bool,
}

impl Segment {
    /// Turns a copy of the packet's headers into this segment's. `start`: the offset of the transport header.
    fn adapt(&self, headers: &mut [u8], start: usize, protocol: u8) -> Option<()> {
        if headers.first()? >> 4 == 4 {
            let number = u16::from_be_bytes(read(headers, 4)?).wrapping_add(self.index as u16);
            overwrite(headers, 4, number.to_be_bytes())?;
        }
        packet::set_length(headers, headers.len() + self.bytes)?;
        let (ip, transport) = headers.split_at_mut_checked(start)?;
        let behind = transport.len() + self.bytes;
        let check = packet::pseudo_sum(ip, protocol, behind).to_be_bytes();
        if protocol == UDP {
            overwrite(transport, 4, (behind as u16).to_be_bytes())?;
            return overwrite(transport, UDP_CHECK_AT, check);
        }
        let sequence = u32::from_be_bytes(read(transport, 4)?).wrapping_add(self.offset as u32);
        overwrite(transport, 4, sequence.to_be_bytes())?;
        let flags = transport.get_mut(TCP_FLAGS_AT)?;
        if !self.is_last {
            *flags &= !TCP_FIN_PSH;
        }
        if self.index > 0 {
            *flags &= !TCP_CWR;
        }
        overwrite(transport, TCP_CHECK_AT, check)
    }
}

/// Length of all headers; `None`: they do not fit into the packet.
fn headers(packet: &[u8], start: usize, protocol: u8) -> Option<usize> {
    let transport = packet.get(start..)?;
    let own = match protocol {
        TCP => usize::from(transport.get(12)? >> 4) * 4,
        _ => UDP_BYTES,
    };
    let least = if protocol == TCP {
        TCP_BYTES
    } else {
        UDP_BYTES
    };
    let is_valid = start >= IPV4_BYTES && nameable(start as u16);
    (is_valid && own >= least && own <= transport.len()).then_some(start + own)
}

/// Sends a packet that has one segment. Leaves the checksum to the receiver if possible.
fn send_unsplit(
    sum: Option<PartialChecksum>,
    packet: &[u8],
    header: Header,
    buffer: &mut BytesMut,
    mut each: impl FnMut(Bytes),
) -> bool {
    let unsummed = sum.and_then(missing_checksum);
    buffer.reserve(HEADER_BYTES + packet.len());
    buffer.extend_from_slice(&Header { unsummed, ..header }.write());
    buffer.extend_from_slice(packet);
    if let (Some(sum), None) = (sum, unsummed) {
        let (start, field) = (usize::from(sum.start), usize::from(sum.field));
        let Some(covered) = buffer.get_mut(HEADER_BYTES + start..) else {
            buffer.clear();
            return false;
        };
        let check = !packet::sum(covered, 0);
        let Some(checksum) = covered.get_mut(field..field + 2) else {
            buffer.clear();
            return false;
        };
        checksum.copy_from_slice(&check.to_be_bytes());
    }
    each(buffer.split().freeze());
    true
}

/// Describes a missing checksum in the VXLAN header, if it can be described there.
fn missing_checksum(sum: PartialChecksum) -> Option<MissingChecksum> {
    let udp = match usize::from(sum.field) {
        TCP_CHECK_AT => false,
        UDP_CHECK_AT => true,
        _ => return None,
    };
    nameable(sum.start).then_some(MissingChecksum {
        start: sum.start,
        udp,
    })
}

fn nameable(start: u16) -> bool {
    start.is_multiple_of(2) && start <= MissingChecksum::START_MAX
}
