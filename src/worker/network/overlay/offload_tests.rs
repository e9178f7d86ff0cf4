//! Segmentation and merging are inverse to each other.

use super::coalesce::{ReceivedPacket, mergeable_count, merged_headers, unmerged_header};
use super::offload::{OFFLOAD_BYTES, OffloadHeader, PartialChecksum, Segments};
use super::packet::{self, TCP, UDP};
use super::segment::split;
use super::vxlan::{Header, MacAddress, Vni};
use bytes::{Buf, BytesMut};
use proptest::prelude::*;

const HEADER: Header = Header {
    vni: Vni::COMMON,
    to: MacAddress([1; 6]),
    from: MacAddress([2; 6]),
    unsummed: None,
    ipv6: false,
};

/// A packet as the kernel delivers it: the checksum field has the sum of the pseudo header.
fn packet(ipv6: bool, udp: bool, payload: usize) -> Vec<u8> {
    let ip = if ipv6 { 40 } else { 20 };
    let transport = if udp { 8 } else { 32 };
    let mut bytes = vec![0; ip + transport + payload];
    for (index, byte) in bytes.iter_mut().enumerate().skip(ip + transport) {
        *byte = (index * 7) as u8;
    }
    let protocol = if udp { UDP } else { TCP };
    if ipv6 {
        bytes[0] = 0x60;
        bytes[6] = protocol;
        bytes[8..24].fill(1);
        bytes[24..40].fill(2);
    } else {
        bytes[0] = 0x45;
        bytes[6] = 0x40;
        bytes[8] = 64;
        bytes[9] = protocol;
        bytes[12..20].copy_from_slice(&[10, 42, 0, 2, 10, 42, 1, 2]);
    }
    let behind = transport + payload;
    let total = bytes.len();
    packet::set_length(&mut bytes[..ip], total);
    let check = packet::pseudo_sum(&bytes, protocol, behind).to_be_bytes();
    bytes[ip..ip + 4].copy_from_slice(&[0x80, 1, 0x80, 2]);
    if udp {
        bytes[ip + 4..ip + 6].copy_from_slice(&(behind as u16).to_be_bytes());
        bytes[ip + 6..ip + 8].copy_from_slice(&check);
    } else {
        bytes[ip + 4..ip + 8].copy_from_slice(&0xffff_ff00_u32.to_be_bytes());
        bytes[ip + 12] = 0x80;
        bytes[ip + 13] = 0x18;
        bytes[ip + 16..ip + 18].copy_from_slice(&check);
    }
    bytes
}

fn offload(ipv6: bool, udp: bool, size: u16) -> OffloadHeader {
    OffloadHeader {
        segments: if udp {
            Segments::Udp(size)
        } else {
            Segments::Tcp(size)
        },
        sum: Some(PartialChecksum {
            start: if ipv6 { 40 } else { 20 },
            field: if udp { 6 } else { 16 },
        }),
    }
}

fn sent(offload: OffloadHeader, packet: &[u8]) -> Vec<ReceivedPacket> {
    let mut arrived = Vec::new();
    let good = split(
        offload,
        packet,
        HEADER,
        &mut BytesMut::new(),
        |mut datagram| {
            let (header, rest) = Header::read(&datagram).unwrap();
            let skip = datagram.len() - rest.len();
            datagram.advance(skip);
            arrived.push(ReceivedPacket {
                packet: datagram,
                unsummed: header.unsummed,
            });
        },
    );
    assert!(good);
    arrived
}

/// The packet that the kernel receives for merged datagrams.
fn written(run: &[ReceivedPacket]) -> (OffloadHeader, Vec<u8>) {
    let merged = merged_headers(run).unwrap();
    let (head, own) = merged.bytes().split_first_chunk::<OFFLOAD_BYTES>().unwrap();
    let mut bytes = own.to_vec();
    for one in run {
        bytes.extend_from_slice(&one.packet[merged.headers..]);
    }
    (OffloadHeader::read(head).unwrap(), bytes)
}

