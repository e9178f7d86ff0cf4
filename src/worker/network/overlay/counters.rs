//! Counters for forwarded and dropped packets.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// Why a packet was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[repr(usize)]
pub enum DropReason {
    /// No node owns the destination address.
    NoNode,
    /// The source is not a pod of the sending node (this one or a peer).
    Spoofed,
    /// A peer sent it for an address that is not on this node.
    Misdirected,
    /// Not a valid IP packet or VXLAN frame.
    Malformed,
    /// Source and destination are in different virtual networks.
    OtherNetwork,
    /// Larger than the path's MTU.
    TooLarge,
    /// The peer is not connected.
    Unreachable,
    /// The send queue is full.
    Full,
    /// The kernel rejected it.
    Refused,
}

impl DropReason {
    pub const ALL: [DropReason; 9] = [
        DropReason::NoNode,
        DropReason::Spoofed,
        DropReason::Misdirected,
        DropReason::Malformed,
        DropReason::OtherNetwork,
        DropReason::TooLarge,
        DropReason::Unreachable,
        DropReason::Full,
        DropReason::Refused,
    ];
}

#[derive(Debug, Default)]
pub struct DropCounters([AtomicU64; DropReason::ALL.len()]);

#[expect(
    clippy::indexing_slicing,
    reason = "there is a counter for each reason"
)]
impl DropCounters {
    pub fn count(&self, why: DropReason, packets: u64) {
        self.0[why as usize].fetch_add(packets, Ordering::Relaxed);
    }

    /// Reasons with a count above zero.
    pub fn read(&self) -> BTreeMap<DropReason, u64> {
        DropReason::ALL
            .into_iter()
            .map(|why| (why, self.0[why as usize].load(Ordering::Relaxed)))
            .filter(|(_, packets)| *packets > 0)
            .collect()
    }
}

/// Packets and bytes, without the overlay's headers.
#[derive(Debug, Default)]
pub struct TrafficCounter {
    packets: AtomicU64,
    bytes: AtomicU64,
}

impl TrafficCounter {
    pub fn count(&self, packets: usize, bytes: usize) {
        self.packets.fetch_add(packets as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub fn read(&self) -> Traffic {
        Traffic {
            packets: self.packets.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
        }
    }
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    pub packets: u64,
    pub bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_has_its_own_counter() {
        let drops = DropCounters::default();
        for (index, why) in DropReason::ALL.into_iter().enumerate() {
            assert_eq!(why as usize, index);
            drops.count(why, index as u64);
        }
        assert_eq!(drops.read().len(), DropReason::ALL.len() - 1);
    }
}
