//! `Warning` headers of a response, which kubectl prints.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#field-validation>

use axum::body::Body;
use coracle_object::excerpt::excerpt;
use http::{HeaderValue, Response, header};
use parking_lot::Mutex;

/// Warnings per response. Nobody reads more.
const WARNINGS_MAX: usize = 32;
/// Clients refuse very long headers.
const WARNING_CHARS_MAX: usize = 4096;

/// The warnings of one request.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    texts: Mutex<Vec<String>>,
}

impl Warnings {
    /// Adds warnings without duplicates, because a write that is retried after a conflict reports them again.
    pub fn add(&self, texts: impl IntoIterator<Item = String>) {
        let mut warnings = self.texts.lock();
        for text in texts {
            let text = excerpt(&text, WARNING_CHARS_MAX).into_owned();
            if warnings.len() < WARNINGS_MAX && !warnings.contains(&text) {
                warnings.push(text);
            }
        }
    }

    pub fn into_texts(self) -> Vec<String> {
        self.texts.into_inner()
    }
}

/// Adds a header for each warning.
pub(super) fn write(texts: &[String], response: &mut Response<Body>) {
    for text in texts {
        let quoted = text.replace('\\', "\\\\").replace('"', "\\\"");
        let value = format!("299 - \"{quoted}\"").replace(char::is_control, " ");
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            response.headers_mut().append(header::WARNING, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_warning_is_one_header() {
        let warnings = Warnings::default();
        warnings.add(["say \"a\"".to_owned(), "grün\n".to_owned()]);
        warnings.add(["say \"a\"".to_owned()]);
        let mut response = Response::new(Body::empty());
        write(&warnings.into_texts(), &mut response);
        let found = response.headers().get_all(header::WARNING).iter();
        let found: Vec<&[u8]> = found.map(HeaderValue::as_bytes).collect();
        let expected = ["299 - \"say \\\"a\\\"\"", "299 - \"grün \""];
        assert_eq!(found, expected.map(str::as_bytes));

        let many = Warnings::default();
        many.add((0..100).map(|number| number.to_string()));
        write(&many.into_texts(), &mut response);
        let count = response.headers().get_all(header::WARNING).iter().count();
        assert_eq!(count, 2 + WARNINGS_MAX);
    }
}
