//! Overlay frames from other nodes: decoding, and coalescing of the packets in them.

use bytes::Bytes;
use coracle_network::overlay::Header;
use coracle_network::overlay::coalesce::{
    ReceivedPacket, mergeable_count, merged_headers, unmerged_header,
};

/// Separates the frames in the input.
const END: &[u8] = b"\xff\x00\xff";

pub fn run(bytes: &[u8]) {
    let mut arrived = Vec::new();
    let mut rest = bytes;
    while !rest.is_empty() {
        let end = rest.windows(END.len()).position(|window| window == END);
        let (frame, after) = rest.split_at(end.unwrap_or(rest.len()));
        rest = after.get(END.len()..).unwrap_or_default();
        if let Ok((header, packet)) = Header::read(frame) {
            let written = [&header.write(), packet].concat();
            assert_eq!(Header::read(&written), Ok((header, packet)));
            arrived.push(ReceivedPacket {
                packet: Bytes::copy_from_slice(packet),
                unsummed: header.unsummed,
            });
        }
    }
    let mut left = &arrived[..];
    while !left.is_empty() {
        let (together, after) = left.split_at(mergeable_count(left, true));
        let first = together.first().expect("at least one packet");
        assert!(together.len() == 1 || merged_headers(together).is_some());
        let _ = unmerged_header(first);
        left = after;
    }
}
