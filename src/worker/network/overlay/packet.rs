//! The fields of pods' packets that the overlay needs: addresses, lengths and checksums.

use crate::fields::{overwrite, read};
use std::net::IpAddr;

pub const IPV4_BYTES: usize = 20;
pub const IPV6_BYTES: usize = 40;

/// Protocol numbers of IANA.
pub const TCP: u8 = 6;
pub const UDP: u8 = 17;

/// Source and destination address of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    pub source: IpAddr,
    pub destination: IpAddr,
}

impl Addresses {
    /// `None`: not a complete IP packet.
    pub fn of(packet: &[u8]) -> Option<Addresses> {
        let length = |at| read(packet, at).map(u16::from_be_bytes).map(usize::from);
        match packet.first()? >> 4 {
            4 if length(2)? == packet.len() => Some(Addresses {
                source: read::<4>(packet, 12)?.into(),
                destination: read::<4>(packet, 16)?.into(),
            }),
            6 if length(4)? + IPV6_BYTES == packet.len() => Some(Addresses {
                source: read::<16>(packet, 8)?.into(),
                destination: read::<16>(packet, 24)?.into(),
            }),
            _ => None,
        }
    }
}

/// Ones' complement sum (RFC 1071) that starts with `sum`, not inverted.
pub fn sum(bytes: &[u8], sum: u16) -> u16 {
    let (words, rest) = bytes.as_chunks::<4>();
    let mut total = u64::from(sum);
    for word in words {
        total += u64::from(u32::from_be_bytes(*word));
    }
    let mut last = [0; 4];
    for (to, from) in last.iter_mut().zip(rest) {
        *to = *from;
    }
    fold(total + u64::from(u32::from_be_bytes(last)))
}

fn fold(mut total: u64) -> u16 {
    while total > u64::from(u16::MAX) {
        total = (total >> 16) + (total & 0xffff);
    }
    total as u16
}

/// Sum of the pseudo header for TCP or UDP (RFC 9293, section 3.1; RFC 8200, section 8.1). The checksum field holds it
/// while the checksum is missing.
pub fn pseudo_sum(packet: &[u8], protocol: u8, bytes: usize) -> u16 {
    let addresses = match packet.first().map(|byte| byte >> 4) {
        Some(4) => packet.get(12..IPV4_BYTES),
        _ => packet.get(8..IPV6_BYTES),
    };
    let length = (bytes as u64 & 0xffff) + ((bytes as u64) >> 16);
    let sum = sum(addresses.unwrap_or_default(), u16::from(protocol));
    fold(u64::from(sum) + length)
}

/// Sets the IP header's length, and updates the header checksum of IPv4. `None`: it is not an IP header.
pub fn set_length(header: &mut [u8], total: usize) -> Option<()> {
    let first = *header.first()?;
    match first >> 4 {
        4 if header.len() >= IPV4_BYTES => {
            let bytes = header.len().min(usize::from(first & 15) * 4);
            overwrite(header, 2, (total as u16).to_be_bytes())?;
            overwrite(header, 10, [0; 2])?;
            let check = !sum(header.get(..bytes)?, 0);
            overwrite(header, 10, check.to_be_bytes())
        }
        6 if header.len() >= IPV6_BYTES => {
            let behind = total.saturating_sub(IPV6_BYTES) as u16;
            overwrite(header, 4, behind.to_be_bytes())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn checksums_match_the_rfc() {
        // RFC 1071, section 3.
        let bytes = [0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7];
        assert_eq!(sum(&bytes, 0), 0xddf2);
        assert_eq!(sum(&[0xff], 0), 0xff00);
    }

    #[test]
    fn updates_the_header_checksum() {
        let mut header = [0_u8; IPV4_BYTES];
        header[0] = 0x45;
        header[12..16].copy_from_slice(&[10, 42, 0, 2]);
        set_length(&mut header, 20);
        assert_eq!(sum(&header, 0), 0xffff);
        let ends = Addresses::of(&header).unwrap();
        assert_eq!(ends.source.to_string(), "10.42.0.2");
        set_length(&mut header, 21);
        assert_eq!(Addresses::of(&header), None);
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(mut bytes: Vec<u8>, total: usize) {
            let _ = Addresses::of(&bytes);
            let _ = pseudo_sum(&bytes, TCP, total);
            set_length(&mut bytes, total);
        }
    }
}
