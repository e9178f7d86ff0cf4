//! Takes values out of the API's errors about an object. These errors reach `status`, alerts, a hub and the node's log.

use serde_json::Value;
use std::collections::BTreeSet;

const HIDDEN: &str = "[hidden]";
/// In upstream's wording, a quoted value follows each of these.
const VALUE_MARKERS: [&str; 3] = [" value: ", "Not found: ", " got "];
/// The fields in which users put passwords, with everything below them.
const PRIVATE_FIELDS: [&str; 14] = [
    "args",
    "binaryData",
    "command",
    "data",
    "env",
    "httpGet",
    "password",
    "repo",
    "set",
    "stringData",
    "token",
    "url",
    "values",
    "valuesContent",
];
/// Any other field of a custom resource may have a password.
const PUBLIC_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];
/// A shorter value may be a word of the explanation, so it is hidden only where it is quoted as a value.
const UNQUOTED_BYTES_MIN: usize = 8;

/// Hides quoted maps and lists, and the values of `object`'s private fields. Paths, rules and other values stay.
pub fn redact(message: &str, object: &Value) -> String {
    let mut texts = Texts::default();
    match object.as_object().filter(|_| is_custom(object)) {
        Some(fields) => {
            for (field, value) in fields {
                texts.collect(value, !PUBLIC_FIELDS.contains(&field.as_str()));
            }
        }
        None => texts.collect(object, false),
    }
    let private: Vec<&String> = texts.private.difference(&texts.names).collect();

    let mut shown = hide_quoted(message, &texts.private);
    // A webhook or a validation rule can quote a value in its own way.
    let mut unquoted: Vec<&str> = private.iter().map(|text| text.as_str()).collect();
    unquoted.retain(|text| text.len() >= UNQUOTED_BYTES_MIN);
    unquoted.sort_by_key(|text| std::cmp::Reverse(text.len()));
    for text in unquoted {
        if shown.contains(text) {
            shown = shown.replace(text, HIDDEN);
        }
    }
    shown
}

fn is_custom(object: &Value) -> bool {
    let version = object.get("apiVersion").and_then(Value::as_str);
    let (group, _) = version
        .unwrap_or_default()
        .split_once('/')
        .unwrap_or_default();
    group.contains('.') && !group.ends_with(".k8s.io")
}

#[derive(Default)]
struct Texts {
    private: BTreeSet<String>,
    /// Names identify the faulty part, also if a command has the same word.
    names: BTreeSet<String>,
}

impl Texts {
    fn collect(&mut self, value: &Value, is_private: bool) {
        match value {
            Value::Object(fields) => {
                for (field, value) in fields {
                    match (field.as_str(), value) {
                        ("name", Value::String(name)) => drop(self.names.insert(name.clone())),
                        // Their keys are the user's, and one may be `name`.
                        ("data" | "stringData" | "binaryData", Value::Object(entries)) => {
                            for entry in entries.values() {
                                self.collect(entry, true);
                            }
                        }
                        (field, _) => {
                            self.collect(value, is_private || PRIVATE_FIELDS.contains(&field));
                        }
                    }
                }
            }
            Value::Array(items) => items.iter().for_each(|item| self.collect(item, is_private)),
            Value::String(_) | Value::Number(_) if is_private => {
                self.private.insert(text_of(value));
            }
            _ => {}
        }
    }
}

fn text_of(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

fn hide_quoted(message: &str, private: &BTreeSet<String>) -> String {
    let mut shown = String::new();
    let mut rest = message;
    while let Some((before, quoted)) = split_after_marker(rest) {
        shown.push_str(before);
        rest = quoted;
        if let Some(after) = skip_private_value(quoted, private) {
            shown.push_str(HIDDEN);
            rest = after;
        }
    }
    shown + rest
}

fn split_after_marker(text: &str) -> Option<(&str, &str)> {
    let mut ends = (0..text.len()).filter_map(|at| {
        let rest = text.get(at..)?;
        let marker = VALUE_MARKERS
            .iter()
            .find(|marker| rest.starts_with(**marker))?;
        Some(at + marker.len())
    });
    text.split_at_checked(ends.next()?)
}

/// Returns the text after the value with which `text` begins, unless that value may be shown.
fn skip_private_value<'a>(text: &'a str, private: &BTreeSet<String>) -> Option<&'a str> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<Value>();
    if !text.starts_with("[]interface")
        && let Some(Ok(value)) = values.next()
    {
        let is_private = match &value {
            Value::Object(fields) => !fields.is_empty(),
            Value::Array(items) => !items.is_empty(),
            scalar => private.contains(&text_of(scalar)),
        };
        return text.get(values.byte_offset()..).filter(|_| is_private);
    }

    // The value is cut off, or in Go's notation. Its end is unknown, so only the last explanation stays.
    let is_value = text.starts_with(['{', '[', '"']) || text.starts_with("map[");
    let explanation = text
        .rfind("…: ")
        .and_then(|at| text.get(at + '…'.len_utf8()..));
    is_value.then(|| explanation.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn no_value_of_a_custom_resource_is_quoted() {
        let object = json!({"apiVersion": "dns.example/v1", "metadata": {"name": "provider1"}, "spec": {"apiKey": "swordfish"}});
        let message = r#"provider1: spec.apiKey: Invalid value: "swordfish": too short"#;
        let expected = "provider1: spec.apiKey: Invalid value: [hidden]: too short";
        assert_eq!(redact(message, &object), expected);
    }

    #[test]
    fn values_go_and_the_explanation_stays() {
        let object = json!({
            "metadata": {"name": "prometheus"},
            "stringData": {"pin": 4711, "name": "annabelle"},
            "spec": {"replicas": -1, "args": ["prometheus", "pear", "swordfish"]},
        });
        for (message, expected) in [
            (
                r#"spec.template: Invalid value: {"a":["old}: "]}: field is immutable"#,
                "spec.template: Invalid value: [hidden]: field is immutable",
            ),
            (
                r#"spec.template: Invalid value: {"a":"cut off…: field is immutable"#,
                "spec.template: Invalid value: [hidden]: field is immutable",
            ),
            (
                "errors:\n  .a: expected string, got 4711\n  .b: expected list, got \"pear\"\n  .c: expected map, got [1]",
                "errors:\n  .a: expected string, got [hidden]\n  .b: expected list, got [hidden]\n  .c: expected map, got [hidden]",
            ),
            ("Invalid value: 4711: no", "Invalid value: [hidden]: no"),
            (
                r#"Invalid value: "annabelle": no"#,
                "Invalid value: [hidden]: no",
            ),
            (
                r#"a[1]: Duplicate value: map[string]interface {}{"b":"old"}"#,
                "a[1]: Duplicate value: [hidden]",
            ),
            (
                r#"a: Invalid value: []interface {}{"old"}: no"#,
                "a: Invalid value: [hidden]",
            ),
            ("denied: annabelle", "denied: [hidden]"),
            ("denied: swordfish is weak", "denied: [hidden] is weak"),
        ] {
            assert_eq!(redact(message, &object), expected);
        }

        for harmless in [
            r#"Deployment "prometheus" is invalid: spec.replicas: Invalid value: -1: must be positive"#,
            r#"Unsupported value: "Newer": supported values: "Never""#,
            "expected list, got {}",
            "a pear got lost",
        ] {
            assert_eq!(redact(harmless, &object), harmless);
        }
    }
}
