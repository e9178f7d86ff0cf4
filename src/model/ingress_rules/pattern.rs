//! Regular expressions for paths. As in ingress-nginx, they match at the start of a path and ignore case.

use regex::bytes::{Regex, RegexBuilder};

const REGEX_SIGNS: &[char] = &['(', ')', '[', '{', '*', '+', '?', '|', '^', '$', '\\'];
/// For a compiled expression, and for its cache. Patterns of paths need a few KiB.
const COMPILED_BYTES_MAX: usize = 64 * 1024;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it is not a supported regular expression: {0}")]
pub struct PatternError(String);

#[derive(Debug, Clone)]
pub enum Pattern {
    /// Most paths have no special characters, and need no compiled expression.
    Literal(Box<str>),
    Regex(Regex),
}

impl Pattern {
    pub fn new(pattern: &str) -> Result<Pattern, PatternError> {
        if !pattern.contains(REGEX_SIGNS) && !pattern.contains('.') {
            return Ok(Pattern::Literal(pattern.into()));
        }
        compile(&format!("(?is)^{pattern}")).map(Pattern::Regex)
    }

    pub fn matches(&self, path: &str) -> bool {
        match self {
            Pattern::Literal(start) => path
                .get(..start.len())
                .is_some_and(|own| own.eq_ignore_ascii_case(start)),
            Pattern::Regex(regex) => regex.is_match(path.as_bytes()),
        }
    }

    pub fn capture<'a>(&self, path: &'a str, group: usize) -> Option<&'a str> {
        match self {
            Pattern::Literal(_) => None,
            Pattern::Regex(regex) => path.get(regex.captures(path.as_bytes())?.get(group)?.range()),
        }
    }
}

pub(crate) fn compile(pattern: &str) -> Result<Regex, PatternError> {
    let compiled = RegexBuilder::new(pattern)
        .unicode(false)
        .size_limit(COMPILED_BYTES_MAX)
        .dfa_size_limit(COMPILED_BYTES_MAX)
        .build();
    compiled.map_err(|error| {
        // The other lines repeat the pattern.
        let message = error.to_string();
        let reason = message.lines().last().unwrap_or_default();
        PatternError(reason.trim_start_matches("error: ").to_owned())
    })
}

/// The text with which all matches of a regular expression begin. `None`: the path does not look like one.
pub fn literal_start(pattern: &str) -> Option<&str> {
    if !pattern.contains(REGEX_SIGNS) {
        return None;
    }
    if has_outer_alternative(pattern) {
        return Some("");
    }

    let end = pattern.find(|sign| sign == '.' || REGEX_SIGNS.contains(&sign))?;
    let (start, rest) = pattern.split_at(end);
    let mut start = start.chars();
    // These make the character before them optional.
    if rest.starts_with(['*', '?', '{']) {
        start.next_back();
    }
    Some(start.as_str())
}

fn has_outer_alternative(pattern: &str) -> bool {
    let mut depth = 0;
    pattern.chars().any(|sign| {
        depth += i32::from(sign == '(') - i32::from(sign == ')');
        sign == '|' && depth <= 0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_literal_start_has_no_signs(pattern in "\\PC{0,12}") {
            let start = literal_start(&pattern).unwrap_or_default();
            proptest::prop_assert!(pattern.starts_with(start) && !start.contains(REGEX_SIGNS));
        }
    }
}
