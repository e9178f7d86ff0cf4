//! Decides which files of a damaged log to keep. Pure.

use std::ops::Range;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Salvage {
    /// The positions of the files to keep. They continue each other.
    pub keep: Range<usize>,
    /// Entries that are missing between the state and those files.
    pub gap: u64,
    /// Entries that are missing after them.
    pub tail: u64,
}

impl Salvage {
    pub fn lost(&self) -> u64 {
        self.gap + self.tail
    }
}

/// `files`: the readable entries of each file. `needed`: the first entry that the state lacks. `known_end`: the log had
/// all entries before this one.
pub fn salvage(files: &[Range<u64>], needed: u64, known_end: u64) -> Salvage {
    let end = files.last().map_or(0, |file| file.end).max(known_end);
    let mut position = 0;
    for run in files.chunk_by(|file, next| file.end == next.start) {
        let keep = position..position + run.len();
        position = keep.end;
        let (Some(first), Some(last)) = (run.first(), run.last()) else {
            continue;
        };
        if last.end > needed || (last.end == needed && position == files.len()) {
            return Salvage {
                keep,
                gap: first.start.saturating_sub(needed),
                tail: end.saturating_sub(last.end),
            };
        }
    }
    Salvage {
        keep: 0..0,
        gap: 0,
        tail: end.saturating_sub(needed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_that_the_state_lacks_count_as_lost() {
        let whole = [0..10, 10..20, 20..30];
        let holed = [0..4, 10..20, 20..30];
        for (files, needed, known_end, expected) in [
            (&whole[..], 15, 30, (0..3, 0, 0)),
            (&whole, 30, 0, (0..3, 0, 0)),
            (&whole, 15, 33, (0..3, 0, 3)),
            (&whole, 40, 40, (0..0, 0, 0)),
            (&whole[1..], 5, 30, (0..2, 5, 0)),
            (&holed, 12, 30, (1..3, 0, 0)),
            (&holed, 4, 30, (1..3, 6, 0)),
            (&holed, 2, 0, (0..1, 0, 26)),
            (&[], 7, 9, (0..0, 0, 2)),
        ] {
            let Salvage { keep, gap, tail } = salvage(files, needed, known_end);
            assert_eq!((keep, gap, tail), expected, "{files:?} from {needed}");
        }
    }
}
