//! Estimates the size of sled's cache and tells when to trigger eviction.
//!
//! sled's cache has 256 shards, and checks a shard's size only after 64 accesses to its pages. So a store of a few
//! thousand pages stays in memory after being read once, however small the cache. Enough accesses to a shard's pages
//! trigger the check. This module tells when that is worthwhile: not for rows that are cached anyway, and not before
//! the cache is full.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

/// Bytes of rows that fill about one page of the engine.
const PAGE_BYTES: usize = 8 * 1024;
/// New pages per eviction. An eviction costs as much as reading ten pages; each page more adds up to 2 MiB of memory, one
/// page in each shard.
const PAGES_PER_EVICTION: usize = 2;
/// Bits to remember rows by. Two rows with the same bit count as one, so their page is evicted later.
const BITS: usize = 64 * 1024;

/// Bytes that a single row counts for at least, which bounds the number of remembered rows.
const ROW_BYTES_MIN: usize = 1024;

/// An access to a row of so many bytes.
#[derive(Debug, Clone, Copy)]
pub enum Access {
    /// After its neighbour, so mostly in the same page.
    InOrder(usize),
    /// It may load a page for itself. But when the same rows are read again and again, sled's own checks do the eviction.
    Single(usize),
    /// A lookup that found nothing before this row. Further lookups in that gap load no page, but a write still counts.
    Missing,
}

/// Rows accessed since the cache was last filled.
#[derive(Debug)]
pub struct CacheEstimate {
    seen: Box<[AtomicU64]>,
    /// Size of all rows in `seen`.
    bytes: AtomicUsize,
    /// Size of the pages that were loaded since the last eviction, or the start.
    fresh: AtomicUsize,
    /// Whether more pages than fit were ever loaded.
    is_full: AtomicBool,
    cache_bytes: usize,
}

impl CacheEstimate {
    pub fn new(cache_bytes: u64) -> CacheEstimate {
        CacheEstimate {
            seen: (0..BITS / 64).map(|_| AtomicU64::new(0)).collect(),
            bytes: AtomicUsize::new(0),
            fresh: AtomicUsize::new(0),
            is_full: AtomicBool::new(false),
            cache_bytes: usize::try_from(cache_bytes).unwrap_or(usize::MAX),
        }
    }

    /// Records an access to a row. Returns whether to trigger eviction now. Concurrent accesses may be
    /// miscounted; then eviction is a page early or late.
    pub fn record_access(&self, key: &[u8], access: Access) -> bool {
        let loaded = match access {
            Access::InOrder(bytes) if self.remember(key, bytes) => bytes,
            Access::Single(bytes) if self.remember(key, bytes.max(ROW_BYTES_MIN)) => PAGE_BYTES,
            Access::Missing if self.remember(&[key, b"\0"].concat(), ROW_BYTES_MIN) => PAGE_BYTES,
            _ => return false,
        };
        let fresh = self.fresh.fetch_add(loaded, Ordering::Relaxed) + loaded;
        let is_full = self.is_full.load(Ordering::Relaxed) || fresh > self.cache_bytes;
        if !is_full || fresh < PAGES_PER_EVICTION * PAGE_BYTES {
            return false;
        }
        self.is_full.store(true, Ordering::Relaxed);
        self.fresh.store(0, Ordering::Relaxed);
        true
    }

    /// Returns whether the row is new.
    #[expect(clippy::indexing_slicing, reason = "`seen` has `BITS` bits")]
    fn remember(&self, key: &[u8], bytes: usize) -> bool {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        let bit = hasher.finish() as usize % BITS;
        let mask = 1 << (bit % 64);
        // Most rows are known, and reading is much cheaper than an atomic write.
        let word = &self.seen[bit / 64];
        if word.load(Ordering::Relaxed) & mask != 0
            || word.fetch_or(mask, Ordering::Relaxed) & mask != 0
        {
            return false;
        }
        if self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > self.cache_bytes {
            // The rows read first are evicted by now, and would be read into memory again.
            self.forget();
        }
        true
    }

    fn forget(&self) {
        for word in &self.seen {
            word.store(0, Ordering::Relaxed);
        }
        self.bytes.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    /// Number of evictions when `rows` are read `times` times.
    fn evictions(resident: &CacheEstimate, rows: u32, access: Access, times: u32) -> usize {
        (0..times)
            .flat_map(|_| 0..rows)
            .filter(|row| resident.record_access(&row.to_be_bytes(), access))
            .count()
    }

    #[test]
    fn never_for_what_fits_the_cache() {
        let resident = CacheEstimate::new(4 * MIB as u64);
        assert_eq!(evictions(&resident, 4000, Access::InOrder(1024), 100), 0);
    }

    #[test]
    fn again_each_time_for_what_does_not_fit() {
        let resident = CacheEstimate::new(4 * MIB as u64);
        let thrice = evictions(&resident, 10_000, Access::InOrder(2048), 3);
        assert!(
            (3000..=3500).contains(&thrice),
            "{thrice} for 7,500 pages, 512 of them before the cache was full"
        );
    }

    #[test]
    fn single_rows_count_as_a_page_each() {
        let resident = CacheEstimate::new(0);
        assert_eq!(evictions(&resident, 20, Access::Single(100), 1), 10);
    }

    #[test]
    fn new_rows_count_although_they_were_looked_for() {
        let resident = CacheEstimate::new(2 * MIB as u64);
        evictions(&resident, 500, Access::Missing, 1);
        assert!(evictions(&resident, 500, Access::Single(1400), 1) > 200);
    }

    #[test]
    fn single_rows_that_fit_the_cache_count_only_once() {
        let resident = CacheEstimate::new(2 * MIB as u64);
        assert!(evictions(&resident, 1000, Access::Single(1400), 1) > 300);
        assert_eq!(evictions(&resident, 1000, Access::Single(1400), 5), 0);
    }
}
