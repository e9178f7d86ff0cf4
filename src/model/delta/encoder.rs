//! Finds the parts of a chunk that the old version has, or nearly has.

use crate::{Base, ENCODED_BYTES_MAX};
use coracle_object::varint;
use flate2::Compression;
use flate2::write::DeflateEncoder;
use std::io::{self, Write};

/// At most 4 MiB. A larger base gets fewer samples for its size.
const SAMPLES_MAX: u64 = 1 << 19;
const SAMPLE_DISTANCE_MIN: u64 = 8;
/// An entry of the table has the offset in these bits, and a part of the hash above.
const OFFSET_MASK: u64 = (1 << 40) - 1;
/// A match scores 1 for an equal byte and loses 1 for another. It ends at its best score, once it has lost this much of it.
const LOSS_MAX: isize = 48;
/// A match with a lower score costs more than it saves.
const SCORE_MIN: isize = 32;
const READ_BYTES: usize = 4096;

/// A hash of the last 16 bytes.
#[derive(Default)]
struct Window(u128);

impl Window {
    fn push(&mut self, byte: u8) -> u64 {
        self.0 = self.0 << 8 | u128::from(byte);
        let mixed = (self.0 as u64)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(31)
            ^ (self.0 >> 64) as u64;
        (mixed ^ mixed >> 29)
            .wrapping_add(1)
            .wrapping_mul(0xbf58_476d_1ce4_e5b9)
    }
}

pub struct Encoder<B> {
    base: B,
    /// Where samples end. The content chooses them, so both versions have the same.
    table: Vec<u64>,
    /// A hash up to this marks a sample.
    threshold: u64,
    /// Where the last match would go on at the start of the next chunk.
    expected: u64,
}

#[derive(Default)]
struct Sections {
    steps: Vec<u8>,
    differences: Vec<u8>,
    new: Vec<u8>,
    /// The end of the last match in the base.
    offset: u64,
}

impl<B: Base> Encoder<B> {
    /// Reads the whole base. `tick` is called often meanwhile, and may end that.
    pub fn new(base: B, tick: &mut dyn FnMut() -> io::Result<()>) -> io::Result<Encoder<B>> {
        let bytes = base.bytes().min(OFFSET_MASK);
        let slots = (bytes / SAMPLE_DISTANCE_MIN)
            .clamp(1, SAMPLES_MAX)
            .next_power_of_two();
        let threshold = u64::MAX / (bytes / slots).max(SAMPLE_DISTANCE_MIN);
        let mut encoder = Encoder {
            base,
            table: vec![0; slots as usize],
            threshold,
            expected: 0,
        };
        let (mut window, mut buffer) = (Window::default(), vec![0; 64 << 10]);
        for start in (0..bytes).step_by(buffer.len()) {
            buffer.truncate(usize::try_from(bytes - start).unwrap_or(usize::MAX));
            encoder.base.read_at(&mut buffer, start)?;
            for (end, byte) in (start + 1..).zip(&buffer) {
                if let Some((slot, mark)) = encoder.sample(window.push(*byte)) {
                    *slot = mark | end;
                }
            }
            tick()?;
        }
        Ok(encoder)
    }

    fn sample(&mut self, hash: u64) -> Option<(&mut u64, u64)> {
        if hash > self.threshold {
            return None;
        }
        let hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        let slot = (hash >> 20) as usize & (self.table.len() - 1);
        Some((self.table.get_mut(slot)?, hash & !OFFSET_MASK))
    }

