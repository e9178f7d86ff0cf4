//! Finds questions and records in DNS messages (RFC 1035, section 4). Records are not decoded, so unknown types pass
//! unchanged.

/// Bytes before the first question.
pub const HEADER_BYTES: usize = 12;
/// Type and class after a question's name.
const QUESTION_TAIL_BYTES: usize = 4;
/// Type, class, time to live and length after a record's name.
const RECORD_HEAD_BYTES: usize = 10;
/// Largest datagram that passes every path without fragmentation (<https://www.dnsflagday.net/2020/>).
pub const UDP_BYTES_MAX: u16 = 1232;
/// Longest name, including its final zero byte.
const NAME_BYTES_MAX: usize = 255;

/// Bits of the header's flags.
pub const RESPONSE: u16 = 0x8000;
pub const OPCODE: u16 = 0x7800;
pub const AUTHORITATIVE: u16 = 0x0400;
pub const TRUNCATED: u16 = 0x0200;
pub const RECURSION_DESIRED: u16 = 0x0100;
pub const RECURSION_AVAILABLE: u16 = 0x0080;
pub const CHECKING_DISABLED: u16 = 0x0010;
pub const RESPONSE_CODE: u16 = 0x000f;

/// Type of the EDNS record (RFC 6891).
pub const OPT: u16 = 41;
pub const SOA: u16 = 6;

/// The three sections of records, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Section {
    Answer,
    Authority,
    Additional,
}

const SECTIONS: [Section; 3] = [Section::Answer, Section::Authority, Section::Additional];

/// Position of a record in a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordPosition {
    pub section: Section,
    pub start: usize,
    pub kind: u16,
    /// Offset of its time to live (four bytes).
    pub ttl_at: usize,
    pub end: usize,
}

/// The message is shorter than its fields claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed DNS message: truncated, or with a wrong length or offset")]
pub struct Malformed;

pub fn u16_at(message: &[u8], at: usize) -> Option<u16> {
    let bytes = message.get(at..at.checked_add(2)?)?;
    Some(u16::from_be_bytes(bytes.try_into().ok()?))
}

pub fn u32_at(message: &[u8], at: usize) -> Option<u32> {
    let bytes = message.get(at..at.checked_add(4)?)?;
    Some(u32::from_be_bytes(bytes.try_into().ok()?))
}

/// Length of what [`push_opt`] appends.
pub const OPT_BYTES: usize = 11;

/// Appends our own EDNS record. The caller has to count it in the header.
pub fn push_opt(message: &mut Vec<u8>, code_high: u8, dnssec: bool) {
    let kind = OPT.to_be_bytes();
    let size = UDP_BYTES_MAX.to_be_bytes();
    message.extend([0, kind[0], kind[1], size[0], size[1]]);
    message.extend([code_high, 0, u8::from(dnssec) << 7, 0, 0, 0]);
}

/// End of the first question. Its name cannot be compressed, because no name precedes it.
pub fn question_end(message: &[u8]) -> Option<usize> {
    let mut at = HEADER_BYTES;
    loop {
        let length = usize::from(*message.get(at)?);
        at += 1 + length;
        if length == 0 {
            break;
        }
        if length > 63 || at - HEADER_BYTES >= NAME_BYTES_MAX {
            return None;
        }
    }
    let end = at + QUESTION_TAIL_BYTES;
    (end <= message.len()).then_some(end)
}

/// End of the name at `at`. A compression pointer ends the name and is not followed.
fn name_end(message: &[u8], mut at: usize) -> Option<usize> {
    loop {
        let length = *message.get(at)?;
        match length {
            0 => return Some(at + 1),
            1..=63 => at += 1 + usize::from(length),
            0xc0.. => return (at + 2 <= message.len()).then_some(at + 2),
            _ => return None,
        }
    }
}

/// All records after the question, in order.
pub fn records(message: &[u8]) -> Result<Records<'_>, Malformed> {
    let count = |at| u16_at(message, at).ok_or(Malformed);
    Ok(Records {
        message,
        at: question_end(message).ok_or(Malformed)?,
        left: [count(6)?, count(8)?, count(10)?],
    })
}

/// Iterator of [`records`]; ends after the first error.
#[derive(Debug, Clone)]
pub struct Records<'a> {
    message: &'a [u8],
    at: usize,
    left: [u16; 3],
}

impl Records<'_> {
    fn read(&self, section: Section) -> Option<RecordPosition> {
        let head = name_end(self.message, self.at)?;
        let length = u16_at(self.message, head + 8)?;
        let end = head + RECORD_HEAD_BYTES + usize::from(length);
        (end <= self.message.len()).then_some(RecordPosition {
            section,
            start: self.at,
            kind: u16_at(self.message, head)?,
            ttl_at: head + 4,
            end,
        })
    }
}

impl Iterator for Records<'_> {
    type Item = Result<RecordPosition, Malformed>;

    fn next(&mut self) -> Option<Result<RecordPosition, Malformed>> {
        let now = self.left.iter().position(|left| *left > 0)?;
        let Some(record) = self.read(*SECTIONS.get(now)?) else {
            self.left = [0; 3];
            return Some(Err(Malformed));
        };
        *self.left.get_mut(now)? -= 1;
        self.at = record.end;
        Some(Ok(record))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A question for `a.`, and a record whose name points to the question's.
    fn message() -> Vec<u8> {
        let mut message = vec![0, 1, 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
        message.extend([1, b'a', 0, 0, 1, 0, 1]);
        message.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 10, 0, 0, 1]);
        message
    }

    #[test]
    fn finds_records() {
        let message = message();
        let found: Vec<_> = records(&message).unwrap().collect();
        let record = found[0].unwrap();
        assert_eq!(found.len(), 1);
        assert_eq!((record.kind, record.section), (1, Section::Answer));
        assert_eq!(u32_at(&message, record.ttl_at), Some(60));
        assert_eq!(record.end, message.len());
    }

    #[test]
    fn rejects_truncated_messages() {
        let message = message();
        for length in 0..message.len() {
            let found = records(&message[..length])
                .map(|mut records| records.any(|record| record.is_err()));
            assert!(found != Ok(false), "{length}");
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_walked_to_an_end(message in proptest::collection::vec(any::<u8>(), 0..200)) {
            if let Ok(records) = records(&message) {
                for record in records.flatten() {
                    prop_assert!(record.start < record.ttl_at && record.ttl_at + 4 <= record.end);
                    prop_assert!(record.end <= message.len());
                }
            }
        }
    }
}
