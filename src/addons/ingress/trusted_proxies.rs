//! Finds the real client behind proxies that the cluster's owner trusts. Pure.

use super::headers::X_FORWARDED_FOR;
use http::{HeaderMap, HeaderName};
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};

pub struct TrustedProxies(pub Vec<IpNet>);

/// Such a request is refused: with the proxy's address it could pass an address list.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("a trusted proxy sent an X-Forwarded-For header without a valid address")]
pub struct InvalidForwardedFor;

impl TrustedProxies {
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|range| range.contains(&address))
    }

    /// The rightmost address in the chain that is not trusted. The client may have written anything to its left.
    pub fn client_address(
        &self,
        peer: IpAddr,
        headers: &HeaderMap,
    ) -> Result<IpAddr, InvalidForwardedFor> {
        if !self.contains(peer) {
            return Ok(peer);
        }

        let mut client = peer;
        for item in items_from_right(headers, X_FORWARDED_FOR) {
            client = parse_address(item).ok_or(InvalidForwardedFor)?;
            if !self.contains(client) {
                break;
            }
        }
        Ok(client)
    }
}

/// The item of a list that the nearest proxy wrote.
pub fn last_item(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    str::from_utf8(items_from_right(headers, name).next()?).ok()
}

/// Splits bytes, so that a client cannot hide a proxy's item by making the line invalid text.
fn items_from_right(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(name).into_iter().rev();
    lines
        .flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
}

/// Some proxies add brackets or the client's port.
fn parse_address(item: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(item).ok()?;
    let with_port = text.parse().map(|socket: SocketAddr| socket.ip());
    let address = with_port.or_else(|_| text.trim_matches(['[', ']']).parse());
    Some(address.ok()?.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn client(peer: &str, lines: &[u8]) -> String {
        let lines = lines
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty());
        let headers = lines
            .map(|line| (X_FORWARDED_FOR, line.try_into().unwrap()))
            .collect();
        let proxies = TrustedProxies(vec!["10.0.0.0/8".parse().unwrap()]);
        let address = proxies.client_address(peer.parse().unwrap(), &headers);
        address.map_or("refused".to_owned(), |address| address.to_string())
    }

    #[test]
    fn takes_the_rightmost_untrusted_address() {
        assert_eq!(client("192.0.2.1", b"10.0.0.2"), "192.0.2.1");
        for (lines, expected) in [
            ("", "10.0.0.1"),
            ("192.0.2.9, 192.0.2.1, 10.0.0.2", "192.0.2.1"),
            ("192.0.2.9\n192.0.2.1:4711\n::ffff:10.0.0.2", "192.0.2.1"),
            ("10.0.0.3,10.0.0.2", "10.0.0.3"),
            ("[2001:db8::1]:80", "2001:db8::1"),
            ("[2001:db8::1]", "2001:db8::1"),
            ("192.0.2.9, unknown", "refused"),
            ("192.0.2.9,", "refused"),
        ] {
            assert_eq!(client("10.0.0.1", lines.as_bytes()), expected, "{lines}");
        }
    }

    proptest! {
        #[test]
        fn nothing_that_the_client_writes_counts(mut forged in prop::collection::vec(32..=255u8, 0..60)) {
            forged.retain(|byte| !byte.is_ascii_control());
            forged.extend(b", 192.0.2.1");
            prop_assert_eq!(client("10.0.0.1", &forged), "192.0.2.1");
        }
    }
}
