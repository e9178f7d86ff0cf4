//! Replaces `$(NAME)` in variables, arguments and paths.

use super::ConfigError;
use super::budget::{Budget, ENTRY_BYTES};
use std::collections::BTreeMap;

/// Linux starts no program with a longer argument or variable (`MAX_ARG_STRLEN`, execve(2)), its final zero included.
pub const STRING_BYTES_MAX: usize = 128 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part<'a> {
    Text(&'a str),
    /// `written` is `$(NAME)`.
    Reference {
        name: &'a str,
        written: &'a str,
    },
}

/// `$$` is an escaped `$`.
fn parts(mut rest: &str) -> impl Iterator<Item = Part<'_>> {
    // Searching again for each `$(` would take quadratic time.
    let mut may_close = true;
    std::iter::from_fn(move || {
        if let Some(after) = rest.strip_prefix("$(").filter(|_| may_close) {
            if let Some((name, tail)) = after.split_once(')') {
                let written = std::mem::replace(&mut rest, tail).strip_suffix(tail)?;
                return Some(Part::Reference { name, written });
            }
            may_close = false;
        }
        if let Some(tail) = rest.strip_prefix("$$").or(rest.strip_prefix('$')) {
            rest = tail;
            return Some(Part::Text("$"));
        }
        let (text, tail) = rest.split_at_checked(rest.find('$').unwrap_or(rest.len()))?;
        rest = tail;
        (!text.is_empty()).then_some(Part::Text(text))
    })
}

/// The first `$(NAME)` without a value.
pub fn unknown_variable<'a>(
    text: &'a str,
    variables: &BTreeMap<String, String>,
) -> Option<&'a str> {
    parts(text).find_map(|part| match part {
        Part::Reference { name, .. } if !variables.contains_key(name) => Some(name),
        _ => None,
    })
}

/// Replaces `$(NAME)` by the variable's value; unknown names are kept. `what` names the text in an error.
pub fn expand(
    text: &str,
    variables: &BTreeMap<String, String>,
    budget: &Budget,
    what: impl FnOnce() -> String,
) -> Result<String, ConfigError> {
    let pieces = || {
        parts(text).map(|part| match part {
            Part::Text(text) => text,
            Part::Reference { name, written } => {
                variables.get(name).map_or(written, String::as_str)
            }
        })
    };
    let bytes = pieces().map(str::len).fold(0, usize::saturating_add);
    check_length(bytes, what)?;
    budget.charge(bytes + ENTRY_BYTES)?;
    let mut expanded = String::with_capacity(bytes);
    expanded.extend(pieces());
    Ok(expanded)
}

/// Fails if Linux would refuse an argument or variable of this length.
pub fn check_length(bytes: usize, what: impl FnOnce() -> String) -> Result<(), ConfigError> {
    if bytes < STRING_BYTES_MAX {
        return Ok(());
    }
    Err(ConfigError(format!(
        "{} is too large: it has {bytes} bytes, and Linux's limit for a variable or argument is 128 KiB; shorten it, or put the data into a volume",
        what()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(text: &str) -> Result<String, ConfigError> {
        let variables = [("A", "1"), ("EMPTY", "")].map(|(n, v)| (n.to_owned(), v.to_owned()));
        expand(text, &variables.into(), &Budget::default(), String::new)
    }

    #[test]
    fn expansion_as_upstream() {
        for (text, expected) in [
            ("$(A)", "1"),
            ("x$(A)y$(A)", "x1y1"),
            ("$$(A)", "$(A)"),
            ("$$$(A)", "$1"),
            ("$(B)", "$(B)"),
            ("$(EMPTY)", ""),
            ("$(A", "$(A"),
            ("$(A$$", "$(A$"),
            ("$", "$"),
            ("$A", "$A"),
            ("$$", "$"),
            ("$é$(é)é", "$é$(é)é"),
        ] {
            assert_eq!(expanded(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn the_limit_is_that_of_linux() {
        assert!(expanded(&"x".repeat(STRING_BYTES_MAX - 1)).is_ok());
        assert!(expanded(&"x".repeat(STRING_BYTES_MAX)).is_err());
        assert!(expanded(&"$(".repeat(1 << 19)).is_err());
    }

    proptest::proptest! {
        #[test]
        fn any_escaped_text_stays_as_it_is(text in "([$()A]|\\PC){0,40}") {
            proptest::prop_assert!(expanded(&text).unwrap().len() <= text.len());
            proptest::prop_assert_eq!(expanded(&text.replace('$', "$$")).unwrap(), text);
        }
    }
}
