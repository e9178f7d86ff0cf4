//! Sets of characters.

use std::fmt::Write;

/// The highest code point.
const LAST: u32 = 0x10_ffff;

/// Larger ranges are not searched for letters of the other case: they hold both cases of their alphabets.
pub const FOLDED_RANGE_MAX: u32 = 1024;

/// Ranges of code points, and Unicode classes by name.
#[derive(Debug, Clone, Default)]
pub struct Class {
    ranges: Vec<(u32, u32)>,
    /// `\p{Greek}`
    named: Vec<String>,
}

impl Class {
    pub fn of(ranges: &[(char, char)]) -> Class {
        let ranges = ranges
            .iter()
            .map(|(first, last)| (u32::from(*first), u32::from(*last)));
        Class {
            ranges: ranges.collect(),
            named: Vec::new(),
        }
    }

    /// The class of a Perl escape like `\d`, which only has ASCII characters.
    pub fn perl(letter: u8) -> Option<Class> {
        let class = match letter.to_ascii_lowercase() {
            b'd' => Class::of(&[('0', '9')]),
            b's' => Class::of(&[('\t', '\n'), ('\u{c}', '\r'), (' ', ' ')]),
            b'w' => Class::of(&[('0', '9'), ('A', 'Z'), ('_', '_'), ('a', 'z')]),
            _ => return None,
        };
        Some(if letter.is_ascii_uppercase() {
            class.negated()
        } else {
            class
        })
    }

    /// The class of a POSIX name like `alpha` or `^alpha`.
    pub fn posix(name: &str) -> Option<Class> {
        let ranges: &[(char, char)] = match name.trim_start_matches('^') {
            "alnum" => &[('0', '9'), ('A', 'Z'), ('a', 'z')],
            "alpha" => &[('A', 'Z'), ('a', 'z')],
            "ascii" => &[('\0', '\u{7f}')],
            "blank" => &[('\t', '\t'), (' ', ' ')],
            "cntrl" => &[('\0', '\u{1f}'), ('\u{7f}', '\u{7f}')],
            "digit" => &[('0', '9')],
            "graph" => &[('!', '~')],
            "lower" => &[('a', 'z')],
            "print" => &[(' ', '~')],
            "punct" => &[('!', '/'), (':', '@'), ('[', '`'), ('{', '~')],
            "space" => &[('\t', '\r'), (' ', ' ')],
            "upper" => &[('A', 'Z')],
            "word" => &[('0', '9'), ('A', 'Z'), ('_', '_'), ('a', 'z')],
            "xdigit" => &[('0', '9'), ('A', 'F'), ('a', 'f')],
            _ => return None,
        };
        let class = Class::of(ranges);
        match name.matches('^').count() {
            0 => Some(class),
            1 => Some(class.negated()),
            _ => None,
        }
    }

    /// A Unicode class in Rust's notation.
    pub fn named(notation: String) -> Class {
        Class {
            ranges: Vec::new(),
            named: vec![notation],
        }
    }

    pub fn add(&mut self, other: Class) {
        self.ranges.extend(other.ranges);
        self.named.extend(other.named);
    }

    pub fn add_range(&mut self, first: u32, last: u32, ignores_case: bool) {
        self.ranges.push((first, last));
        if ignores_case && last - first <= FOLDED_RANGE_MAX {
            for c in (first..=last).filter_map(char::from_u32) {
                let others = other_cases(c).into_iter().flatten();
                self.ranges
                    .extend(others.map(|c| (u32::from(c), u32::from(c))));
            }
        }
    }

    /// Sorts the ranges and joins those that touch.
    fn tidy(&mut self) {
        self.ranges.sort_unstable();
        let mut tidy: Vec<(u32, u32)> = Vec::with_capacity(self.ranges.len());
        for (first, last) in self.ranges.drain(..) {
            match tidy.last_mut() {
                Some(previous) if first <= previous.1 + 1 => previous.1 = previous.1.max(last),
                _ => tidy.push((first, last)),
            }
        }
        self.ranges = tidy;
    }

    /// All other characters. Only for classes without named ones.
    fn negated(mut self) -> Class {
        self.tidy();
        let mut next = 0;
        let mut ranges = Vec::new();
        for (first, last) in self.ranges {
            if next < first {
                ranges.push((next, first - 1));
            }
            next = last + 1;
        }
        if next <= LAST {
            ranges.push((next, LAST));
        }
        Class {
            ranges,
            named: Vec::new(),
        }
    }

    /// Writes the class in Rust's notation, and returns roughly how many states it takes in UTF-8.
    pub fn write(mut self, is_negated: bool, out: &mut String) -> u64 {
        self.tidy();
        out.push_str(if is_negated { "[^" } else { "[" });
        for (first, last) in &self.ranges {
            let _ = write!(out, "\\x{{{first:x}}}-\\x{{{last:x}}}");
        }
        self.named.iter().for_each(|name| out.push_str(name));
        if self.ranges.is_empty() && self.named.is_empty() {
            out.push_str("a&&b"); // An empty set.
        }
        out.push(']');
        let of_range = |(first, last): &(u32, u32)| match last {
            ..0x80 => 0,
            _ if first == last => 3,
            _ => 8,
        };
        let ranges = self.ranges.iter().map(of_range).sum::<u64>();
        let states = 1 + ranges + if is_negated { 12 } else { 0 };
        states + 1000 * self.named.len() as u64
    }
}

/// The same letter in the other case, with the two letters that look like `k` and `s`.
fn other_cases(c: char) -> [Option<char>; 3] {
    let only = |mut chars: Box<dyn Iterator<Item = char>>| {
        let first = chars.next().filter(|other| *other != c);
        first.filter(|_| chars.next().is_none())
    };
    let alike = match c {
        'k' | 'K' => Some('\u{212a}'),
        's' | 'S' => Some('\u{17f}'),
        _ => None,
    };
    [
        only(Box::new(c.to_lowercase())),
        only(Box::new(c.to_uppercase())),
        alike,
    ]
}
