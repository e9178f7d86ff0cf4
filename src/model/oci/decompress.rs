//! One reader for plain, gzip and zstd streams, which are detected by their first bytes.
//!
//! The media type is ignored, as docker and containerd do, because registries have layers with wrong types.
//! zstd:chunked is plain zstd of many frames with skippable ones between them.

use super::zstd::ZstdReader;
use flate2::bufread::MultiGzDecoder;
use std::io::{self, BufRead, BufReader, Read};

const BUFFER_BYTES: usize = 64 * 1024;

/// Decompresses `inner`, or returns it as is if it is not compressed.
pub fn decompress<'a, R: Read + 'a>(inner: R) -> io::Result<Box<dyn Read + 'a>> {
    let inner = PeekedReader::new(BufReader::with_capacity(BUFFER_BYTES, inner))?;
    Ok(match inner.start {
        [0x1f, 0x8b, _, _] => Box::new(MultiGzDecoder::new(inner)),
        // A frame, or a skippable frame before it (RFC 8878, 3.1).
        [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => {
            Box::new(ZstdReader::new(inner))
        }
        _ => Box::new(inner),
    })
}

/// A reader that returns its peeked first bytes again.
struct PeekedReader<R> {
    start: [u8; 4],
    start_length: usize,
    at: usize,
    inner: R,
}

impl<R: BufRead> PeekedReader<R> {
    fn new(mut inner: R) -> io::Result<PeekedReader<R>> {
        let mut start = [0; 4];
        let filled = super::buffers::fill(&mut inner, &mut start)?;
        Ok(PeekedReader {
            start,
            start_length: filled,
            at: 0,
            inner,
        })
    }
}

impl<R: BufRead> Read for PeekedReader<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if let Some(mut peeked @ [_, ..]) = self.start.get(self.at..self.start_length) {
            let count = peeked.read(buf)?;
            self.at += count;
            return Ok(count);
        }
        self.inner.read(buf)
    }
}

impl<R: BufRead> BufRead for PeekedReader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if let Some(peeked @ [_, ..]) = self.start.get(self.at..self.start_length) {
            return Ok(peeked);
        }
        self.inner.fill_buf()
    }

    fn consume(&mut self, amount: usize) {
        if self.at < self.start_length {
            self.at += amount;
        } else {
            self.inner.consume(amount);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn all(bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        decompress(bytes)?.read_to_end(&mut out)?;
        Ok(out)
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn zstd(bytes: &[u8]) -> Vec<u8> {
        ruzstd::encoding::compress_to_vec(bytes, ruzstd::encoding::CompressionLevel::Fastest)
    }

    #[test]
    fn every_format_is_decompressed() {
        let data: Vec<u8> = (0..200_000_u32)
            .flat_map(|n| (n / 7).to_le_bytes())
            .collect();
        let two = [&data[..], &data[..]].concat();
        let skippable = [0x50, 0x2a, 0x4d, 0x18, 3, 0, 0, 0, 1, 2, 3];
        for (form, bytes, expected) in [
            ("plain", data.clone(), &data),
            ("gzip", gzip(&data), &data),
            (
                "two gzip members",
                [gzip(&data), gzip(&data)].concat(),
                &two,
            ),
            ("zstd", zstd(&data), &data),
            ("two zstd frames", [zstd(&data), zstd(&data)].concat(), &two),
            (
                "zstd, then a skippable frame",
                [&zstd(&data)[..], &skippable].concat(),
                &data,
            ),
            (
                "a skippable frame first",
                [&skippable[..], &zstd(&data)].concat(),
                &data,
            ),
        ] {
            assert!(all(&bytes).unwrap() == *expected, "{form}");
        }
        assert_eq!(all(b"").unwrap(), b"");
        assert_eq!(all(b"abc").unwrap(), b"abc");
    }

    #[test]
    fn truncation_a_wrong_trailer_and_trailing_bytes_of_gzip_are_errors() {
        let stream = gzip(&b"layer".repeat(100));
        for length in 2..stream.len() {
            assert!(all(&stream[..length]).is_err(), "{length} bytes");
        }

        for from_end in 1..=8 {
            let mut damaged = stream.clone();
            damaged[stream.len() - from_end] ^= 1;
            assert!(all(&damaged).is_err(), "{from_end}");
        }

        assert!(all(&[&stream[..], b"more"].concat()).is_err());
    }

    #[test]
    fn a_truncated_stream_is_an_error() {
        let data = vec![7; 100_000];
        for bytes in [gzip(&data), zstd(&data)] {
            assert!(all(&bytes[..bytes.len() - 5]).is_err());
        }
    }
}
