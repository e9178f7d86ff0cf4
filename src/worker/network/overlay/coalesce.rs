//! Merges consecutive datagrams of one flow into one packet for the kernel (generic receive offload).
//!
//! Bulk senders send a flow's segments in a row, so only neighbours are compared.

use super::offload::{OFFLOAD_BYTES, OffloadHeader, PartialChecksum, Segments};
use super::packet::{self, IPV4_BYTES, IPV6_BYTES, TCP, UDP};
use super::vxlan::MissingChecksum;
use crate::fields::{overwrite, read};
use bytes::Bytes;

/// Most segments in a packet: 64 KiB in Ethernet-sized segments, and Linux' limit for UDP.
pub const SEGMENTS_MAX: usize = 64;
/// The length field has 16 bits.
const PACKET_BYTES_MAX: usize = 65_535;
/// An IPv6 header and the longest TCP header.
const HEADERS_BYTES_MAX: usize = IPV6_BYTES + 60;

const TCP_FLAGS_AT: usize = 13;
const TCP_FIN: u8 = 0x01;
const TCP_PSH: u8 = 0x08;
/// Segments with flags other than these three are not merged.
const TCP_ACK: u8 = 0x10;
/// Mask of IPv4's fragmentation field, without "do not fragment".
const FRAGMENT: u16 = 0xbfff;

/// A pod's packet from a peer.
#[derive(Debug, Clone)]
pub struct ReceivedPacket {
    pub packet: Bytes,
    pub unsummed: Option<MissingChecksum>,
}

/// Offload header and packet headers that precede the payloads of a merged packet.
#[derive(Debug)]
pub struct MergedHeaders {
    bytes: [u8; OFFLOAD_BYTES + HEADERS_BYTES_MAX],
    length: usize,
    /// Length of the headers, to be skipped in each merged packet.
    pub headers: usize,
}

impl MergedHeaders {
    #[expect(
        clippy::indexing_slicing,
        reason = "`merged_headers` has filled that many bytes"
    )]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// A parsed segment.
struct Segment<'a> {
    ip: &'a [u8],
    transport: &'a [u8],
    payload: usize,
    udp: bool,
}

fn parse(arrived: &ReceivedPacket) -> Option<Segment<'_>> {
    let unsummed = arrived.unsummed?;
    let start = usize::from(unsummed.start);
    let packet = &arrived.packet[..];
    let protocol = match (packet.first_chunk::<IPV4_BYTES>()?, start) {
        // IPv4 options and fragments are rare, so they are not merged.
        (ip, IPV4_BYTES) if ip[0] == 0x45 && u16::from_be_bytes([ip[6], ip[7]]) & FRAGMENT == 0 => {
            ip[9]
        }
        (ip, IPV6_BYTES) if ip[0] >> 4 == 6 => ip[6],
        _ => return None,
    };
    let own = if unsummed.udp {
        8
    } else {
        usize::from(packet.get(start + 12)? >> 4) * 4
    };
    let least = if unsummed.udp { 8 } else { 20 };
    let right = protocol == if unsummed.udp { UDP } else { TCP };
    let headers = start + own;
    if !right || own < least || headers >= packet.len() {
        return None;
    }
    Some(Segment {
        ip: packet.get(..start)?,
        transport: packet.get(start..headers)?,
        payload: packet.len() - headers,
        udp: unsummed.udp,
    })
}

fn sequence(transport: &[u8]) -> Option<u32> {
    read(transport, 4).map(u32::from_be_bytes)
}

impl Segment<'_> {
    /// Whether `next` continues the flow; `sent` is the payload length from the first segment on.
    fn is_continued_by(&self, next: &Segment<'_>, sent: usize) -> bool {
        // Ignores lengths, IDs and checksums, which differ in each segment.
        let same_ip = match self.ip.len() {
            IPV4_BYTES => {
                self.ip.len() == next.ip.len()
                    && self.ip.get(..2) == next.ip.get(..2)
                    && self.ip.get(6..10) == next.ip.get(6..10)
                    && self.ip.get(12..) == next.ip.get(12..)
            }
            _ => {
                self.ip.len() == next.ip.len()
                    && self.ip.get(..4) == next.ip.get(..4)
                    && self.ip.get(6..) == next.ip.get(6..)
            }
        };
        let (one, other) = (self.transport, next.transport);
        if !same_ip || self.udp != next.udp || one.get(..4) != other.get(..4) {
            return false;
        }
        // Ports are equal. TCP also needs the same acknowledgement, header length, window, urgent pointer and options.
        self.udp
            || (one.len() == other.len()
                && sequence(one).map(|first| first.wrapping_add(sent as u32)) == sequence(other)
                && one.get(8..TCP_FLAGS_AT) == other.get(8..TCP_FLAGS_AT)
                && one.get(14..16) == other.get(14..16)
                && one.get(18..) == other.get(18..)
                && next.can_merge())
    }

    /// The flags of TCP.
    fn flags(&self) -> Option<u8> {
        self.transport.get(TCP_FLAGS_AT).copied()
    }

    fn can_merge(&self) -> bool {
        self.udp
            || self
                .flags()
                .is_some_and(|flags| flags & !(TCP_PSH | TCP_FIN) == TCP_ACK)
    }

    /// Whether the segment ends a message, so that none may follow.
    fn is_last(&self) -> bool {
        !self.udp
            && self
                .flags()
                .is_some_and(|flags| flags & (TCP_PSH | TCP_FIN) != 0)
    }
}

