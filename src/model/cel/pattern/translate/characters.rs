//! Escapes and classes in brackets.

use super::{FOLDED_MAX, Parser, error};
use crate::pattern::class::{Class, FOLDED_RANGE_MAX};

impl Parser<'_> {
    /// Reads `\d`, `\pL` or `\p{Greek}`; `None` if there is none.
    pub fn class_escape(&mut self) -> Result<Option<Class>, String> {
        let before = self.rest;
        let Some(letter) = before
            .strip_prefix('\\')
            .and_then(|rest| rest.bytes().next())
        else {
            return Ok(None);
        };
        if let Some(class) = Class::perl(letter) {
            self.next();
            self.next();
            return Ok(Some(class));
        }
        if !matches!(letter, b'p' | b'P') {
            return Ok(None);
        }
        self.next();
        self.next();
        let Some(first) = self.next() else {
            return error("invalid character class range", before);
        };
        let mut name = first.to_string();
        if first == '{' {
            let Some((inside, rest)) = self.rest.split_once('}') else {
                return error("invalid character class range", before);
            };
            (name, self.rest) = (inside.to_owned(), rest);
        }
        let is_negated = (letter == b'P') != name.starts_with('^');
        let name = name.trim_start_matches('^');
        if name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphabetic() || b == b'_') {
            return error("invalid character class range", self.read_since(before));
        }
        let letter = if is_negated { 'P' } else { 'p' };
        Ok(Some(Class::named(format!("\\{letter}{{{name}}}"))))
    }

    /// Reads an escape that stands for one character.
    pub fn character_escape(&mut self) -> Result<char, String> {
        let before = self.rest;
        self.next();
        let Some(c) = self.next() else {
            return error("trailing backslash at end of expression", "");
        };
        let is_octal = |c: char| matches!(c, '0'..='7');
        let found = match c {
            '0'..='7' if c == '0' || self.rest.starts_with(is_octal) => {
                for _ in 0..2 {
                    self.rest = self.rest.strip_prefix(is_octal).unwrap_or(self.rest);
                }
                u32::from_str_radix(self.read_since(before).trim_start_matches('\\'), 8).ok()
            }
            'x' if self.skip("{") => {
                let hex = self.rest.split('}').next().unwrap_or_default();
                self.rest = self.rest.get(hex.len() + 1..).unwrap_or_default();
                u32::from_str_radix(hex, 16).ok()
            }
            'x' => {
                let hex = self.rest.get(..2).unwrap_or_default();
                self.skip(hex);
                u32::from_str_radix(hex, 16).ok().filter(|_| hex.len() == 2)
            }
            'a' => Some(7),
            'f' => Some(12),
            'n' => Some(10),
            'r' => Some(13),
            't' => Some(9),
            'v' => Some(11),
            _ if c.is_ascii() && !c.is_ascii_alphanumeric() => Some(u32::from(c)),
            _ => None,
        };
        match found.and_then(char::from_u32) {
            Some(c) => Ok(c),
            None => error("invalid escape sequence", self.read_since(before)),
        }
    }

    /// Reads a class in brackets.
    pub fn class(&mut self) -> Result<(), String> {
        let before = self.rest;
        self.next();
        let is_negated = self.skip("^");
        let mut class = Class::default();
        let mut is_first = true;
        while is_first || !self.skip("]") {
            is_first = false;
            if let Some(inside) = self.rest.strip_prefix("[:")
                && let Some((name, rest)) = inside.split_once(":]")
            {
                let part = self.rest;
                self.rest = rest;
                match Class::posix(name) {
                    Some(named) => class.add(named),
                    None => return error("invalid character class range", self.read_since(part)),
                }
            } else if let Some(named) = self.class_escape()? {
                class.add(named);
            } else {
                let range = self.rest;
                let first = self.class_character(before)?;
                let mut last = first;
                let is_range = self.rest.len() > 1 && !self.rest.starts_with("-]");
                if is_range && self.skip("-") {
                    last = self.class_character(before)?;
                }
                if last < first {
                    return error("invalid character class range", self.read_since(range));
                }
                let (first, last) = (u32::from(first), u32::from(last));
                if self.flags.ignores_case && last - first <= FOLDED_RANGE_MAX {
                    self.folded += u64::from(last - first);
                }
                if self.folded > FOLDED_MAX {
                    return error("expression too large", self.pattern);
                }
                class.add_range(first, last, self.flags.ignores_case);
            }
        }
        self.push_class(class, is_negated);
        Ok(())
    }

    fn class_character(&mut self, class: &str) -> Result<char, String> {
        if self.rest.starts_with('\\') {
            return self.character_escape();
        }
        match self.next() {
            Some(c) => Ok(c),
            None => error("missing closing ]", class),
        }
    }
}
