//! Pools of IP addresses for load balancers: `192.168.1.240-192.168.1.250,10.0.7.0/28,fd00::7`.

use ipnet::IpNet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// Namespace and name of the ConfigMap with the address pool. Its key is [`POOL_KEY`].
pub const POOL: (&str, &str) = ("kube-system", "coracle-load-balancer");
pub const POOL_KEY: &str = "addresses";

/// Maximum number of ranges in a pool.
const RANGES_MAX: usize = 64;

/// The text of a pool that leaves Services to other load balancers.
pub const NONE: &str = "none";

/// First and last address of each range, in the order given; none if other load balancers do the work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressPool {
    ranges: Vec<(IpAddr, IpAddr)>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressPoolError {
    #[error(
        "{0:?} is not an address range: use 192.168.1.240-192.168.1.250 or 10.0.7.0/28, separated by commas"
    )]
    Syntax(String),
    #[error("{0:?}: the last address is before the first")]
    Order(String),
    #[error("more than {RANGES_MAX} address ranges: merge some")]
    Many,
}

impl AddressPool {
    /// Whether Services are left to other load balancers.
    pub fn is_none(&self) -> bool {
        self.ranges.is_empty()
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        let holds = |(first, last): &(IpAddr, IpAddr)| {
            first.is_ipv4() == address.is_ipv4() && (*first..=*last).contains(&address)
        };
        self.ranges.iter().any(holds)
    }

    /// Number of addresses of the family.
    pub fn count(&self, is_ipv4: bool) -> u128 {
        let sizes = self.family(is_ipv4).map(|range| size(*range));
        sizes.fold(0, u128::saturating_add)
    }

    /// The address at index `number`, counted across all ranges of the family.
    pub fn nth(&self, is_ipv4: bool, mut number: u128) -> Option<IpAddr> {
        for range in self.family(is_ipv4) {
            let size = size(*range);
            if number < size {
                return Some(address_at(range.0, number));
            }
            number -= size;
        }
        None
    }

    fn family(&self, is_ipv4: bool) -> impl Iterator<Item = &(IpAddr, IpAddr)> {
        let ranges = self.ranges.iter();
        ranges.filter(move |(first, _)| first.is_ipv4() == is_ipv4)
    }
}

fn to_number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u32::from(address).into(),
        IpAddr::V6(address) => address.into(),
    }
}

fn size((first, last): (IpAddr, IpAddr)) -> u128 {
    (to_number(last) - to_number(first)).saturating_add(1)
}

fn address_at(first: IpAddr, offset: u128) -> IpAddr {
    match first {
        IpAddr::V4(first) => Ipv4Addr::from(u32::from(first).wrapping_add(offset as u32)).into(),
        IpAddr::V6(first) => Ipv6Addr::from(u128::from(first).wrapping_add(offset)).into(),
    }
}

fn parse_range(text: &str) -> Result<(IpAddr, IpAddr), AddressPoolError> {
    let syntax = || AddressPoolError::Syntax(text.to_owned());
    if let Ok(range) = text.parse::<IpNet>() {
        // The first and last address of an IPv4 network are reserved for the network and broadcast (RFC 919).
        return Ok(match range {
            IpNet::V4(range) if range.prefix_len() < 31 => {
                let (network, broadcast) =
                    (u32::from(range.network()), u32::from(range.broadcast()));
                (
                    Ipv4Addr::from(network + 1).into(),
                    Ipv4Addr::from(broadcast - 1).into(),
                )
            }
            range => (range.network(), range.broadcast()),
        });
    }
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let first: IpAddr = first.trim().parse().map_err(|_| syntax())?;
    let last: IpAddr = last.trim().parse().map_err(|_| syntax())?;
    if first.is_ipv4() != last.is_ipv4() {
        return Err(syntax());
    }
    if last < first {
        return Err(AddressPoolError::Order(text.to_owned()));
    }
    Ok((first, last))
}

impl FromStr for AddressPool {
    type Err = AddressPoolError;

    fn from_str(text: &str) -> Result<AddressPool, AddressPoolError> {
        if text.trim() == NONE {
            return Ok(AddressPool { ranges: Vec::new() });
        }
        let ranges: Vec<_> = text
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty())
            .map(parse_range)
            .collect::<Result<_, _>>()?;
        match ranges.len() {
            0 => Err(AddressPoolError::Syntax(text.to_owned())),
            count if count > RANGES_MAX => Err(AddressPoolError::Many),
            _ => Ok(AddressPool { ranges }),
        }
    }
}

impl fmt::Display for AddressPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_none() {
            return f.write_str(NONE);
        }
        for (n, (first, last)) in self.ranges.iter().enumerate() {
            let comma = if n > 0 { "," } else { "" };
            write!(f, "{comma}{first}")?;
            if first != last {
                write!(f, "-{last}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pools_are_read_counted_and_written() {
        for (text, written, count, first, last) in [
            ("10.0.0.7", "10.0.0.7", 1, "10.0.0.7", "10.0.0.7"),
            (
                "192.168.1.240-192.168.1.250, 10.0.7.0/30",
                "192.168.1.240-192.168.1.250,10.0.7.1-10.0.7.2",
                13,
                "192.168.1.240",
                "10.0.7.2",
            ),
            (
                "10.0.7.8/31",
                "10.0.7.8-10.0.7.9",
                2,
                "10.0.7.8",
                "10.0.7.9",
            ),
            ("10.0.7.8/32", "10.0.7.8", 1, "10.0.7.8", "10.0.7.8"),
        ] {
            let pool: AddressPool = text.parse().unwrap();
            assert_eq!(pool.to_string(), written);
            assert_eq!(pool.count(true), count);
            assert_eq!(pool.nth(true, 0), Some(first.parse().unwrap()));
            assert_eq!(pool.nth(true, count - 1), Some(last.parse().unwrap()));
            assert_eq!(pool.nth(true, count), None);
            assert!(pool.contains(last.parse().unwrap()) && !pool.contains("::1".parse().unwrap()));
        }
        let none: AddressPool = " none".parse().unwrap();
        assert_eq!((none.is_none(), none.to_string().as_str()), (true, "none"));
        let all: AddressPool = "::/0".parse().unwrap();
        assert_eq!(all.count(false), u128::MAX);
        for text in [
            "",
            ",",
            "a",
            "10.0.0.9-10.0.0.1",
            "10.0.0.1-::1",
            "10.0.0.0/33",
        ] {
            assert!(text.parse::<AddressPool>().is_err(), "{text}");
        }
    }
}
