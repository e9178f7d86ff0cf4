//! Reads log entries: the newest ones from memory, and the others from the files.

use super::{Log, records};
use crate::Types;
use crate::types::{Entry, Vote};
use openraft::RaftLogReader;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

/// Limit of the entries in one message, unless a single entry is longer.
const MESSAGE_BYTES: u64 = 512 * 1024;

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };

        let (recent, files_end) = self.read_recent(from..to, u64::MAX);
        if from >= files_end {
            return Ok(recent);
        }

        let mut entries = self.read_files(from..files_end, None).await?;
        entries.extend(recent);
        Ok(entries)
    }

    /// Returns as many entries as fit into one message, but at least one.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let (recent, files_end) = self.read_recent(start..end, MESSAGE_BYTES);
        if start >= files_end {
            return Ok(recent);
        }
        self.read_files(start..files_end, Some(MESSAGE_BYTES)).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.vote().map_err(io::Error::other)
    }
}

impl Log {
    /// Returns the part of `range` that is in memory, and the index at which it begins.
    fn read_recent(&self, range: Range<u64>, bytes_max: u64) -> (Vec<Entry>, u64) {
        let tail = self.tail();
        let first = tail.recent.first_index().unwrap_or(u64::MAX).min(range.end);
        (tail.recent.get(range, bytes_max), first)
    }

    async fn read_files(
        &self,
        range: Range<u64>,
        bytes_max: Option<u64>,
    ) -> io::Result<Vec<Entry>> {
        let keys = Arc::clone(&self.keys);
        let reading = self.with_segments(move |files| {
            let end = bytes_max.map_or(range.end, |bytes| {
                files.end_within(range.start, range.end, bytes)
            });
            let payloads = files.read(range.start, end)?.into_iter();
            payloads.map(|bytes| records::read(&keys, bytes)).collect()
        });
        reading.await.map_err(io::Error::other)
    }
}
