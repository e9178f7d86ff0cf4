//! Reads the `Warning` headers of the API's responses.

use http::{HeaderMap, header};

/// The API escapes only quotes and backslashes, so each text is also a JSON string.
pub fn texts(headers: &HeaderMap) -> impl Iterator<Item = String> {
    headers.get_all(header::WARNING).iter().filter_map(|value| {
        let quoted = value.as_bytes().strip_prefix(b"299 - ")?;
        let text: String = serde_json::from_slice(quoted).ok()?;
        Some(text.replace(char::is_control, " "))
    })
}
