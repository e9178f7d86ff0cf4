//! Reads the entries of an untrusted tar stream in bounded memory.

use std::cell::Cell;
use std::io::{self, Read};

/// Maximum size of the headers that describe the next entry (long names, PAX records with attributes): Linux allows 64
/// KiB per attribute, and the tar reader holds them in memory.
const HEADER_BYTES_MAX: u64 = 1024 * 1024;

/// The bytes that an archive may still read.
pub struct HeaderLimit(Cell<u64>);

impl Default for HeaderLimit {
    fn default() -> HeaderLimit {
        HeaderLimit(Cell::new(u64::MAX))
    }
}

impl HeaderLimit {
    pub fn reader<R: Read>(&self, stream: R) -> LimitedReader<'_, R> {
        LimitedReader {
            inner: stream,
            left: &self.0,
        }
    }

    /// The next entry of an archive on [`HeaderLimit::reader`]. Unread data of the entry before counts as headers.
    pub fn next<T>(&self, entries: &mut impl Iterator<Item = T>) -> Option<T> {
        self.0.set(HEADER_BYTES_MAX);
        let entry = entries.next();
        self.0.set(u64::MAX);
        entry
    }
}

/// A reader that fails after `left` bytes. The tar crate reads the headers of the next entry into memory without a
/// limit of its own.
pub struct LimitedReader<'a, R> {
    inner: R,
    left: &'a Cell<u64>,
}

impl<R: Read> Read for LimitedReader<'_, R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.left.get() == 0 {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("a name or attribute is longer than {HEADER_BYTES_MAX} bytes"),
            ));
        }
        let count = self.inner.read(buf)?;
        self.left.set(self.left.get().saturating_sub(count as u64));
        Ok(count)
    }
}
