//! Makes requests acceptable to the HTTP library whose `:authority` is the path of a socket.
//!
//! Many clients send it, among them those of device plugins, but it is not a valid authority (RFC 3986, section 3.2), and
//! `h2` refuses such requests (<https://github.com/hyperium/h2/pull/487>). Here its value is replaced by one of the same
//! encoded length, so that nothing else in the frame changes. A shorter entry in the receiver's table of headers (RFC
//! 7541, section 4.1) is only forgotten later than the sender expects.

use std::io;
use std::ops::Range;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy};

/// Length of the text with which a client begins (RFC 9113, section 3.4).
const PREFACE_BYTES: u64 = 24;
const FRAME_HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// Longer frames are refused anyway (RFC 9113, section 4.2).
const FRAME_BYTES_MAX: usize = 16_384;

const NAME: &[u8] = b":authority";
/// The same with Huffman's code (RFC 7541, appendix B).
const ENCODED_NAME: &[u8] = &[0xb8, 0x3b, 0x53, 0x39, 0xec, 0x32, 0x7d, 0x7f];
/// Its index in the table of common headers (RFC 7541, appendix A).
const NAME_INDEX: usize = 1;

/// Copies a client's connection until its end.
pub async fn copy_with_valid_authority(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    copy(&mut (&mut from).take(PREFACE_BYTES), &mut to).await?;
    loop {
        let mut head = [0; FRAME_HEAD_BYTES];
        from.read_exact(&mut head).await?;
        to.write_all(&head).await?;
        let [a, b, c, kind, flags, ..] = head;
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        if kind == HEADERS && length <= FRAME_BYTES_MAX {
            let mut payload = vec![0; length];
            from.read_exact(&mut payload).await?;
            let before = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
            if let Some(block) = payload.get_mut(before..) {
                replace_authority(block);
            }
            to.write_all(&payload).await?;
        } else {
            copy(&mut (&mut from).take(length as u64), &mut to).await?;
        }
    }
}

/// `None` if the block is malformed or continues in another frame.
fn replace_authority(block: &mut [u8]) -> Option<()> {
    let mut at = 0;
    loop {
        let first = *block.get(at)?;
        // RFC 7541, section 6: a whole header from the table, a new size of the table, or a name with a value.
        let name_bits = match first {
            0x80.. => {
                integer(block, &mut at, 7)?;
                continue;
            }
            0x40.. => 6,
            0x20.. => {
                integer(block, &mut at, 5)?;
                continue;
            }
            _ => 4,
        };
        let is_authority = match integer(block, &mut at, name_bits)? {
            0 => {
                let name = string(block, &mut at)?;
                [NAME, ENCODED_NAME].contains(&block.get(name)?)
            }
            index => index == NAME_INDEX,
        };
        let start = at;
        let value = string(block, &mut at)?;
        if is_authority {
            block.get_mut(value)?.fill(b'x');
            // Without Huffman's code.
            *block.get_mut(start)? &= 0x7f;
            return Some(());
        }
    }
}

/// RFC 7541, section 5.1.
fn integer(block: &[u8], at: &mut usize, bits: u32) -> Option<usize> {
    let mut next = || {
        let byte = usize::from(*block.get(*at)?);
        *at += 1;
        Some(byte)
    };
    let full = (1 << bits) - 1;
    let mut value = next()? & full;
    if value < full {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = next()?;
        value += (byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Where a string's bytes are (RFC 7541, section 5.2).
fn string(block: &[u8], at: &mut usize) -> Option<Range<usize>> {
    let length = integer(block, at, 7)?;
    let start = *at;
    *at += length;
    Some(start..*at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_authority_changes() {
        let long = [b"\x41\x7f\x49".as_slice(), &[b'/'; 200]].concat();
        let long_after = [b"\x41\x7f\x49".as_slice(), &[b'x'; 200]].concat();
        for (before, after) in [
            // :method POST, then the name by its index.
            (
                b"\x83\x41\x05/a/b/".as_slice(),
                b"\x83\x41\x05xxxxx".as_slice(),
            ),
            // A path, then the name as text, with an encoded value.
            (
                b"\x44\x02/a\x00\x0a:authority\x83\x01\x02\x03\x00\x01a\x01b",
                b"\x44\x02/a\x00\x0a:authority\x03xxx\x00\x01a\x01b",
            ),
            (&long, &long_after),
            (b"\x3f\x10\x83\x00\x01a\x01b", b"\x3f\x10\x83\x00\x01a\x01b"),
            (b"\x41\x05/a", b"\x41\x05/a"),
            (b"\x7f\xff\xff\xff\xff", b"\x7f\xff\xff\xff\xff"),
        ] {
            let mut block = before.to_vec();
            replace_authority(&mut block);
            assert_eq!(block, after);
        }
    }
}