    /// The length and the score of the best match of `new` that begins at `offset`, or ends there.
    fn extend(&mut self, new: &[u8], offset: u64, is_forward: bool) -> io::Result<(usize, isize)> {
        let room = if is_forward {
            self.base.bytes().saturating_sub(offset)
        } else {
            offset
        };
        let limit = usize::try_from(room).unwrap_or(usize::MAX).min(new.len());
        let (mut best, mut score, mut buffer) = ((0, 0), 0, [0; READ_BYTES]);
        for done in (0..limit).step_by(READ_BYTES) {
            let old = buffer.split_at_mut(READ_BYTES.min(limit - done)).0;
            self.base.read_at(
                old,
                if is_forward {
                    offset + done as u64
                } else {
                    offset - (done + old.len()) as u64
                },
            )?;
            if !is_forward {
                old.reverse();
            }
            for (at, byte) in (done..).zip(&*old) {
                score += if new.get(if is_forward { at } else { new.len() - 1 - at }) == Some(byte)
                {
                    1
                } else {
                    -1
                };
                if score > best.1 {
                    best = (at + 1, score);
                } else if score < best.1 - LOSS_MAX {
                    return Ok(best);
                }
            }
        }
        Ok(best)
    }

    /// `chunk` has at most [`CHUNK_BYTES`](crate::CHUNK_BYTES).
    pub fn encode(&mut self, chunk: &[u8]) -> io::Result<Vec<u8>> {
        let (mut sections, mut window, mut rest) = (Sections::default(), Window::default(), chunk);
        // A place in `rest`, and the one in the base that may correspond to it.
        let mut candidate = Some((0, self.expected.min(self.base.bytes())));
        while let Some((mut at, offset)) = candidate {
            let (before, after) = rest.split_at(at);
            let (back, ahead) = (
                self.extend(before, offset, false)?,
                self.extend(after, offset, true)?,
            );
            if back.1 + ahead.1 >= SCORE_MIN {
                let (covered, later) = rest.split_at(at + ahead.0);
                let (new, matched) = covered.split_at(at - back.0);
                sections.add(&mut self.base, new, matched, offset - back.0 as u64)?;
                (rest, at) = (later, 0);
            }
            candidate = rest.iter().enumerate().skip(at).find_map(|(at, byte)| {
                let (slot, mark) = self.sample(window.push(*byte))?;
                (*slot & !OFFSET_MASK == mark).then_some((at + 1, *slot & OFFSET_MASK))
            });
        }
        self.expected = sections.offset + rest.len() as u64;
        sections.add(&mut self.base, rest, &[], sections.offset)?;
        if sections.steps.len() + sections.differences.len() + sections.new.len()
            > ENCODED_BYTES_MAX * 3 / 4
        {
            sections = Sections::default();
            sections.add(&mut self.base, chunk, &[], 0)?;
        }
        let (mut head, mut out) = (
            Vec::new(),
            DeflateEncoder::new(Vec::new(), Compression::default()),
        );
        varint::write(&mut head, sections.steps.len() as u64);
        varint::write(&mut head, sections.differences.len() as u64);
        out.write_all(&head)?;
        for section in [sections.steps, sections.differences, sections.new] {
            out.write_all(&section)?;
            // A large section gets codes of its own.
            if section.len() > 1000 {
                out.flush()?;
            }
        }
        out.finish()
    }
}

impl Sections {
    fn add(
        &mut self,
        base: &mut dyn Base,
        new: &[u8],
        matched: &[u8],
        offset: u64,
    ) -> io::Result<()> {
        let jump = offset.wrapping_sub(self.offset).cast_signed();
        for number in [
            new.len() as u64,
            matched.len() as u64,
            (jump << 1 ^ jump >> 63).cast_unsigned(),
        ] {
            varint::write(&mut self.steps, number);
        }
        self.new.extend_from_slice(new);
        self.offset = offset + matched.len() as u64;
        let mut differences = vec![0; matched.len()];
        base.read_at(&mut differences, offset)?;
        differences
            .iter_mut()
            .zip(matched)
            .for_each(|(old, new)| *old = new.wrapping_sub(*old));
        let mut rest = differences.as_slice();
        while !rest.is_empty() {
            let (equal, after) = rest.split_at(rest.iter().take_while(|byte| **byte == 0).count());
            let (differing, after) =
                after.split_at(after.iter().take_while(|byte| **byte != 0).count());
            varint::write(&mut self.steps, equal.len() as u64);
            varint::write(&mut self.steps, differing.len() as u64);
            self.differences.extend_from_slice(differing);
            rest = after;
        }
        Ok(())
    }
}
