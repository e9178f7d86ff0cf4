//! Decodes text files as editors save them: UTF-8 with or without a byte order mark, or UTF-16 as PowerShell's `>`
//! writes it.

/// Why a file is not text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    #[error(
        "line {line} contains the byte 0x{byte:02X}, which is not valid UTF-8; save the file as UTF-8"
    )]
    NotUtf8 { line: usize, byte: u8 },
    #[error("it starts like UTF-16 but is not valid UTF-16; save the file as UTF-8")]
    NotUtf16,
}

/// Decodes `bytes` and removes the byte order mark. UTF-16 without a mark is recognized by the zero byte next to the
/// first character (YAML 1.2, section 5.2).
pub fn decode(bytes: Vec<u8>) -> Result<String, TextError> {
    match bytes[..] {
        [0xff, 0xfe, ref rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, ref rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        [1..=255, 0, ..] => decode_utf16(&bytes, u16::from_le_bytes),
        [0, 1..=255, ..] => decode_utf16(&bytes, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, ref rest @ ..] => decode_utf8(rest.to_vec()),
        _ => decode_utf8(bytes),
    }
}

/// Splits before the first character that does not match.
pub fn split_while(text: &str, matches: impl Fn(char) -> bool) -> (&str, &str) {
    let rest = text.trim_start_matches(matches);
    (text.strip_suffix(rest).unwrap_or_default(), rest)
}

/// Whether the bytes start with a byte order mark.
pub fn has_byte_order_mark(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0xef, 0xbb, 0xbf, ..]
    )
}

fn decode_utf8(bytes: Vec<u8>) -> Result<String, TextError> {
    String::from_utf8(bytes).map_err(|error| {
        let (good, rest) = error.as_bytes().split_at(error.utf8_error().valid_up_to());
        TextError::NotUtf8 {
            line: good.split(|byte| *byte == b'\n').count(),
            byte: rest.first().copied().unwrap_or_default(),
        }
    })
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(TextError::NotUtf16);
    }
    let units = pairs.iter().map(|pair| unit(*pair));
    char::decode_utf16(units)
        .collect::<Result<_, _>>()
        .map_err(|_| TextError::NotUtf16)
}

/// The string as a literal.
pub fn quote(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for character in text.chars() {
        let escape = match character {
            '\u{7}' => 'a',
            '\u{8}' => 'b',
            '\u{c}' => 'f',
            '\n' => 'n',
            '\r' => 'r',
            '\t' => 't',
            '\u{b}' => 'v',
            '\\' | '"' => character,
            _ => {
                quoted.push(character);
                continue;
            }
        };
        quoted.push('\\');
        quoted.push(escape);
    }
    quoted.push('"');
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_common_encodings() {
        let text = "name: Zoë\r\nicon: 🚣\r\n";
        let units = || text.encode_utf16();
        let little: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
        let marked = |mark: &[u8], rest: &[u8]| [mark, rest].concat();
        for bytes in [
            text.as_bytes().to_vec(),
            marked(&[0xef, 0xbb, 0xbf], text.as_bytes()),
            marked(&[0xff, 0xfe], &little),
            marked(&[0xfe, 0xff], &big),
            little,
            big,
        ] {
            assert_eq!(decode(bytes.clone()).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode(Vec::new()).as_deref(), Ok(""));
        assert_eq!(decode(b"a".to_vec()).as_deref(), Ok("a"));
    }

    #[test]
    fn errors_name_the_line() {
        let latin1 = b"a: 1\nname: Zo\xeb\n".to_vec();
        assert_eq!(
            decode(latin1),
            Err(TextError::NotUtf8 {
                line: 2,
                byte: 0xeb
            })
        );
        assert_eq!(decode(vec![0xff, 0xfe, b'a']), Err(TextError::NotUtf16));
        assert_eq!(
            decode(vec![0xff, 0xfe, 0x00, 0xd8]),
            Err(TextError::NotUtf16)
        );
    }
}
