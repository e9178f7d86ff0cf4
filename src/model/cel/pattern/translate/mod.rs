//! Translates patterns from Go's syntax (RE2) to that of the `regex` crate.
//!
//! The syntaxes look alike but differ in detail: Go's `\d` and `\w` only match ASCII, `\Q…\E` quotes, and `{` may stand
//! for itself. What Go refuses is refused here, in its words.
//! <https://github.com/google/re2/wiki/Syntax>

mod characters;

use super::class::Class;
use std::fmt::Write;

/// Upstream's limit on the copies that nested repetitions make of an expression.
const COPIES_MAX: u64 = 1000;

/// Maximum number of groups inside each other. The `regex` crate stops at 250.
const DEPTH_MAX: usize = 200;
/// Longest pattern. Compiling takes up to a thousand times as much memory.
const SOURCE_BYTES_MAX: usize = 16 * 1024;
/// Most characters in ranges for which the other case is looked up.
pub const FOLDED_MAX: u64 = 20_000;

/// A translated pattern.
#[derive(Debug)]
pub struct Translation {
    pub pattern: String,
    /// Roughly how many states the compiled expression has.
    pub states: u64,
    /// For how many characters the other case was looked up.
    pub folded: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multi_line: bool,
    dot_matches_newline: bool,
    /// Repetitions take as little as they can, unless a `?` follows.
    is_lazy: bool,
}

/// An open group, or the whole pattern.
#[derive(Debug, Clone, Copy, Default)]
struct Group {
    /// The flags outside of the group.
    outer: Flags,
    /// States of everything before the last expression.
    states: u64,
    /// Copies that repetitions make inside of the group.
    copies: u64,
    /// The last expression, which a repetition applies to.
    last: Option<Atom>,
}

#[derive(Debug, Clone, Copy)]
struct Atom {
    states: u64,
    copies: u64,
}

impl Group {
    fn push(&mut self, atom: Option<Atom>) {
        if let Some(last) = std::mem::replace(&mut self.last, atom) {
            self.states = self.states.saturating_add(last.states);
            self.copies = self.copies.max(last.copies);
        }
    }
}

struct Parser<'p> {
    pattern: &'p str,
    /// The unread rest.
    rest: &'p str,
    flags: Flags,
    /// The innermost group is the last.
    groups: Vec<Group>,
    out: String,
    folded: u64,
}

fn error<T>(problem: &str, part: &str) -> Result<T, String> {
    Err(format!("error parsing regexp: {problem}: `{part}`"))
}

/// Fails with Go's error.
pub fn translate(pattern: &str) -> Result<Translation, String> {
    if pattern.len() > SOURCE_BYTES_MAX {
        return Err(format!(
            "error parsing regexp: expression too large: more than {SOURCE_BYTES_MAX} bytes"
        ));
    }
    let mut parser = Parser {
        pattern,
        rest: pattern,
        flags: Flags::default(),
        groups: vec![Group::default()],
        out: String::with_capacity(pattern.len() * 2),
        folded: 0,
    };
    let mut last_repetition = None;
    while let Some(first) = parser.rest.chars().next() {
        let before = parser.rest;
        if parser.repetition(first, last_repetition)? {
            last_repetition = Some(before);
        } else {
            parser.expression(first)?;
            last_repetition = None;
        }
    }
    let mut group = parser.groups.pop().unwrap_or_default();
    if !parser.groups.is_empty() {
        return error("missing closing )", pattern);
    }
    group.push(None);
    Ok(Translation {
        pattern: parser.out,
        states: group.states,
        folded: parser.folded,
    })
}

