//! Decodes zstd streams of any number of frames (RFC 8878), with a memory limit for all streams together.
//!
//! Decoding a frame needs its window in memory. Most builders use windows of 2 to 8 MiB, buildkit's levels from 10 on
//! use 32. A layer whose window exceeds the remaining memory waits for the layers being decoded.

use parking_lot::{Condvar, Mutex};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use std::io::{self, BufRead, Read};

/// Maximum window: that of `zstd --long` and of level 22. zstd(1) itself decodes larger ones only on request.
const WINDOW_BYTES_MAX: u64 = 128 * 1024 * 1024;

/// The decoder has two blocks of 128 KiB in addition to its window.
const BLOCKS_BYTES: u64 = 256 * 1024;

/// Memory for all windows of this process: one of 8 MiB, or three of 2 MiB, zstd's default. A larger window is decoded
/// alone. The card or the network limits the speed of unpacking, so waiting costs little.
const MEMORY_BYTES_MAX: u64 = 8 * 1024 * 1024 + BLOCKS_BYTES;

/// Memory that a large window leaves for the rest of the node.
const RESERVE_BYTES: u64 = 32 * 1024 * 1024;

const SKIPPABLE: std::ops::RangeInclusive<u32> = 0x184D_2A50..=0x184D_2A5F;
const FRAME: u32 = 0xFD2F_B528;

static MEMORY_LIMIT: MemoryLimit = MemoryLimit {
    free: Mutex::new(MEMORY_BYTES_MAX),
    returned: Condvar::new(),
};

struct MemoryLimit {
    free: Mutex<u64>,
    returned: Condvar,
}

impl MemoryLimit {
    /// Waits until this many bytes are free. A waiting stream holds no memory, so this cannot deadlock.
    fn acquire(&'static self, bytes: u64) -> MemoryPermit {
        let bytes = bytes.min(MEMORY_BYTES_MAX);
        let mut free = self.free.lock();
        while *free < bytes {
            self.returned.wait(&mut free);
        }
        *free -= bytes;
        MemoryPermit { limit: self, bytes }
    }
}

struct MemoryPermit {
    limit: &'static MemoryLimit,
    bytes: u64,
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        let mut free = self.limit.free.lock();
        *free += self.bytes;
        self.limit.returned.notify_all();
    }
}

/// Reads all frames of a stream. ruzstd's own reader stops after the first one and has no shared memory limit.
pub(super) struct ZstdReader<R> {
    source: R,
    /// The decoder with its memory permit. Dropped before a larger permit is requested.
    decoder: Option<(Box<FrameDecoder>, MemoryPermit)>,
    in_frame: bool,
}

impl<R: BufRead> ZstdReader<R> {
    pub fn new(source: R) -> ZstdReader<R> {
        ZstdReader {
            source,
            decoder: None,
            in_frame: false,
        }
    }

