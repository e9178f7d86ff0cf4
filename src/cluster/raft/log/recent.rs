//! The newest log entries, in memory. The files lack those that wait for a flush, and are locked during one.

use crate::replication::proposer::txn_bytes;
use crate::types::Entry;
use openraft::EntryPayload;
use std::collections::VecDeque;
use std::ops::Range;

/// Limits of the entries that stay from earlier flushes, for the state machine and for followers that lag a little.
const KEPT_ENTRIES_MAX: usize = 16;
const KEPT_BYTES_MAX: u64 = 64 * 1024;

/// Consecutive entries up to the end of the log.
#[derive(Debug, Default)]
pub struct RecentEntries(VecDeque<Entry>);

impl RecentEntries {
    pub fn first_index(&self) -> Option<u64> {
        self.0.front().map(|entry| entry.log_id.index)
    }

    pub fn extend(&mut self, entries: &[Entry]) {
        self.0.extend(entries.iter().cloned());
    }

    /// Returns the entries in `range` that fit into `bytes_max`. The first one always fits.
    pub fn get(&self, range: Range<u64>, bytes_max: u64) -> Vec<Entry> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for entry in self
            .0
            .iter()
            .filter(|entry| range.contains(&entry.log_id.index))
        {
            bytes += payload_bytes(entry);
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        entries
    }

    pub fn keep_only(&mut self, range: Range<u64>) {
        self.0.retain(|entry| range.contains(&entry.log_id.index));
    }

    /// Drops old entries before the index `end`, which must all be flushed.
    pub fn trim_before(&mut self, end: u64) {
        let older = self.0.iter().rev().filter(|entry| entry.log_id.index < end);
        let mut first = end;
        let mut bytes = 0;
        for entry in older.take(KEPT_ENTRIES_MAX) {
            bytes += payload_bytes(entry);
            if bytes > KEPT_BYTES_MAX {
                break;
            }
            first = entry.log_id.index;
        }

        self.keep_only(first..u64::MAX);
    }
}

/// The size of an entry's transactions.
pub fn payload_bytes(entry: &Entry) -> u64 {
    let EntryPayload::Normal(proposal) = &entry.payload else {
        return 0;
    };
    proposal.txns.iter().map(|txn| txn_bytes(txn) as u64).sum()
}
