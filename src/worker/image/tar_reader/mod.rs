//! Reads a layer's tar stream in bounded memory: the formats V7, ustar, star, GNU and PAX.
//!
//! Images are made for Go's reader, which containerd uses. The tar crate differs from it: it splits PAX records at
//! newlines, requires the last file's padding, and believes the size of a link or directory.

mod header;
mod pax;
#[cfg(test)]
mod tests;

pub use header::{Header, Timestamp};

use coracle_oci::buffers::{at_most, fill};
use header::{BLOCK_BYTES, Block};
use std::io::{self, Read};
use tar::EntryType;

/// Maximum size of one entry's headers, which are held in memory. Linux allows 64 KiB for each attribute.
const HEADER_BYTES_MAX: u64 = 1024 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum TarError {
    #[error("a tar header has a wrong checksum")]
    Checksum,
    #[error("a tar header has an invalid number")]
    Number,
    #[error("a PAX record is malformed")]
    Record,
    #[error("a name or attribute is longer than {HEADER_BYTES_MAX} bytes")]
    HeadersTooLong,
    #[error("the tar archive ends within an entry")]
    Truncated,
}

impl From<TarError> for io::Error {
    fn from(error: TarError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// [`Read`] returns the content of the current entry. It never reads ahead, which `tar_record` relies on.
pub struct TarReader<R> {
    stream: R,
    content_left: u64,
    padding: u64,
    /// The size that the current entry states although its type has no content.
    stray_size: u64,
    header_bytes: u64,
}

impl<R: Read> TarReader<R> {
    pub fn new(stream: R) -> TarReader<R> {
        TarReader {
            stream,
            content_left: 0,
            padding: 0,
            stray_size: 0,
            header_bytes: 0,
        }
    }

    /// Skips the rest of the current entry. Returns `None` at the archive's end.
    pub fn next_entry(&mut self) -> io::Result<Option<Header>> {
        io::copy(self, &mut io::sink())?;
        let padding = std::mem::take(&mut self.padding);
        self.skip(padding)?;

        self.header_bytes = 0;
        let Some(header) = self.read_headers()? else {
            return Ok(None);
        };
        if header.has_content() {
            self.content_left = header.size;
            self.padding = padded(header.size) - header.size;
        } else {
            self.stray_size = header.size;
        }
        Ok(Some(header))
    }

    /// Reads an entry's header, and the extensions before and after it.
    fn read_headers(&mut self) -> io::Result<Option<Header>> {
        let (mut records, mut long_path, mut long_link) = (Vec::new(), Vec::new(), Vec::new());
        while let Some(block) = self.read_header_block()? {
            let mut header = block.parse()?;
            match header.kind {
                EntryType::XHeader => records = pax::parse(&self.read_extension(header.size)?)?,
                EntryType::GNULongName => long_path = self.read_extension(header.size)?,
                EntryType::GNULongLink => long_link = self.read_extension(header.size)?,
                kind => {
                    pax::apply(records, &mut header)?;
                    header.finish_names(&long_path, &long_link);
                    if kind == EntryType::GNUSparse {
                        header.sparse_map = Some(block.sparse_map(|| self.require_block())?);
                    }
                    return Ok(Some(header));
                }
            }
        }
        Ok(None)
    }

    fn read_header_block(&mut self) -> io::Result<Option<Block>> {
        let mut block = self.read_block()?;

        // Some writers state a size for a link or directory, and a few of those also write that much.
        let stray_size = std::mem::take(&mut self.stray_size);
        if stray_size > 0 && block.as_ref().is_some_and(|block| !block.is_header()) {
            self.skip(padded(stray_size) - BLOCK_BYTES as u64)?;
            block = self.read_block()?;
        }
        Ok(block.filter(|block| !block.is_zero()))
    }

    fn read_extension(&mut self, size: u64) -> io::Result<Vec<u8>> {
        let size = usize::try_from(size).map_err(|_| TarError::HeadersTooLong)?;
        let mut bytes = Vec::new();
        while bytes.len() < size {
            bytes.extend(self.require_block()?.0);
        }
        bytes.truncate(size);
        Ok(bytes)
    }

    fn require_block(&mut self) -> io::Result<Block> {
        Ok(self.read_block()?.ok_or(TarError::Truncated)?)
    }

    fn read_block(&mut self) -> io::Result<Option<Block>> {
        self.header_bytes += BLOCK_BYTES as u64;
        if self.header_bytes > HEADER_BYTES_MAX {
            return Err(TarError::HeadersTooLong.into());
        }

        let mut block = Block([0; BLOCK_BYTES]);
        match fill(&mut self.stream, &mut block.0)? {
            BLOCK_BYTES => Ok(Some(block)),
            _ if block.is_zero() => Ok(None),
            _ => Err(TarError::Truncated.into()),
        }
    }

    /// The stream may end here, because the layer's digest proves that it is complete.
    fn skip(&mut self, bytes: u64) -> io::Result<()> {
        io::copy(&mut (&mut self.stream).take(bytes), &mut io::sink()).map(drop)
    }
}

impl<R: Read> Read for TarReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.content_left).unwrap_or(usize::MAX);
        let buffer = at_most(buffer, left);
        if buffer.is_empty() {
            return Ok(0);
        }

        let count = self.stream.read(buffer)?;
        if count == 0 {
            return Err(TarError::Truncated.into());
        }
        self.content_left -= count as u64;
        Ok(count)
    }
}

/// Cannot overflow, because sizes are parsed as `i64`.
fn padded(size: u64) -> u64 {
    size.next_multiple_of(BLOCK_BYTES as u64)
}