impl<'p> Parser<'p> {
    /// The text read since `before`.
    fn read_since(&self, before: &'p str) -> &'p str {
        before.strip_suffix(self.rest).unwrap_or(before)
    }

    fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn push(&mut self, states: u64) {
        if let Some(group) = self.groups.last_mut() {
            group.push(Some(Atom { states, copies: 1 }));
        }
    }

    fn push_class(&mut self, class: Class, is_negated: bool) {
        let states = class.write(is_negated, &mut self.out);
        self.push(states);
    }

    fn literal(&mut self, c: char) {
        let mut class = Class::default();
        class.add_range(u32::from(c), u32::from(c), self.flags.ignores_case);
        self.push_class(class, false);
    }

    fn assertion(&mut self, notation: &str) {
        self.out.push_str(notation);
        self.push(1);
    }

    /// Reads `*`, `+`, `?` or `{2,5}`; false if there is none.
    fn repetition(&mut self, first: char, last: Option<&'p str>) -> Result<bool, String> {
        let before = self.rest;
        let (min, max) = match first {
            '*' => (0, None),
            '+' => (1, None),
            '?' => (0, Some(1)),
            '{' => match self.count() {
                Some(count) => count,
                None => return Ok(false),
            },
            _ => return Ok(false),
        };
        if first != '{' {
            self.next();
        }
        let is_counted = first == '{';
        if min > COPIES_MAX || max.is_some_and(|max| max > COPIES_MAX || max < min) {
            return error("invalid repeat count", self.read_since(before));
        }
        let is_lazy = self.skip("?") != self.flags.is_lazy;
        if let Some(last) = last {
            let both = self.read_since(last);
            return error("invalid nested repetition operator", both);
        }
        let operator = self.read_since(before);
        let group = self.groups.last_mut();
        let Some(atom) = group.and_then(|group| group.last.as_mut()) else {
            return error("missing argument to repetition operator", operator);
        };
        let times = max.unwrap_or(min).max(1);
        if is_counted {
            atom.copies *= times;
            if atom.copies > COPIES_MAX && times > 1 {
                return error("invalid repeat count", operator);
            }
        }
        atom.states = atom.states.saturating_mul(times).saturating_add(2);
        let _ = match (first, max) {
            ('{', Some(max)) => write!(self.out, "{{{min},{max}}}"),
            ('{', None) => write!(self.out, "{{{min},}}"),
            _ => self.out.write_char(first),
        };
        if is_lazy {
            self.out.push('?');
        }
        Ok(true)
    }

    /// Reads `{2}`, `{2,}` or `{2,5}`. Anything else behind a `{` makes it stand for itself.
    fn count(&mut self) -> Option<(u64, Option<u64>)> {
        let (inside, rest) = self.rest.strip_prefix('{')?.split_once('}')?;
        let number = |digits: &str| {
            let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
            let has_zeros = digits.len() > 1 && digits.starts_with('0');
            let value = digits.parse().unwrap_or(u64::MAX);
            (is_number && !has_zeros).then_some(value)
        };
        let count = match inside.split_once(',') {
            None => (number(inside)?, Some(number(inside)?)),
            Some((min, "")) => (number(min)?, None),
            Some((min, max)) => (number(min)?, Some(number(max)?)),
        };
        self.rest = rest;
        Some(count)
    }

    fn expression(&mut self, first: char) -> Result<(), String> {
        match first {
            '(' if self.rest.starts_with("(?") => return self.special_group(),
            '[' => return self.class(),
            '\\' => return self.escape(),
            _ => {}
        }
        self.next();
        match first {
            '(' => return self.open(self.flags),
            ')' => return self.close(),
            '|' => {
                self.out.push('|');
                if let Some(group) = self.groups.last_mut() {
                    group.push(None);
                }
            }
            '^' if self.flags.is_multi_line => self.assertion("(?m:^)"),
            '^' => self.assertion("\\A"),
            '$' if self.flags.is_multi_line => self.assertion("(?m:$)"),
            '$' => self.assertion("\\z"),
            '.' if self.flags.dot_matches_newline => self.push_class(Class::default(), true),
            '.' => self.push_class(Class::of(&[('\n', '\n')]), true),
            _ => self.literal(first),
        }
        Ok(())
    }

    fn open(&mut self, outer: Flags) -> Result<(), String> {
        if self.groups.len() > DEPTH_MAX {
            return error("expression nests too deeply", self.pattern);
        }
        self.out.push_str("(?:");
        self.groups.push(Group {
            outer,
            ..Group::default()
        });
        Ok(())
    }

    fn close(&mut self) -> Result<(), String> {
        let group = self.groups.pop();
        let Some((mut group, outside)) = group.zip(self.groups.last_mut()) else {
            return error("unexpected )", self.pattern);
        };
        group.push(None);
        outside.push(Some(Atom {
            states: group.states.saturating_add(1),
            copies: group.copies.max(1),
        }));
        self.flags = group.outer;
        self.out.push(')');
        Ok(())
    }

    /// Reads `(?i)`, `(?i:`, `(?P<name>` or `(?<name>`.
    fn special_group(&mut self) -> Result<(), String> {
        let before = self.rest;
        if self.skip("(?P<") || self.skip("(?<") {
            let Some((name, rest)) = self.rest.split_once('>') else {
                return error("invalid named capture", before);
            };
            self.rest = rest;
            let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
            if name.is_empty() || !name.bytes().all(is_word) {
                return error("invalid named capture", self.read_since(before));
            }
            return self.open(self.flags);
        }
        self.skip("(?");
        let (mut flags, mut value, mut is_complete) = (self.flags, true, true);
        while let Some(c) = self.next() {
            match c {
                'i' => flags.ignores_case = value,
                'm' => flags.is_multi_line = value,
                's' => flags.dot_matches_newline = value,
                'U' => flags.is_lazy = value,
                '-' if value => value = false,
                ':' if is_complete => {
                    let outer = std::mem::replace(&mut self.flags, flags);
                    return self.open(outer);
                }
                ')' if is_complete => {
                    self.flags = flags;
                    return Ok(());
                }
                _ => break,
            }
            is_complete = c != '-';
        }
        error(
            "invalid or unsupported Perl syntax",
            self.read_since(before),
        )
    }

    fn escape(&mut self) -> Result<(), String> {
        let second = self.rest.as_bytes().get(1).copied().unwrap_or_default();
        let assertion = match second {
            b'A' => "\\A",
            b'z' => "\\z",
            b'b' => "(?-u:\\b)",
            b'B' => "(?-u:\\B)",
            _ => "",
        };
        if !assertion.is_empty() {
            self.next();
            self.next();
            self.assertion(assertion);
        } else if self.skip("\\Q") {
            let quoted = self.rest;
            let (quoted, rest) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            self.rest = rest;
            quoted.chars().for_each(|c| self.literal(c));
        } else if let Some(class) = self.class_escape()? {
            self.push_class(class, false);
        } else {
            let c = self.character_escape()?;
            self.literal(c);
        }
        Ok(())
    }
}
