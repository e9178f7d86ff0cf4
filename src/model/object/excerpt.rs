//! Shortens users' text for messages. A long name may be repeated in thousands of them.

use std::borrow::Cow;

/// `text`, or its first `chars_max` characters and an ellipsis.
pub fn excerpt(text: &str, chars_max: usize) -> Cow<'_, str> {
    if text.len() <= chars_max {
        return text.into();
    }
    let end = text.char_indices().nth(chars_max);
    match end.and_then(|(end, _)| text.get(..end)) {
        Some(start) => format!("{start}…").into(),
        None => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_stay_whole() {
        assert_eq!(excerpt("grün", 4), "grün");
        assert_eq!(excerpt("grün", 3), "grü…");
    }
}
