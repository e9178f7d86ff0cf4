//! The header of a stream: its kind, service, deadline, and the length of the message that follows.

use super::WireError;

/// Length of a header. Fixed: later versions add kinds, not fields.
pub const HEADER_BYTES: usize = 11;

/// The kind of a stream or answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// One request, one answer.
    Call = 1,
    /// A byte stream in both directions, once the peer accepted it.
    Tunnel = 2,
    /// To a relay: connect me with this peer.
    RelayTo = 3,
    /// From a relay: this peer wants to connect to you.
    RelayFrom = 4,
    /// A successful answer.
    Answer = 5,
    /// A refusal.
    Refused = 6,
}

/// The first bytes of a stream in each direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    pub kind: Kind,
    /// The service's number; 0 if the kind has none.
    pub service: u16,
    /// Milliseconds left of the caller's deadline; 0: none.
    pub deadline_ms: u32,
    /// Bytes of the message that follows.
    pub length: u32,
}

impl Header {
    pub fn answer(kind: Kind, length: u32) -> Header {
        Header {
            kind,
            service: 0,
            deadline_ms: 0,
            length,
        }
    }

    pub fn write(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[0] = self.kind as u8;
        bytes[1..3].copy_from_slice(&self.service.to_be_bytes());
        bytes[3..7].copy_from_slice(&self.deadline_ms.to_be_bytes());
        bytes[7..].copy_from_slice(&self.length.to_be_bytes());
        bytes
    }

    /// Returns [`WireError::UnknownKind`] for kinds of newer versions, and [`WireError::TooLarge`] for a message longer
    /// than `length_max`.
    pub fn read(bytes: &[u8; HEADER_BYTES], length_max: usize) -> Result<Header, WireError> {
        let [kind, s0, s1, d0, d1, d2, d3, l0, l1, l2, l3] = *bytes;
        let kind = match kind {
            1 => Kind::Call,
            2 => Kind::Tunnel,
            3 => Kind::RelayTo,
            4 => Kind::RelayFrom,
            5 => Kind::Answer,
            6 => Kind::Refused,
            other => return Err(WireError::UnknownKind(other)),
        };
        let length = u32::from_be_bytes([l0, l1, l2, l3]);
        if u64::from(length) > length_max as u64 {
            return Err(WireError::TooLarge(u64::from(length)));
        }
        Ok(Header {
            kind,
            service: u16::from_be_bytes([s0, s1]),
            deadline_ms: u32::from_be_bytes([d0, d1, d2, d3]),
            length,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn bounds_are_kept() {
        let head = Header {
            kind: Kind::Call,
            service: 7,
            deadline_ms: 1500,
            length: 100,
        };
        assert_eq!(Header::read(&head.write(), 100), Ok(head));
        assert_eq!(
            Header::read(&head.write(), 99),
            Err(WireError::TooLarge(100))
        );
        let mut other = head.write();
        other[0] = 77;
        assert_eq!(Header::read(&other, 100), Err(WireError::UnknownKind(77)));
    }

    proptest! {
        #[test]
        fn what_is_read_is_written_the_same(bytes: [u8; HEADER_BYTES], max in 0..u32::MAX as usize) {
            if let Ok(head) = Header::read(&bytes, max) {
                prop_assert_eq!(head.write(), bytes);
                prop_assert!(head.length as usize <= max);
            }
        }
    }
}
