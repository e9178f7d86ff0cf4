//! The formats of checksums on the card: of regions, of blocks, and the stamps that count flushes.

use coracle_replication::History;
use ring::digest::{Context, SHA256};
use twox_hash::XxHash64;

pub const ENTRY_BYTES: u64 = 8;
/// No region and no block has this checksum.
pub const UNKNOWN: u64 = 0;
/// The checksum of a region of zeros.
pub const EMPTY: u64 = 1;
const REGION_DAMAGED: u64 = 1 << 63;

/// A block's entry has the checksum, two bits for its state, and 16 bits that check the entry itself.
const SUM_BITS: u32 = 46;
const SUM_MASK: u64 = (1 << SUM_BITS) - 1;
const CHECKED_BITS: u32 = SUM_BITS + 2;

pub fn initial_entry() -> [u8; ENTRY_BYTES as usize] {
    RegionEntry::Closed(EMPTY).encode()
}

pub fn is_zeros(data: &[u8]) -> bool {
    data.chunks(4096).all(|part| [0; 4096].starts_with(part))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegionEntry {
    /// It may be written. Stored as zeros, so a table that was lost claims nothing.
    Open,
    Closed(u64),
    /// Some of its blocks are bad. With the checksum that it should have, if that is known.
    Damaged(u64),
}

impl RegionEntry {
    pub fn decode(bytes: [u8; ENTRY_BYTES as usize]) -> RegionEntry {
        match u64::from_le_bytes(bytes) {
            0 => RegionEntry::Open,
            value if value & REGION_DAMAGED == 0 => RegionEntry::Closed(value),
            value => RegionEntry::Damaged(value & !REGION_DAMAGED),
        }
    }

    pub fn encode(self) -> [u8; ENTRY_BYTES as usize] {
        let value = match self {
            RegionEntry::Open => 0,
            RegionEntry::Closed(checksum) => checksum,
            RegionEntry::Damaged(checksum) => checksum | REGION_DAMAGED,
        };
        value.to_le_bytes()
    }

    pub fn checksum(self) -> u64 {
        match self {
            RegionEntry::Open => UNKNOWN,
            RegionEntry::Closed(checksum) | RegionEntry::Damaged(checksum) => checksum,
        }
    }
}

/// 63 bits of SHA-256 over a region's chunks that are not empty. Copies compare these.
#[derive(Default)]
pub struct RegionHasher(Option<Context>);

impl RegionHasher {
    pub fn add(&mut self, offset: u64, chunk: &[u8]) {
        if !is_zeros(chunk) {
            let context = self.0.get_or_insert_with(|| Context::new(&SHA256));
            context.update(&offset.to_le_bytes());
            context.update(chunk);
        }
    }

    pub fn finish(self) -> u64 {
        let digest = self.0.map(Context::finish);
        let first = digest.and_then(|digest| digest.as_ref().first_chunk().copied());
        first.map_or(EMPTY, |bytes| {
            (u64::from_le_bytes(bytes) & !REGION_DAMAGED).max(EMPTY + 1)
        })
    }
}

/// It depends on the block's number, so a write that lands in the wrong place is found too.
pub fn block_sum(block: u64, data: &[u8]) -> u64 {
    if is_zeros(data) {
        return EMPTY;
    }
    (XxHash64::oneshot(block, data) & SUM_MASK).max(EMPTY + 1)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Good,
    /// Data and checksum differ, perhaps because a write was interrupted. Another copy decides, if one answers.
    Doubtful,
    /// Data and checksum differ because of the card.
    Damaged,
}

/// The checksum of what was last written to a block. The default is a block without one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockEntry {
    pub sum: u64,
    pub verdict: Verdict,
}

impl Default for BlockEntry {
    fn default() -> BlockEntry {
        BlockEntry::good(UNKNOWN)
    }
}

