//! Escapes control characters in users' texts, as kubectl does. Otherwise an annotation could change the terminal's
//! colours, move the cursor or overwrite other output.
//!
//! Everything that the command line prints goes through [`Escaped`]. Tables call [`escape`] first to compute their
//! column widths.

use std::borrow::Cow;
use std::fmt;
use std::io;

/// Replaces control characters by `^[`, `\r` and the like. Newlines and tabs stay.
pub fn escape(text: &str) -> Cow<'_, str> {
    let acts = |one: char| one.is_control() && !matches!(one, '\n' | '\t');
    if !text.contains(acts) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 1);
    for one in text.chars() {
        match one {
            _ if !acts(one) => escaped.push(one),
            '\r' => escaped.push_str("\\r"),
            '\0'..='\x7f' => {
                escaped.push('^');
                escaped.push(char::from(one as u8 ^ 0x40));
            }
            _ => escaped.extend(one.escape_unicode()),
        }
    }
    Cow::Owned(escaped)
}

/// The same on a single line.
pub fn one_line(text: &str) -> String {
    escape(&text.replace(['\n', '\r', '\t'], " ")).into_owned()
}

/// Writes formatted text with control characters escaped, without copying it.
pub struct Escaped<'a, W> {
    output: &'a mut W,
    failure: Option<io::Error>,
}

impl<'a, W: io::Write> Escaped<'a, W> {
    pub fn write(output: &'a mut W, text: fmt::Arguments<'_>) -> io::Result<()> {
        let mut escaped = Escaped {
            output,
            failure: None,
        };
        // Fails if the output fails or a value cannot be formatted.
        let written = fmt::Write::write_fmt(&mut escaped, text);
        match escaped.failure {
            Some(failure) => Err(failure),
            None => written.map_err(io::Error::other),
        }
    }
}

impl<W: io::Write> fmt::Write for Escaped<'_, W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let written = self.output.write_all(escape(text).as_bytes());
        written.map_err(|failure| {
            self.failure = Some(failure);
            fmt::Error
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        for (text, expected) in [
            ("grün\n\tplain", "grün\n\tplain"),
            ("\u{1b}[31mred\u{1b}[0m", "^[[31mred^[[0m"),
            ("over\rwritten", "over\\rwritten"),
            ("\u{7}\u{8}\u{7f}\0", "^G^H^?^@"),
            ("\u{9b}31m", "\\u{9b}31m"),
        ] {
            assert_eq!(escape(text), expected);
            assert_eq!(escape(&escape(text)), expected);
            let mut written = Vec::new();
            assert!(Escaped::write(&mut written, format_args!("<{text}>")).is_ok());
            assert_eq!(written, format!("<{expected}>").into_bytes());
        }
        assert_eq!(one_line("a\n\u{1b}b"), "a ^[b");
    }

    #[test]
    fn write_errors_are_returned() {
        let mut full: &mut [u8] = &mut [0; 2];
        let failed = Escaped::write(&mut full, format_args!("three"));
        assert!(failed.is_err_and(|error| error.kind() == io::ErrorKind::WriteZero));
    }
}
