//! Neighbour discovery messages of IPv6 (RFC 4861), to announce an address that moved. Pure.

use std::net::Ipv6Addr;

/// Multicast address of all hosts on a link (RFC 4291, section 2.7.1).
pub const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// Required hop limit, which proves that no router forwarded the message (RFC 4861, section 7.1).
pub const HOP_LIMIT: u32 = 255;

/// ICMPv6 types (RFC 4861, sections 4.3 and 4.4).
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// Flag: the message answers a solicitation.
const SOLICITED: u8 = 0x40;
/// Flag: replaces the cached MAC address.
const OVERRIDE: u8 = 0x20;
/// Option "target link-layer address", with a length of one unit of eight bytes (section 4.6.1).
const HARDWARE: [u8; 2] = [2, 1];

/// Solicited-node multicast address (RFC 4291, section 2.7.1).
pub fn solicited_node_group(address: Ipv6Addr) -> Ipv6Addr {
    let [.., a, b, c] = address.octets();
    let last = u128::from(u32::from_be_bytes([0xff, a, b, c]));
    (0xff02_u128 << 112 | 1 << 32 | last).into()
}

/// The address that a neighbour solicitation asks for. `None`: another message.
pub fn parse_solicitation(message: &[u8]) -> Option<Ipv6Addr> {
    let target: [u8; 16] = message.get(8..24)?.try_into().ok()?;
    (message.first() == Some(&SOLICITATION)).then(|| target.into())
}

/// An advertisement that `address` is at `hardware`. The kernel adds the checksum.
pub fn advertisement(address: Ipv6Addr, hardware: [u8; 6], answers: bool) -> Vec<u8> {
    let flags = if answers {
        SOLICITED | OVERRIDE
    } else {
        OVERRIDE
    };
    let mut message = vec![ADVERTISEMENT, 0, 0, 0, flags, 0, 0, 0];
    message.extend(address.octets());
    message.extend(HARDWARE);
    message.extend(hardware);
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_match_the_rfc() {
        let address: Ipv6Addr = "2001:db8::12:3456".parse().unwrap();
        assert_eq!(
            solicited_node_group(address).to_string(),
            "ff02::1:ff12:3456"
        );
        let message = advertisement(address, [2, 0, 0, 0, 0, 7], true);
        assert_eq!(message.len(), 32);
        assert_eq!((message[0], message[4]), (136, 0x60));
        assert_eq!(message[8..24], address.octets());
        assert_eq!(message[24..], [2, 1, 2, 0, 0, 0, 0, 7]);
        assert_eq!(parse_solicitation(&message), None);
        let mut question = message;
        question[0] = SOLICITATION;
        assert_eq!(parse_solicitation(&question), Some(address));
        for end in 0..24 {
            assert_eq!(parse_solicitation(&question[..end]), None);
        }
    }
}
