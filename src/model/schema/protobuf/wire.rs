//! Reads the protobuf wire format field by field, without copying.
//! <https://protobuf.dev/programming-guides/encoding/>

use super::DecodeErrorKind;
use coracle_object::varint::{self, VarintError};

/// Maximum field number in protobuf.
const FIELD_NUMBER_MAX: u64 = (1 << 29) - 1;

/// The encoded value of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WireValue<'a> {
    Varint(u64),
    /// Eight bytes: a floating-point number.
    Fixed64(u64),
    /// A string, bytes, a message or packed numbers.
    Bytes(&'a [u8]),
    Fixed32,
}

impl WireValue<'_> {
    pub fn name(self) -> &'static str {
        match self {
            WireValue::Varint(_) => "varint",
            WireValue::Fixed64(_) => "64-bit value",
            WireValue::Bytes(_) => "length-delimited value",
            WireValue::Fixed32 => "32-bit value",
        }
    }
}

/// Reads the fields of a message in order.
#[derive(Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub fn new(message: &'a [u8]) -> Reader<'a> {
        Reader { rest: message }
    }

    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next field's number and value; `None` at the end of the message.
    pub fn field(&mut self) -> Result<Option<(u32, WireValue<'a>)>, DecodeErrorKind> {
        if self.is_empty() {
            return Ok(None);
        }
        let tag = self.varint()?;
        let number = tag >> 3;
        if number == 0 || number > FIELD_NUMBER_MAX {
            return Err(DecodeErrorKind::FieldNumber);
        }
        let wire = match tag & 7 {
            0 => WireValue::Varint(self.varint()?),
            1 => {
                let bytes = self.take(8)?.first_chunk().copied().unwrap_or_default();
                WireValue::Fixed64(u64::from_le_bytes(bytes))
            }
            2 => {
                let length = self.varint()?;
                WireValue::Bytes(self.take(length)?)
            }
            5 => {
                self.take(4)?;
                WireValue::Fixed32
            }
            other => return Err(DecodeErrorKind::WireType(other as u8)),
        };
        Ok(Some((number as u32, wire)))
    }

    pub fn varint(&mut self) -> Result<u64, DecodeErrorKind> {
        varint::read(&mut self.rest).map_err(|error| match error {
            VarintError::Truncated => DecodeErrorKind::Truncated { missing: 1 },
            VarintError::Overflow => DecodeErrorKind::Varint,
        })
    }

    fn take(&mut self, length: u64) -> Result<&'a [u8], DecodeErrorKind> {
        let split = usize::try_from(length)
            .ok()
            .and_then(|length| self.rest.split_at_checked(length));
        let Some((head, rest)) = split else {
            return Err(DecodeErrorKind::Truncated {
                missing: length - self.rest.len() as u64,
            });
        };
        self.rest = rest;
        Ok(head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_are_read_up_to_64_bits() {
        for (bytes, expected) in [
            (&[0x00][..], Ok(0)),
            (&[0x96, 0x01], Ok(150)),
            (
                &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
                Ok(u64::MAX),
            ),
            (
                &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02],
                Err(DecodeErrorKind::Varint),
            ),
            (&[0x80; 11], Err(DecodeErrorKind::Varint)),
            (&[0x80], Err(DecodeErrorKind::Truncated { missing: 1 })),
            (&[], Err(DecodeErrorKind::Truncated { missing: 1 })),
        ] {
            assert_eq!(Reader::new(bytes).varint(), expected, "{bytes:x?}");
        }
    }

    #[test]
    fn fields_end_where_the_message_ends() {
        let mut reader = Reader::new(&[
            0x08, 0x05, 0x12, 0x02, b'h', b'i', 0x1d, 1, 2, 3, 4, 0x21, 1, 2, 3, 4, 5, 6, 7, 8,
        ]);
        let mut next = || reader.field().unwrap();
        assert_eq!(next(), Some((1, WireValue::Varint(5))));
        assert_eq!(next(), Some((2, WireValue::Bytes(b"hi"))));
        assert_eq!(next(), Some((3, WireValue::Fixed32)));
        assert_eq!(next(), Some((4, WireValue::Fixed64(0x0807_0605_0403_0201))));
        assert_eq!(next(), None);
    }

    #[test]
    fn invalid_fields_are_errors() {
        for (bytes, expected) in [
            (
                &[0x12, 0x05, b'x'][..],
                DecodeErrorKind::Truncated { missing: 4 },
            ),
            (
                &[
                    0x12, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01,
                ],
                DecodeErrorKind::Truncated { missing: u64::MAX },
            ),
            (&[0x00, 0x00], DecodeErrorKind::FieldNumber),
            (&[0x0b], DecodeErrorKind::WireType(3)),
            (&[0x0c], DecodeErrorKind::WireType(4)),
            (&[0x0f], DecodeErrorKind::WireType(7)),
        ] {
            assert_eq!(Reader::new(bytes).field(), Err(expected), "{bytes:x?}");
        }
    }
}
