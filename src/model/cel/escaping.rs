//! Names of properties that are no names in CEL are escaped: `foo-bar` is `foo__dash__bar`.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/#validation-rules>

use crate::syntax::parser::RESERVED;
use std::borrow::Cow;

const ESCAPES: [(&str, &str); 4] = [
    ("__", "underscores"),
    (".", "dot"),
    ("-", "dash"),
    ("/", "slash"),
];

/// The name of a property in expressions, or `None` if it has characters that cannot be escaped.
pub fn escape(name: &str) -> Option<Cow<'_, str>> {
    if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    if !name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-' | b'/'))
    {
        return None;
    }
    if RESERVED.contains(&name) {
        return Some(format!("__{name}__").into());
    }
    if !ESCAPES.iter().any(|(text, _)| name.contains(text)) {
        return Some(name.into());
    }
    // Underscores come first, because the other escapes add some.
    let escape =
        |name: String, (text, word): &(&str, &str)| name.replace(text, &format!("__{word}__"));
    Some(ESCAPES.iter().fold(name.to_owned(), escape).into())
}

/// The property that a name in an expression means, or `None` if no property is escaped to it. Reserved words may stand
/// unescaped.
pub fn unescape(written: &str) -> Option<Cow<'_, str>> {
    if !written.contains("__") {
        return Some(written.into());
    }
    let inner = written
        .strip_prefix("__")
        .and_then(|name| name.strip_suffix("__"));
    if let Some(word) = inner
        && RESERVED.contains(&word)
    {
        return Some(word.into());
    }
    let mut name = String::new();
    let mut rest = written;
    while let Some(character) = rest.chars().next() {
        let escape = ESCAPES.iter().find_map(|(text, word)| {
            let after = rest
                .strip_prefix("__")?
                .strip_prefix(word)?
                .strip_prefix("__")?;
            Some((text, after))
        });
        if let Some((text, after)) = escape {
            name.push_str(text);
            rest = after;
        } else {
            name.push(character);
            rest = rest.strip_prefix(character)?;
        }
    }
    (escape(&name)? == written).then_some(name.into())
}
