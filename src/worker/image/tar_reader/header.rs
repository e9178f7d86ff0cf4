//! The fields of a header block (POSIX pax, "ustar Interchange Format"; GNU tar manual, "Basic Tar Format").

use super::TarError;
use super::pax::Record;
use std::io;
use std::ops::Range;
use tar::EntryType;

pub const BLOCK_BYTES: usize = 512;

const NAME: Range<usize> = 0..100;
const MODE: Range<usize> = 100..108;
const UID: Range<usize> = 108..116;
const GID: Range<usize> = 116..124;
const SIZE: Range<usize> = 124..136;
const MTIME: Range<usize> = 136..148;
const CHECKSUM: Range<usize> = 148..156;
const TYPE: usize = 156;
const LINK: Range<usize> = 157..257;
const MAGIC: Range<usize> = 257..263;
const MAJOR: Range<usize> = 329..337;
const MINOR: Range<usize> = 337..345;
const PREFIX: Range<usize> = 345..500;

const STAR_PREFIX: Range<usize> = 345..476;
const STAR_MAGIC: Range<usize> = 508..512;

const GNU_ATIME: Range<usize> = 345..357;
const GNU_REAL_SIZE: Range<usize> = 483..495;
/// The byte after each part of a sparse map says whether another block follows.
const GNU_SPARSE_MAP: Range<usize> = 386..482;
const GNU_SPARSE_MAP_CONTINUED: Range<usize> = 0..504;
const GNU_SPARSE_NUMBER_BYTES: usize = 12;

/// An entry's header with its extensions applied.
#[derive(Debug)]
pub struct Header {
    pub kind: EntryType,
    pub path: Vec<u8>,
    pub link: Vec<u8>,
    pub mode: i64,
    pub uid: i64,
    pub gid: i64,
    pub size: u64,
    pub time: Timestamp,
    /// Major and minor number.
    pub device: (i64, i64),
    pub records: Vec<Record>,
    pub sparse_map: Option<SparseMap>,
    /// V7 has one type for files and directories.
    is_untyped: bool,
}

/// Time since the epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Timestamp {
    pub seconds: i64,
    pub nanoseconds: i32,
}

/// A sparse file in the GNU format.
#[derive(Debug)]
pub struct SparseMap {
    pub size: u64,
    /// Offset and length of each segment, in turn.
    pub numbers: Vec<u64>,
}

impl Header {
    pub(super) fn has_content(&self) -> bool {
        use EntryType::{Block, Char, Directory, Fifo, Link, Symlink};
        !matches!(self.kind, Block | Char | Directory | Fifo | Link | Symlink)
    }

    /// Applies GNU's long names, which are empty if absent.
    pub(super) fn finish_names(&mut self, long_path: &[u8], long_link: &[u8]) {
        for (name, long) in [(&mut self.path, long_path), (&mut self.link, long_link)] {
            if let long @ [_, ..] = until_nul(long) {
                *name = long.to_vec();
            }
        }
        if self.is_untyped && self.path.ends_with(b"/") {
            self.kind = EntryType::Directory;
        }
    }
}

pub struct Block(pub [u8; BLOCK_BYTES]);

impl Block {
    pub fn is_zero(&self) -> bool {
        self.0 == [0; BLOCK_BYTES]
    }

    /// Verifies the checksum, for which some writers add signed bytes.
    pub fn is_header(&self) -> bool {
        let sum = |value: fn(u8) -> i64| {
            let of = |bytes: &[u8]| bytes.iter().copied().map(value).sum::<i64>();
            of(&self.0) - of(self.field(CHECKSUM)) + of(&[b' '; 8])
        };
        self.number(CHECKSUM).is_ok_and(|stated| {
            stated == sum(i64::from) || stated == sum(|byte| byte.cast_signed().into())
        })
    }

    pub fn parse(&self) -> Result<Header, TarError> {
        if !self.is_header() {
            return Err(TarError::Checksum);
        }

        let kind = EntryType::new(self.0[TYPE]);
        let device = match kind {
            EntryType::Char | EntryType::Block => (self.number(MAJOR)?, self.number(MINOR)?),
            _ => (0, 0),
        };
        Ok(Header {
            kind,
            path: self.path(),
            link: until_nul(self.field(LINK)).to_vec(),
            mode: self.number(MODE)?,
            uid: self.number(UID)?,
            gid: self.number(GID)?,
            size: to_size(self.number(SIZE)?)?,
            time: Timestamp {
                seconds: self.number(MTIME)?,
                nanoseconds: 0,
            },
            device,
            records: Vec::new(),
            sparse_map: None,
            is_untyped: self.0[TYPE] == 0,
        })
    }

    fn path(&self) -> Vec<u8> {
        let prefix = match self.field(MAGIC) {
            b"ustar\0" if self.field(STAR_MAGIC) == b"tar\0" => self.field(STAR_PREFIX),
            b"ustar\0" => self.field(PREFIX),
            // Go before 1.8 wrote a prefix where the GNU format has times.
            b"ustar " if self.number(GNU_ATIME).is_err() => self.field(PREFIX),
            _ => &[],
        };
        let name = until_nul(self.field(NAME));
        match until_nul(prefix) {
            [] => name.to_vec(),
            prefix => [prefix, b"/", name].concat(),
        }
    }

    /// Reads the map that begins in this header and may continue in further blocks.
    pub fn sparse_map(&self, mut next: impl FnMut() -> io::Result<Block>) -> io::Result<SparseMap> {
        let size = to_size(self.number(GNU_REAL_SIZE)?)?;
        let mut numbers = Vec::new();
        let mut continues = self.add_segments(GNU_SPARSE_MAP, &mut numbers)?;
        while continues {
            continues = next()?.add_segments(GNU_SPARSE_MAP_CONTINUED, &mut numbers)?;
        }
        Ok(SparseMap { size, numbers })
    }

    /// Returns whether the map continues.
    fn add_segments(&self, map: Range<usize>, numbers: &mut Vec<u64>) -> Result<bool, TarError> {
        let continues = self.0.get(map.end) != Some(&0);
        let segments = self.field(map).chunks(2 * GNU_SPARSE_NUMBER_BYTES);
        for segment in segments.take_while(|segment| !segment.starts_with(&[0])) {
            for field in segment.chunks(GNU_SPARSE_NUMBER_BYTES) {
                numbers.push(to_size(parse_number(field).ok_or(TarError::Number)?)?);
            }
        }
        Ok(continues)
    }

    fn field(&self, range: Range<usize>) -> &[u8] {
        self.0.get(range).unwrap_or_default()
    }

    fn number(&self, range: Range<usize>) -> Result<i64, TarError> {
        parse_number(self.field(range)).ok_or(TarError::Number)
    }
}

pub fn to_size(number: i64) -> Result<u64, TarError> {
    u64::try_from(number).map_err(|_| TarError::Number)
}

/// Octal digits, or two's complement after a leading one bit. A blank field is zero.
fn parse_number(field: &[u8]) -> Option<i64> {
    if let [first @ 0x80..=0xff, rest @ ..] = field {
        let sign_extended = (first << 1).cast_signed() >> 1;
        return rest
            .iter()
            .try_fold(i64::from(sign_extended), |number, byte| {
                number.checked_mul(256)?.checked_add((*byte).into())
            });
    }

    let mut words = field.split(|byte| *byte == 0).map(<[u8]>::trim_ascii);
    let Some(digits) = words.find(|word| !word.is_empty()) else {
        return Some(0);
    };
    i64::from_str_radix(str::from_utf8(digits).ok()?, 8).ok()
}

fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}