#[test]
fn segments_have_valid_partial_checksums() {
    for (ipv6, udp) in [(false, false), (false, true), (true, false), (true, true)] {
        let original = packet(ipv6, udp, 3000);
        let segments = sent(offload(ipv6, udp, 1000), &original);
        assert_eq!(segments.len(), 3);
        for segment in &segments {
            let ends = packet::Addresses::of(&segment.packet).expect("a whole packet");
            assert_eq!(ends, packet::Addresses::of(&original).unwrap());
            // The receiver's kernel sums all bytes from the transport header on, including the pseudo header's sum in
            // the field.
            let unsummed = segment.unsummed.unwrap();
            let start = usize::from(unsummed.start);
            let protocol = if udp { UDP } else { TCP };
            let covered = &segment.packet[start..];
            let pseudo = packet::pseudo_sum(&segment.packet, protocol, covered.len());
            let field = usize::from(unsummed.field());
            assert_eq!(covered[field..field + 2], pseudo.to_be_bytes());
        }
    }
}

#[test]
fn does_not_merge_other_flows() {
    let one = sent(offload(false, false, 1000), &packet(false, false, 4000));
    assert_eq!(mergeable_count(&one, true), 4);
    let changed = |at: usize, byte: u8| {
        let mut all = one.clone();
        let mut bytes = all[2].packet.to_vec();
        bytes[at] ^= byte;
        all[2].packet = bytes.into();
        mergeable_count(&all, true)
    };
    // Another destination, port, sequence, acknowledgement, option or TTL; a flag; a fragment.
    for (at, byte) in [
        (19, 1),
        (23, 1),
        (27, 1),
        (31, 1),
        (45, 1),
        (8, 1),
        (33, 2),
        (6, 0x20),
    ] {
        assert_eq!(changed(at, byte), 2, "byte {at}");
    }
    let udp = sent(offload(false, true, 100), &packet(false, true, 300));
    assert_eq!(mergeable_count(&udp, true), 3);
    assert_eq!(mergeable_count(&udp, false), 1);
    assert_eq!(mergeable_count(&[], true), 0);
}

#[test]
fn rejects_checksum_fields_outside_the_packet() {
    let mut arrived = sent(offload(false, true, 100), &packet(false, true, 100));
    assert!(unmerged_header(&arrived[0]).is_some());
    arrived[0].packet.truncate(26);
    assert!(unmerged_header(&arrived[0]).is_none());
}

proptest! {
    #[test]
    fn what_is_cut_is_put_together(ipv6: bool, udp: bool, payload in 1..60_000_usize, size in 1000..9000_u16) {
        let original = packet(ipv6, udp, payload);
        let segments = sent(offload(ipv6, udp, size), &original);
        let count = mergeable_count(&segments, true);
        prop_assert_eq!(count, segments.len());
        let (header, bytes) = written(&segments);
        prop_assert_eq!(bytes, original);
        let expected = offload(ipv6, udp, size.min(payload as u16));
        prop_assert_eq!(header, expected);
    }

    #[test]
    fn any_bytes_are_cut_or_refused(packet: Vec<u8>, size: u16, start: u16, field: u16, udp: bool) {
        for segments in [Segments::One, Segments::Tcp(size), Segments::Udp(size)] {
            for start in [start, start % 64] {
                let offload = OffloadHeader { segments, sum: Some(PartialChecksum { start, field: if udp { 6 } else { field } }) };
                split(offload, &packet, HEADER, &mut BytesMut::new(), |_| {});
            }
        }
    }

    #[test]
    fn any_datagrams_are_put_together_or_refused(bytes in prop::collection::vec(any::<Vec<u8>>(), 0..4), start in 0..80_u16, udp: bool) {
        let arrived: Vec<_> = bytes
            .into_iter()
            .map(|bytes| ReceivedPacket {
                packet: bytes.into(),
                unsummed: Some(super::vxlan::MissingChecksum { start, udp }),
            })
            .collect();
        let count = mergeable_count(&arrived, true);
        let _ = merged_headers(&arrived[..count]);
        for one in &arrived {
            let _ = unmerged_header(one);
        }
    }
}
