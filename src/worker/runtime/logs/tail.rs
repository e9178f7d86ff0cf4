//! Finds the start of a log's last lines.

use super::format::parse;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// Bytes read at a time, from the end.
const BLOCK_BYTES: usize = 16 * 1024;
/// Enough for a line's prefix: time, stream and tag.
const PREFIX_BYTES: usize = 96;

/// Where the last `wanted` lines of `file` start, and how many of them it has. Parts of one line count as one.
pub fn tail_start(file: &File, wanted: u64) -> io::Result<(u64, u64)> {
    let size = file.metadata()?.len();
    if wanted == 0 || size == 0 {
        return Ok((size, 0));
    }
    let mut found = 0;
    // The start of a part. It starts a line if the part before it was the last of its line.
    let mut candidate: Option<u64> = None;
    let mut end = size;
    let mut block = vec![0; BLOCK_BYTES];
    while end > 0 {
        let start = end.saturating_sub(BLOCK_BYTES as u64);
        let length = (end - start) as usize;
        block.truncate(length);
        file.read_exact_at(&mut block, start)?;
        for (at, byte) in block.iter().enumerate().rev() {
            if *byte != b'\n' {
                continue;
            }
            let begin = start + at as u64 + 1;
            if let Some(part_start) = candidate
                && is_last_part(file, begin, part_start)?
            {
                found += 1;
                if found == wanted {
                    return Ok((part_start, found));
                }
            }
            // No line starts after the file's last newline.
            candidate = (begin < size).then_some(begin);
        }
        end = start;
    }
    if let Some(begun) = candidate
        && is_last_part(file, 0, begun)?
    {
        found += 1;
        if found == wanted {
            return Ok((begun, found));
        }
    }
    Ok((0, found + 1))
}

/// Whether the part that starts at `begin` is the last of its line.
fn is_last_part(file: &File, begin: u64, end: u64) -> io::Result<bool> {
    let mut front = [0; PREFIX_BYTES];
    let length = usize::try_from(end - begin)
        .unwrap_or(PREFIX_BYTES)
        .min(PREFIX_BYTES);
    #[expect(
        clippy::indexing_slicing,
        reason = "the length is at most that of the array"
    )]
    let front = &mut front[..length];
    file.read_exact_at(front, begin)?;
    // Lines in another format have no parts.
    Ok(parse(front).is_none_or(|line| !line.partial))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn parts_count_as_one_line() {
        let lines = [
            "2016-10-06T00:17:09.669794202Z stdout F one\n",
            "2016-10-06T00:17:09.669794202Z stdout P two, \n",
            "2016-10-06T00:17:09.669794202Z stdout P and more, \n",
            "2016-10-06T00:17:09.669794202Z stdout F done\n",
            "2016-10-06T00:17:09.669794202Z stdout F three\n",
            "2016-10-06T00:17:09.669794202Z stdout P four, not whole\n",
        ];
        let mut file = tempfile::tempfile().unwrap();
        let mut begins = vec![0];
        for line in lines {
            file.write_all(line.as_bytes()).unwrap();
            begins.push(begins[begins.len() - 1] + line.len() as u64);
        }
        for (wanted, begin, found) in [
            (0, begins[6], 0),
            (1, begins[5], 1),
            (2, begins[4], 2),
            (3, begins[1], 3),
            (4, 0, 4),
            (9, 0, 4),
        ] {
            assert_eq!(
                tail_start(&file, wanted).unwrap(),
                (begin, found),
                "{wanted}"
            );
        }
    }
}
