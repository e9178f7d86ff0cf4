//! Splits an expression into tokens. <https://github.com/google/cel-spec/blob/master/doc/langdef.md#syntax>

use crate::syntax::source::SourceError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenKind {
    Name,
    /// A field name in backticks.
    QuotedName,
    Int,
    Uint,
    Double,
    String,
    Bytes,
    /// An operator, a bracket, or one of the words `in`, `true`, `false` and `null`.
    Symbol,
    End,
}

#[derive(Debug, Clone, Copy)]
pub struct Token<'s> {
    pub kind: TokenKind,
    pub text: &'s str,
    pub position: u32,
}

impl Token<'_> {
    pub fn is(&self, symbol: &str) -> bool {
        self.kind == TokenKind::Symbol && self.text == symbol
    }
}

/// Longer symbols first.
const SYMBOLS: [&str; 24] = [
    "==", "!=", "<=", ">=", "&&", "||", "<", ">", "[", "]", "{", "}", "(", ")", ".", ",", "-", "!",
    "?", ":", "+", "*", "/", "%",
];
const WORDS: [&str; 4] = ["in", "true", "false", "null"];

pub struct Lexer<'s> {
    /// The unread rest.
    rest: &'s str,
    source_bytes: usize,
}

impl<'s> Lexer<'s> {
    pub fn new(source: &'s str) -> Lexer<'s> {
        Lexer {
            rest: source,
            source_bytes: source.len(),
        }
    }

    fn skip_space(&mut self) {
        loop {
            self.rest = self
                .rest
                .trim_start_matches(['\t', ' ', '\r', '\n', '\u{c}']);
            if !self.rest.starts_with("//") {
                return;
            }
            self.rest = self.rest.trim_start_matches(|c| c != '\n');
        }
    }

    pub fn next_token(&mut self) -> Result<Token<'s>, SourceError> {
        self.skip_space();
        let rest = self.rest;
        let position = (self.source_bytes - rest.len()) as u32;
        let token =
            scan(rest).and_then(|(kind, length)| Some((kind, rest.split_at_checked(length)?)));
        let (kind, (text, after)) = token.ok_or_else(|| SourceError {
            position,
            message: unreadable(rest),
        })?;
        self.rest = after;
        Ok(Token {
            kind,
            text,
            position,
        })
    }
}

fn unreadable(rest: &str) -> String {
    let character = rest.chars().next().unwrap_or_default();
    if matches!(character, '"' | '\'' | '`') {
        return "Syntax error: the string is not closed or has an invalid escape".into();
    }
    format!("Syntax error: token recognition error at: '{character}'")
}

fn count(text: &str, matches: impl Fn(u8) -> bool) -> usize {
    text.bytes().take_while(|&byte| matches(byte)).count()
}

fn scan(rest: &str) -> Option<(TokenKind, usize)> {
    let bytes = rest.as_bytes();
    let Some(&first) = bytes.first() else {
        return Some((TokenKind::End, 0));
    };
    if first.is_ascii_digit() || first == b'.' && bytes.get(1).is_some_and(u8::is_ascii_digit) {
        return Some(scan_number(rest));
    }
    let prefix = count(rest, |byte| matches!(byte, b'r' | b'R' | b'b' | b'B')).min(2);
    if let Some(b'"' | b'\'') = bytes.get(prefix) {
        return scan_string(rest, prefix);
    }
    if first == b'`' {
        let name = count(rest.get(1..)?, |byte| {
            byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-' | b'/' | b' ')
        });
        return (name > 0 && bytes.get(name + 1) == Some(&b'`'))
            .then_some((TokenKind::QuotedName, name + 2));
    }
    if first.is_ascii_alphabetic() || first == b'_' {
        let length = count(rest, |byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let is_word = WORDS.contains(&rest.get(..length)?);
        return Some((
            if is_word {
                TokenKind::Symbol
            } else {
                TokenKind::Name
            },
            length,
        ));
    }
    let symbol = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol))?;
    Some((TokenKind::Symbol, symbol.len()))
}

fn scan_number(rest: &str) -> (TokenKind, usize) {
    let bytes = rest.as_bytes();
    let digits = |from: usize| {
        bytes
            .iter()
            .skip(from)
            .take_while(|byte| byte.is_ascii_digit())
            .count()
    };
    let hex = rest
        .strip_prefix("0x")
        .map_or(0, |hex| count(hex, |byte| byte.is_ascii_hexdigit()));
    let mut length = if hex > 0 { 2 + hex } else { digits(0) };
    let mut kind = TokenKind::Int;
    if hex == 0 {
        if bytes.get(length) == Some(&b'.') && digits(length + 1) > 0 {
            length += 1 + digits(length + 1);
            kind = TokenKind::Double;
        }
        if matches!(bytes.get(length), Some(b'e' | b'E')) {
            let sign = usize::from(matches!(bytes.get(length + 1), Some(b'+' | b'-')));
            let exponent = digits(length + 1 + sign);
            if exponent > 0 {
                length += 1 + sign + exponent;
                kind = TokenKind::Double;
            }
        }
    }
    if kind == TokenKind::Int && matches!(bytes.get(length), Some(b'u' | b'U')) {
        return (TokenKind::Uint, length + 1);
    }
    (kind, length)
}

/// The prefix may hold `b` for bytes, then `r` for a raw string.
fn scan_string(rest: &str, prefix: usize) -> Option<(TokenKind, usize)> {
    let (letters, body) = rest.split_at_checked(prefix)?;
    let (kind, raw) = match letters.as_bytes() {
        [] => (TokenKind::String, false),
        [b'r' | b'R'] => (TokenKind::String, true),
        [b'b' | b'B'] => (TokenKind::Bytes, false),
        [b'b' | b'B', b'r' | b'R'] => (TokenKind::Bytes, true),
        _ => return None,
    };
    let quote = body.get(..1)?;
    let triple = quote.repeat(3);
    let is_triple = body.starts_with(&triple);
    let end = if is_triple { triple.as_str() } else { quote };
    let mut at = end.len();
    loop {
        let tail = body.get(at..)?;
        if tail.starts_with(end) {
            return Some((kind, prefix + at + end.len()));
        }
        let character = tail.chars().next()?;
        if !is_triple && matches!(character, '\n' | '\r') {
            return None;
        }
        at += character.len_utf8();
        if character == '\\' && !raw {
            at += body.get(at..)?.chars().next()?.len_utf8();
        }
    }
}
