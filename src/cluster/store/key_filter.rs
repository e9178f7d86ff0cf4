//! Tells without a read that a key has no row. Each new object is looked up three times, and sled would load a page and
//! evict another for each lookup.

use parking_lot::RwLock;
use std::collections::btree_map::{BTreeMap, Entry};

/// The number of rows for each hash of a key.
#[derive(Debug, Default)]
pub struct KeyFilter(RwLock<BTreeMap<u32, u32>>);

impl KeyFilter {
    /// Call it before a new row is written.
    pub fn insert(&self, key: &[u8]) {
        *self.0.write().entry(crc32fast::hash(key)).or_default() += 1;
    }

    /// Call it after a row was deleted.
    pub fn remove(&self, key: &[u8]) {
        if let Entry::Occupied(mut rows) = self.0.write().entry(crc32fast::hash(key)) {
            *rows.get_mut() -= 1;
            if *rows.get() == 0 {
                rows.remove();
            }
        }
    }

    pub fn may_contain(&self, key: &[u8]) -> bool {
        self.0.read().contains_key(&crc32fast::hash(key))
    }
}