    /// Moves to the next frame with data; false at the end of the stream.
    fn next_frame(&mut self) -> io::Result<bool> {
        while !self.source.fill_buf()?.is_empty() {
            let mut magic = [0; 4];
            self.source.read_exact(&mut magic)?;
            let number = u32::from_le_bytes(magic);
            if SKIPPABLE.contains(&number) {
                let mut length = [0; 4];
                self.source.read_exact(&mut length)?;
                let length = u64::from(u32::from_le_bytes(length));
                let mut frame = (&mut self.source).take(length);
                if io::copy(&mut frame, &mut io::sink())? < length {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                continue;
            }
            if number != FRAME {
                return Err(invalid("it has invalid data after a zstd frame".to_owned()));
            }
            self.begin_frame(magic)?;
            return Ok(true);
        }
        Ok(false)
    }

    fn begin_frame(&mut self, magic: [u8; 4]) -> io::Result<()> {
        let mut header = magic.to_vec();
        let window = read_header(&mut self.source, &mut header)?;
        if window > WINDOW_BYTES_MAX {
            return Err(invalid(format!(
                "its zstd window of {window} bytes is larger than {WINDOW_BYTES_MAX}"
            )));
        }
        let needed = window.next_power_of_two() + BLOCKS_BYTES;
        if needed > MEMORY_BYTES_MAX
            && coracle_host::memory_available()
                .is_some_and(|available| available < needed + RESERVE_BYTES)
        {
            return Err(io::Error::new(
                io::ErrorKind::OutOfMemory,
                format!(
                    "its zstd window takes {needed} bytes of memory, more than this machine has free; build the image with a lower compression level"
                ),
            ));
        }
        if self
            .decoder
            .as_ref()
            .is_none_or(|(_, grant)| grant.bytes < needed)
        {
            self.decoder = None;
            let grant = MEMORY_LIMIT.acquire(needed);
            let mut decoder = Box::new(FrameDecoder::new());
            decoder.set_max_window_size(WINDOW_BYTES_MAX);
            // For a decoder's first frame the window would grow by doubling and fragment the heap. For the second frame
            // it is allocated at once, so read the header twice.
            decoder.reset(&header[..]).map_err(io::Error::other)?;
            self.decoder = Some((decoder, grant));
        }
        if let Some((decoder, _)) = &mut self.decoder {
            decoder
                .reset((&header[..]).chain(&mut self.source))
                .map_err(io::Error::other)?;
        }
        Ok(())
    }
}

/// Reads the rest of a frame's header after its magic number into `header`; returns the window size (RFC 8878,
/// 3.1.1.1).
fn read_header(source: &mut impl Read, header: &mut Vec<u8>) -> io::Result<u64> {
    let mut next = |count: usize| -> io::Result<u64> {
        let mut bytes = [0; 8];
        let field = super::buffers::at_most(&mut bytes, count);
        source.read_exact(field)?;
        header.extend_from_slice(field);
        Ok(u64::from_le_bytes(bytes))
    };
    let descriptor = next(1)?;
    let is_single = descriptor & 0x20 != 0;
    let window = if is_single { 0 } else { next(1)? };
    // The dictionary's ID has 0, 1, 2 or 4 bytes.
    next((1 << (descriptor & 3)) / 2)?;
    let size_bytes = match (descriptor >> 6, is_single) {
        (0, false) => 0,
        (0, true) => 1,
        (1, _) => 2,
        (2, _) => 4,
        _ => 8,
    };
    let size = next(size_bytes)?;
    if is_single {
        return Ok(size + if size_bytes == 2 { 256 } else { 0 });
    }
    let base = 1_u64 << (10 + (window >> 3));
    Ok(base + base / 8 * (window & 7))
}

fn invalid(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

impl<R: BufRead> Read for ZstdReader<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            if self.in_frame
                && let Some((decoder, _)) = &mut self.decoder
            {
                while decoder.can_collect() == 0 && !decoder.is_finished() {
                    decoder
                        .decode_blocks(&mut self.source, BlockDecodingStrategy::UptoBlocks(1))
                        .map_err(io::Error::other)?;
                }
                let count = decoder.read(buf)?;
                if count > 0 || buf.is_empty() {
                    return Ok(count);
                }
                self.in_frame = false;
            }
            if !self.next_frame()? {
                // Release the memory at the end of the stream, although the reader may live longer.
                self.decoder = None;
                return Ok(0);
            }
            self.in_frame = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_are_read_from_the_header() {
        for (header, window) in [
            // Descriptor, window descriptor.
            (vec![0x00, 0x00], 1024),
            (vec![0x00, 0x58], 2 * 1024 * 1024),
            (vec![0x04, 0x6c], 12 * 1024 * 1024),
            // Single segment: the window is the content's size.
            (vec![0x20, 200], 200),
            (vec![0x60, 1, 0], 257),
            (vec![0xa0, 0, 0, 1, 0], 65_536),
            // With a dictionary ID between the fields.
            (vec![0x01, 0x08, 9], 2048),
        ] {
            let mut copy = Vec::new();
            assert_eq!(read_header(&mut &header[..], &mut copy).unwrap(), window);
            assert_eq!(copy, header);
        }
        assert!(read_header(&mut &[0x00][..], &mut Vec::new()).is_err());
    }

    /// `--long` and `--ultra -22` use 128 MiB; pages that are never written use no memory.
    #[test]
    fn the_largest_default_window_is_accepted() {
        // One raw block of one byte, the last one.
        let frame = [0x28, 0xb5, 0x2f, 0xfd, 0x00, 17 << 3, 0x09, 0, 0, 7];
        let mut data = Vec::new();
        ZstdReader::new(&frame[..]).read_to_end(&mut data).unwrap();
        assert_eq!(data, [7]);
    }

    #[test]
    fn an_oversized_window_is_refused() {
        let frame = [0x28, 0xb5, 0x2f, 0xfd, 0x00, 0xf8, 1, 0, 0];
        let error = ZstdReader::new(&frame[..]).read(&mut [0; 9]).unwrap_err();
        assert!(error.to_string().contains("window"), "{error}");
    }

    #[test]
    fn dropped_permits_are_returned() {
        let large = MEMORY_LIMIT.acquire(u64::MAX);
        let waiting = std::thread::spawn(|| MEMORY_LIMIT.acquire(1).bytes);
        drop(large);
        assert_eq!(waiting.join().unwrap(), 1);
    }
}