fn with_check(value: u64) -> u64 {
    /// The multiplier of Fibonacci hashing. Zeros stay zeros, like the holes of the file.
    const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
    value | (value.wrapping_mul(SPREAD) >> CHECKED_BITS << CHECKED_BITS)
}

impl BlockEntry {
    pub fn good(sum: u64) -> BlockEntry {
        BlockEntry {
            sum,
            verdict: Verdict::Good,
        }
    }

    pub fn is_bad(self) -> bool {
        self.verdict != Verdict::Good
    }

    /// An entry that has rotted is one without a checksum, so it cannot condemn intact data.
    pub fn decode(bytes: [u8; ENTRY_BYTES as usize]) -> BlockEntry {
        let stored = u64::from_le_bytes(bytes);
        let value = stored & ((1 << CHECKED_BITS) - 1);
        let verdict = match value >> SUM_BITS {
            _ if with_check(value) != stored => return BlockEntry::default(),
            0 => Verdict::Good,
            1 => Verdict::Doubtful,
            _ => Verdict::Damaged,
        };
        BlockEntry {
            sum: value & SUM_MASK,
            verdict,
        }
    }

    pub fn encode(self) -> [u8; ENTRY_BYTES as usize] {
        with_check(self.sum & SUM_MASK | (self.verdict as u64) << SUM_BITS).to_le_bytes()
    }
}

/// The newest generation, its last flush, the last acknowledged flush, and a checksum of these.
pub type Stamp = [[u8; 8]; 4];

fn stamp_of(id: u64, last: u64, acknowledged: u64) -> Stamp {
    let fields = [id, last, acknowledged].map(u64::to_le_bytes);
    let check = XxHash64::oneshot(0, fields.as_flattened());
    [id, last, acknowledged, check].map(u64::to_le_bytes)
}

pub fn stamp(history: &History) -> Stamp {
    let id = history.generations.last().map_or(0, |newest| newest.id);
    stamp_of(id.into(), history.last(), history.acknowledged)
}

pub fn is_valid_stamp(stamp: Stamp) -> bool {
    let [id, last, acknowledged, _] = stamp.map(u64::from_le_bytes);
    stamp == stamp_of(id, last, acknowledged)
}

/// Advances the history to a valid stamp of its newest generation. Returns whether the stamp had a later flush.
pub fn apply_stamp(history: &mut History, stamp: Stamp) -> bool {
    let [id, last, acknowledged, _] = stamp.map(u64::from_le_bytes);
    let newest = history.generations.last_mut();
    let is_valid = is_valid_stamp(stamp);
    let Some(newest) = newest.filter(|newest| is_valid && u64::from(newest.id) == id) else {
        return false;
    };

    let is_later = last > newest.last;
    newest.last = newest.last.max(last);
    history.acknowledge(acknowledged);
    is_later
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_flipped_bit_makes_an_entry_unknown(data: Vec<u8>, verdict in 0..3_usize, bit in 0..64_u32) {
            let verdict = [Verdict::Good, Verdict::Doubtful, Verdict::Damaged][verdict];
            let entry = BlockEntry { sum: block_sum(7, &data), verdict };
            prop_assert_eq!(BlockEntry::decode(entry.encode()), entry);
            let flipped = u64::from_le_bytes(entry.encode()) ^ 1 << bit;
            prop_assert_eq!(BlockEntry::decode(flipped.to_le_bytes()), BlockEntry::default());
        }

        #[test]
        fn only_a_valid_stamp_advances_a_history(field in 0..4_usize, bit in 0..8_u32) {
            let at = |last| History { generations: vec![(7, 1, last).into()], acknowledged: last, ..History::default() };
            let mut history = at(5);
            let mut flipped = stamp(&at(9));
            flipped[field][0] ^= 1 << bit;
            prop_assert!(!apply_stamp(&mut history, flipped));
            prop_assert!(apply_stamp(&mut history, stamp(&at(9))));
            prop_assert_eq!(history, at(9));
        }
    }
}
