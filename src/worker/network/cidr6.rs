//! IPv6 addresses of pods. Each ends with the pod's IPv4 address, so one lease gives both.

use super::PodCidr;
use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// /32 is what a provider gets; a prefix longer than /96 leaves no room for the IPv4 address.
const PREFIX_MIN: u8 = 32;
const PREFIX_MAX: u8 = 96;

/// The cluster's IPv6 network for pods, such as `fd42::/48`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PodCidr6 {
    network: Ipv6Addr,
    prefix: u8,
}

/// Why a text is not a valid IPv6 pod network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Cidr6Error {
    #[error("{0:?} is not an IPv6 network: write it as address/prefix, for example fd42::/48")]
    Syntax(String),
    #[error(
        "{0:?}: the prefix must be between {PREFIX_MIN} and {PREFIX_MAX}, because pods' IPv6 addresses end with their IPv4 addresses"
    )]
    Prefix(String),
    #[error("{given:?} has host bits set: did you mean {network}/{prefix}?")]
    HostBits {
        given: String,
        network: Ipv6Addr,
        prefix: u8,
    },
}

/// The IPv6 range that belongs to a node's IPv4 range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range6 {
    pub network: Ipv6Addr,
    pub prefix: u8,
}

impl PodCidr6 {
    /// The IPv6 address that belongs to this IPv4 address.
    pub fn address_for(&self, address: Ipv4Addr) -> Ipv6Addr {
        Ipv6Addr::from(u128::from(self.network) | u128::from(u32::from(address)))
    }

    /// The IPv6 range that belongs to an IPv4 range.
    pub fn range_for(&self, range: PodCidr) -> Range6 {
        Range6 {
            network: self.address_for(range.network),
            prefix: 96 + range.prefix,
        }
    }
}

impl fmt::Display for Range6 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.network, self.prefix)
    }
}

impl FromStr for PodCidr6 {
    type Err = Cidr6Error;

    fn from_str(text: &str) -> Result<PodCidr6, Cidr6Error> {
        let syntax = || Cidr6Error::Syntax(text.to_owned());
        let (address, prefix) = text.split_once('/').ok_or_else(syntax)?;
        let address: Ipv6Addr = address.parse().map_err(|_| syntax())?;
        let prefix: u8 = prefix.parse().map_err(|_| syntax())?;
        if !(PREFIX_MIN..=PREFIX_MAX).contains(&prefix) {
            return Err(Cidr6Error::Prefix(text.to_owned()));
        }
        let network = Ipv6Addr::from(u128::from(address) & (u128::MAX << (128 - prefix)));
        if network != address {
            return Err(Cidr6Error::HostBits {
                given: text.to_owned(),
                network,
                prefix,
            });
        }
        Ok(PodCidr6 { network, prefix })
    }
}

impl fmt::Display for PodCidr6 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.network, self.prefix)
    }
}

impl TryFrom<String> for PodCidr6 {
    type Error = Cidr6Error;
    fn try_from(text: String) -> Result<PodCidr6, Cidr6Error> {
        text.parse()
    }
}

impl From<PodCidr6> for String {
    fn from(cidr: PodCidr6) -> String {
        cidr.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derives_ipv6_from_ipv4() {
        let cluster: PodCidr6 = "fd42::/48".parse().unwrap();
        assert_eq!(
            cluster.address_for(Ipv4Addr::new(10, 42, 7, 5)),
            "fd42::10.42.7.5".parse::<Ipv6Addr>().unwrap()
        );
        let node = cluster.range_for("10.42.7.0/24".parse().unwrap());
        assert_eq!(node.to_string(), "fd42::a2a:700/120");
    }

    #[test]
    fn rejects_invalid_networks() {
        for text in [
            "",
            "fd42::",
            "fd42::/112",
            "fd42::/8",
            "fd42::1/48",
            "10.0.0.0/8",
            "x/48",
        ] {
            assert!(text.parse::<PodCidr6>().is_err(), "{text}");
        }
    }
}
