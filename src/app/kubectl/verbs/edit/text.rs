//! Formats the text for the editor, and parses the edited text.

use crate::print::document;
use clap::ValueEnum;
use coracle_object::decode;
use serde_json::Value;
use std::fmt::Write;

/// Header above every object; same as kubectl's.
const HEADER: &str = "# Please edit the object below. Lines beginning with a '#' will be ignored,\n\
# and an empty file will abort the edit. If an error occurs while saving this file will be\n\
# reopened with the relevant failures.\n#\n";

/// The edited text.
#[derive(Debug, PartialEq)]
pub enum Edited {
    /// Only comments are left.
    Empty,
    /// Not a valid object, with the reason.
    Invalid(String),
    Object(Value),
}

/// The format of the edited text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum EditFormat {
    // Accepted on the command line, and then refused with a reason.
    Name,
    Yaml,
    Json,
}

/// The object with its header; `problem` is the error that made the editor open again.
pub fn render(
    object: &Value,
    format: EditFormat,
    problem: Option<&str>,
) -> Result<String, anyhow::Error> {
    let body = match format {
        EditFormat::Json => document::json(object)?,
        EditFormat::Yaml | EditFormat::Name => document::yaml(object)?,
    };
    Ok(with_header(&body, problem))
}

/// Adds a new header to the edited text.
pub fn with_header(body: &str, problem: Option<&str>) -> String {
    let mut text = HEADER.to_owned();
    for line in problem.into_iter().flat_map(str::lines) {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "# {line}");
    }
    if problem.is_some() {
        text.push_str("#\n");
    }
    text.push_str(body);
    text
}

/// The text without comment lines.
pub fn without_comments(text: &str) -> String {
    text.split_inclusive('\n')
        .filter(|line| !line.starts_with('#'))
        .collect()
}

pub fn read(text: &str) -> Edited {
    let body = without_comments(text);
    if body.trim().is_empty() {
        return Edited::Empty;
    }
    match decode::yaml(&body).map(|decoded| decoded.value) {
        Ok(object) if object.is_object() => Edited::Object(object),
        Ok(_) => Edited::Invalid("the edited file is not an object".to_owned()),
        Err(cause) => Edited::Invalid(format!("the edited file had a syntax error: {cause}")),
    }
}

/// An error if a field was changed that identifies the object.
pub fn identity_error(before: &Value, after: &Value) -> Option<String> {
    [
        "/apiVersion",
        "/kind",
        "/metadata/name",
        "/metadata/namespace",
    ]
    .into_iter()
    .find(|pointer| before.pointer(pointer) != after.pointer(pointer))
    .map(|pointer| {
        format!(
            "{} cannot be changed, because it identifies the object",
            pointer.trim_start_matches('/').replace('/', ".")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn text_round_trips() {
        let object = json!({"kind": "ConfigMap", "data": {"script": "# no comment\nb\n"}});
        for format in [EditFormat::Yaml, EditFormat::Json] {
            for problem in [None, Some("first\nsecond")] {
                let text = render(&object, format, problem).unwrap();
                assert_eq!(text.contains("# second\n"), problem.is_some());
                assert_eq!(read(&text), Edited::Object(object.clone()), "{text}");
            }
        }
    }

    #[test]
    fn invalid_text_is_reported() {
        assert_eq!(read("# only\n\n"), Edited::Empty);
        assert!(matches!(read("a: [b"), Edited::Invalid(_)));
        assert!(matches!(read("- a"), Edited::Invalid(_)));
        let before = json!({"metadata": {"name": "a"}, "kind": "Pod"});
        let after = json!({"metadata": {"name": "b"}, "kind": "Pod"});
        assert!(identity_error(&before, &before).is_none());
        assert!(identity_error(&before, &after).is_some_and(|text| text.contains("metadata.name")));
    }
}
