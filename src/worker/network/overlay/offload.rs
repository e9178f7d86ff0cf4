//! The offload header before each packet from and to the TUN device: `struct virtio_net_hdr` of linux/virtio_net.h.
//!
//! It allows many segments to pass as one packet, and leaves checksums to the host that sends the packet on a wire.

/// Its length, without the later field that the device only uses on request.
pub const OFFLOAD_BYTES: usize = 10;

const NEEDS_SUM: u8 = 1;
const KIND_TCP_IPV4: u8 = 1;
const KIND_TCP_IPV6: u8 = 4;
const KIND_UDP: u8 = 5;
/// Flag beside the type: explicit congestion notification.
const KIND_ECN: u8 = 0x80;

/// The segments of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Segments {
    One,
    /// Payload bytes per segment; the last may be shorter.
    Tcp(u16),
    Udp(u16),
}

/// A missing checksum: it covers all bytes from `start` and belongs into the field `field` bytes after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartialChecksum {
    pub start: u16,
    pub field: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffloadHeader {
    pub segments: Segments,
    pub sum: Option<PartialChecksum>,
}

impl OffloadHeader {
    /// `None`: a type that we did not enable.
    pub fn read(bytes: &[u8; OFFLOAD_BYTES]) -> Option<OffloadHeader> {
        // Native byte order, the device's default.
        let [size, start, field] = [
            [bytes[4], bytes[5]],
            [bytes[6], bytes[7]],
            [bytes[8], bytes[9]],
        ]
        .map(u16::from_ne_bytes);
        let segments = match bytes[1] & !KIND_ECN {
            0 => Segments::One,
            KIND_TCP_IPV4 | KIND_TCP_IPV6 => Segments::Tcp(size),
            KIND_UDP => Segments::Udp(size),
            _ => return None,
        };
        let sum = (bytes[0] & NEEDS_SUM != 0).then_some(PartialChecksum { start, field });
        Some(OffloadHeader { segments, sum })
    }

    /// `header_bytes`: length of all the packet's headers.
    pub fn write(&self, ipv6: bool, header_bytes: u16) -> [u8; OFFLOAD_BYTES] {
        let mut bytes = [0; OFFLOAD_BYTES];
        let kind = match self.segments {
            Segments::One => 0,
            Segments::Tcp(size) | Segments::Udp(size) => {
                [bytes[2], bytes[3]] = header_bytes.to_ne_bytes();
                [bytes[4], bytes[5]] = size.to_ne_bytes();
                match self.segments {
                    Segments::Udp(_) => KIND_UDP,
                    _ if ipv6 => KIND_TCP_IPV6,
                    _ => KIND_TCP_IPV4,
                }
            }
        };
        if let Some(PartialChecksum { start, field }) = self.sum {
            [bytes[6], bytes[7]] = start.to_ne_bytes();
            [bytes[8], bytes[9]] = field.to_ne_bytes();
            bytes[0] = NEEDS_SUM;
        }
        bytes[1] = kind;
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_round_trip() {
        let sum = Some(PartialChecksum {
            start: 20,
            field: 16,
        });
        for segments in [Segments::One, Segments::Tcp(1340), Segments::Udp(64)] {
            for ipv6 in [false, true] {
                let offload = OffloadHeader { segments, sum };
                assert_eq!(OffloadHeader::read(&offload.write(ipv6, 40)), Some(offload));
            }
        }
        let mut other = [0; OFFLOAD_BYTES];
        other[1] = 3;
        assert_eq!(OffloadHeader::read(&other), None);
    }
}
