//! Reads into buffers without slicing by a count.

use std::io::{self, Read};

/// Reads once, and returns the bytes that were read: none at the end.
pub fn read_some<'a>(reader: &mut impl Read, buffer: &'a mut [u8]) -> io::Result<&'a [u8]> {
    let count = reader.read(buffer)?;
    buffer
        .get(..count)
        .ok_or_else(|| io::Error::other("a reader returned more bytes than requested"))
}

/// Reads until the buffer is full or the reader ends; returns the number of bytes.
pub fn fill(reader: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while let Some(free @ [_, ..]) = buffer.get_mut(filled..) {
        match reader.read(free)? {
            0 => break,
            count => filled += count,
        }
    }
    Ok(filled)
}

/// A reader that counts the bytes read.
pub struct CountingReader<R> {
    inner: R,
    bytes: u64,
}

impl<R: Read> CountingReader<R> {
    pub fn new(inner: R) -> CountingReader<R> {
        CountingReader { inner, bytes: 0 }
    }

    /// Reads to the end. Fails with `io::ErrorKind::FileTooLarge` after more than `bytes_max` bytes in total.
    pub fn drain(mut self, bytes_max: u64) -> io::Result<()> {
        let mut buffer = vec![0; 16 * 1024];
        while self.read(&mut buffer)? > 0 {
            if self.bytes > bytes_max {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
        }
        Ok(())
    }
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.bytes += count as u64;
        Ok(count)
    }
}

/// The buffer's first `bytes`, or all of it if it is shorter.
pub fn at_most(buffer: &mut [u8], bytes: usize) -> &mut [u8] {
    let bytes = bytes.min(buffer.len());
    buffer.get_mut(..bytes).unwrap_or_default()
}
