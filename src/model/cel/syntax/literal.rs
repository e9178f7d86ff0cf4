//! The values of literals.

use crate::syntax::expression::Literal;
use crate::syntax::lexer::{Token, TokenKind};

const INVALID: &str = "unable to unescape string";

/// Reads a number, string or bytes. `negative` is set for a number behind a minus.
pub fn parse(token: &Token, negative: bool) -> Result<Literal, String> {
    match token.kind {
        TokenKind::Int => parse_int(token.text, negative).ok_or("invalid int literal".into()),
        TokenKind::Uint => parse_uint(token.text).ok_or("invalid uint literal".into()),
        TokenKind::Double => match token.text.parse::<f64>() {
            Ok(number) if number.is_finite() => {
                Ok(Literal::Double(if negative { -number } else { number }))
            }
            _ => Err("invalid double literal".into()),
        },
        TokenKind::Bytes => Ok(Literal::Bytes(
            unescape(token.text.trim_start_matches(['b', 'B']), true)?.into(),
        )),
        _ => {
            let bytes = unescape(token.text, false)?;
            let text = String::from_utf8(bytes).map_err(|_| INVALID)?;
            Ok(Literal::String(text.into()))
        }
    }
}

fn digits(text: &str) -> (&str, u32) {
    text.strip_prefix("0x").map_or((text, 10), |hex| (hex, 16))
}

fn parse_int(text: &str, negative: bool) -> Option<Literal> {
    let (digits, radix) = digits(text);
    let number = i128::from(u64::from_str_radix(digits, radix).ok()?);
    let number = if negative { -number } else { number };
    Some(Literal::Int(i64::try_from(number).ok()?))
}

fn parse_uint(text: &str) -> Option<Literal> {
    let (digits, radix) = digits(text.strip_suffix(['u', 'U'])?);
    Some(Literal::Uint(u64::from_str_radix(digits, radix).ok()?))
}

/// Removes the quotes and resolves escapes. In bytes, `\x` and octal escapes are single bytes; in strings, code points.
fn unescape(text: &str, is_bytes: bool) -> Result<Vec<u8>, String> {
    let unraw = text.strip_prefix(['r', 'R']);
    let quoted = unraw.unwrap_or(text);
    let is_triple =
        quoted.len() >= 6 && (quoted.starts_with("'''") || quoted.starts_with("\"\"\""));
    let quotes = if is_triple { 3 } else { 1 };
    let body = quoted
        .get(quotes..quoted.len().saturating_sub(quotes))
        .ok_or(INVALID)?;
    // Line breaks are normalised.
    let body = body.replace("\r\n", "\n").replace('\r', "\n");
    if unraw.is_some() {
        return Ok(body.into_bytes());
    }
    let mut output = Vec::with_capacity(body.len());
    let mut rest = body.as_str();
    while let Some((before, escape)) = rest.split_once('\\') {
        output.extend_from_slice(before.as_bytes());
        rest = unescape_one(escape, is_bytes, &mut output)?;
    }
    output.extend_from_slice(rest.as_bytes());
    Ok(output)
}

/// Resolves one escape without its backslash, and returns the text behind it.
fn unescape_one<'t>(
    text: &'t str,
    is_bytes: bool,
    output: &mut Vec<u8>,
) -> Result<&'t str, String> {
    let mut characters = text.chars();
    let escape = characters.next().ok_or(INVALID)?;
    let rest = characters.as_str();
    let (digits, radix, length) = match escape {
        'x' | 'X' => (rest, 16, 2),
        'u' if !is_bytes => (rest, 16, 4),
        'U' if !is_bytes => (rest, 16, 8),
        '0'..='3' => (text, 8, 3),
        _ => {
            output.push(simple_escape(escape).ok_or(INVALID)?);
            return Ok(rest);
        }
    };
    let (code, rest) = digits.split_at_checked(length).ok_or(INVALID)?;
    if !code.chars().all(|digit| digit.is_digit(radix)) {
        return Err(INVALID.into());
    }
    let code = u32::from_str_radix(code, radix).map_err(|_| INVALID)?;
    if is_bytes {
        output.push(code as u8);
    } else {
        let character = char::from_u32(code).ok_or("invalid unicode code point")?;
        output.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    }
    Ok(rest)
}

fn simple_escape(escape: char) -> Option<u8> {
    Some(match escape {
        'a' => 7,
        'b' => 8,
        't' => b'\t',
        'n' => b'\n',
        'v' => 11,
        'f' => 12,
        'r' => b'\r',
        '\\' | '\'' | '"' | '`' | '?' => escape as u8,
        _ => return None,
    })
}
