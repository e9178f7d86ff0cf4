//! Address blocks without their exceptions, as ranges that do not overlap, as nftables requires.

use crate::ip_family::IpFamily;
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

fn address(family: IpFamily, number: u128) -> IpAddr {
    match family {
        // A number from an IPv4 address always fits.
        IpFamily::V4 => Ipv4Addr::from(u32::try_from(number).unwrap_or(u32::MAX)).into(),
        IpFamily::V6 => Ipv6Addr::from(number).into(),
    }
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u32::from(address).into(),
        IpAddr::V6(address) => address.into(),
    }
}

/// First and last address of a block such as `10.0.0.0/8`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Block {
    pub family: IpFamily,
    first: u128,
    last: u128,
}

impl Block {
    /// Ignores host bits, like upstream.
    pub fn parse(text: &str) -> Option<Block> {
        let range: IpNet = text.parse().ok()?;
        Some(Block {
            family: IpFamily::of(range.addr()),
            first: number(range.network()),
            last: number(range.broadcast()),
        })
    }
}

/// Ascending ranges of one family that do not overlap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ranges {
    family: IpFamily,
    ranges: Vec<(u128, u128)>,
}

impl Ranges {
    pub fn none(family: IpFamily) -> Ranges {
        Ranges {
            family,
            ranges: Vec::new(),
        }
    }

    /// `block` without those of `except` that have the same family.
    pub fn without(block: Block, except: &[Block]) -> Ranges {
        let mut holes: Vec<(u128, u128)> = except
            .iter()
            .filter(|hole| hole.family == block.family)
            .map(|hole| (hole.first, hole.last))
            .collect();
        holes.sort_unstable();
        let mut ranges = Vec::new();
        let mut next = Some(block.first);
        for (first, last) in holes {
            let Some(from) = next else { break };
            if first > block.last {
                break;
            }
            if first > from {
                ranges.push((from, first - 1));
            }
            next = last.checked_add(1).map(|after| after.max(from));
        }
        if let Some(from) = next.filter(|from| *from <= block.last) {
            ranges.push((from, block.last));
        }
        Ranges {
            family: block.family,
            ranges,
        }
    }

    /// Adds the ranges of `other`, which must be of the same family.
    pub fn add(&mut self, other: Ranges) {
        self.ranges.extend(other.ranges);
        self.ranges.sort_unstable();
        let mut merged: Vec<(u128, u128)> = Vec::with_capacity(self.ranges.len());
        for (first, last) in std::mem::take(&mut self.ranges) {
            match merged.last_mut() {
                Some(before) if first <= before.1.saturating_add(1) => {
                    before.1 = before.1.max(last);
                }
                _ => merged.push((first, last)),
            }
        }
        self.ranges = merged;
    }

    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Whether it contains every address of the family.
    pub fn is_all(&self) -> bool {
        let last = u128::MAX >> (128 - self.family.bits());
        self.ranges == [(0, last)]
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        let at = number(address);
        IpFamily::of(address) == self.family
            && self
                .ranges
                .iter()
                .any(|(first, last)| (*first..=*last).contains(&at))
    }

    /// First and last address of each range.
    pub fn bounds(&self) -> impl Iterator<Item = (IpAddr, IpAddr)> {
        let family = self.family;
        self.ranges
            .iter()
            .map(move |(first, last)| (address(family, *first), address(family, *last)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ranges(block: &str, except: &[&str]) -> String {
        let except: Vec<Block> = except.iter().map(|e| Block::parse(e).unwrap()).collect();
        let ranges = Ranges::without(Block::parse(block).unwrap(), &except);
        let text = ranges.bounds().map(|(a, b)| format!("{a}-{b}"));
        text.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn blocks_without_their_exceptions() {
        for (block, except, expected) in [
            ("10.0.0.0/30", &[][..], "10.0.0.0-10.0.0.3"),
            ("10.0.0.7/30", &[], "10.0.0.4-10.0.0.7"),
            ("10.0.0.0/30", &["10.0.0.0/32"], "10.0.0.1-10.0.0.3"),
            ("10.0.0.0/30", &["10.0.0.2/31"], "10.0.0.0-10.0.0.1"),
            (
                "10.0.0.0/29",
                &["10.0.0.4/32", "10.0.0.2/32", "10.0.0.2/31", "fd00::/8"],
                "10.0.0.0-10.0.0.1 10.0.0.5-10.0.0.7",
            ),
            ("10.0.0.0/30", &["10.0.0.0/8"], ""),
            ("0.0.0.0/0", &["128.0.0.0/1"], "0.0.0.0-127.255.255.255"),
            (
                "::/0",
                &["8000::/1"],
                "::-7fff:ffff:ffff:ffff:ffff:ffff:ffff:ffff",
            ),
            (
                "fd00::/126",
                &["fd00::1/128"],
                "fd00::-fd00:: fd00::2-fd00::3",
            ),
        ] {
            assert_eq!(ranges(block, except), expected, "{block} {except:?}");
        }
        for block in [
            "",
            "10.0.0.0",
            "10.0.0.0/33",
            "x/8",
            "::/129",
            "10.0.0.0/-1",
        ] {
            assert_eq!(Block::parse(block), None, "{block}");
        }
        let all = |text| Ranges::without(Block::parse(text).unwrap(), &[]).is_all();
        assert!(all("0.0.0.0/0") && all("::/0") && !all("0.0.0.0/1"));
    }

    proptest! {
        #[test]
        fn sums_hold_what_their_parts_hold(
            blocks in proptest::collection::vec((0u8..=255, 24u32..=32, proptest::collection::vec((0u8..=255, 24u32..=32), 0..3)), 0..5),
            probe in 0u8..=255,
        ) {
            let block = |(last, prefix): (u8, u32)| Block::parse(&format!("10.0.0.{last}/{prefix}")).unwrap();
            let address = IpAddr::from([10, 0, 0, probe]);
            let mut sum = Ranges::none(IpFamily::V4);
            let mut expected = false;
            for (last, prefix, except) in blocks {
                let except: Vec<Block> = except.into_iter().map(block).collect();
                let outer = block((last, prefix));
                let within = |block: &Block| (block.first..=block.last).contains(&number(address));
                expected |= within(&outer) && !except.iter().any(within);
                sum.add(Ranges::without(outer, &except));
            }
            prop_assert_eq!(sum.contains(address), expected);
            let bounds: Vec<_> = sum.bounds().collect();
            prop_assert!(bounds.windows(2).all(|pair| pair[0].1 < pair[1].0));
        }
    }
}