/// How many packets, from the first, can be merged into one: at least 1, unless there are none. `udp`: whether the
/// kernel accepts merged UDP segments.
pub fn mergeable_count(arrived: &[ReceivedPacket], udp: bool) -> usize {
    let Some(first) = arrived.first().and_then(parse) else {
        return arrived.len().min(1);
    };
    if !first.can_merge() || first.is_last() || (first.udp && !udp) {
        return 1;
    }
    let headers = first.ip.len() + first.transport.len();
    let (mut count, mut sent) = (1, first.payload);
    for next in arrived.iter().skip(1).take(SEGMENTS_MAX - 1) {
        let Some(next) = parse(next) else {
            break;
        };
        let fits = headers + sent + next.payload <= PACKET_BYTES_MAX;
        if next.payload > first.payload || !fits || !first.is_continued_by(&next, sent) {
            break;
        }
        count += 1;
        sent += next.payload;
        if next.payload < first.payload || next.is_last() {
            break;
        }
    }
    count
}

/// The headers of a merged packet. `None`: the first packet cannot be merged, and is written unchanged after
/// [`unmerged_header`].
pub fn merged_headers(run: &[ReceivedPacket]) -> Option<MergedHeaders> {
    let first = parse(run.first()?)?;
    let last = parse(run.last()?)?;
    let (start, headers) = (first.ip.len(), first.ip.len() + first.transport.len());
    let payload: usize = run
        .iter()
        .map(|segment| segment.packet.len() - headers)
        .sum();
    let size = first.payload as u16;
    let (segments, field, protocol) = if first.udp {
        (Segments::Udp(size), 6, UDP)
    } else {
        (Segments::Tcp(size), 16, TCP)
    };
    let offload = OffloadHeader {
        segments,
        sum: Some(PartialChecksum {
            start: start as u16,
            field,
        }),
    };
    let mut merged = MergedHeaders {
        bytes: [0; OFFLOAD_BYTES + HEADERS_BYTES_MAX],
        length: OFFLOAD_BYTES + headers,
        headers,
    };
    let (before, own) = merged.bytes.split_first_chunk_mut::<OFFLOAD_BYTES>()?;
    *before = offload.write(start == IPV6_BYTES, headers as u16);
    let own = own.get_mut(..headers)?;
    own.get_mut(..start)?.copy_from_slice(first.ip);
    own.get_mut(start..)?.copy_from_slice(first.transport);
    packet::set_length(own, headers + payload)?;
    let behind = first.transport.len() + payload;
    let check = packet::pseudo_sum(first.ip, protocol, behind);
    let transport = own.get_mut(start..)?;
    if first.udp {
        overwrite(transport, 4, (behind as u16).to_be_bytes())?;
    } else {
        *transport.get_mut(TCP_FLAGS_AT)? |= last.flags()?;
    }
    overwrite(transport, usize::from(field), check.to_be_bytes())?;
    Some(merged)
}

/// The offload header of an unmerged packet. `None`: its checksum field would be outside the packet.
pub fn unmerged_header(arrived: &ReceivedPacket) -> Option<[u8; OFFLOAD_BYTES]> {
    let sum = arrived.unsummed.map(|unsummed| PartialChecksum {
        start: unsummed.start,
        field: unsummed.field(),
    });
    let inside =
        |sum: &PartialChecksum| usize::from(sum.start + sum.field) + 2 <= arrived.packet.len();
    if !sum.as_ref().is_none_or(inside) {
        return None;
    }
    let offload = OffloadHeader {
        segments: Segments::One,
        sum,
    };
    Some(offload.write(false, 0))
}
