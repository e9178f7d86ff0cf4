//! Describes kinds without their own format: prints every field, as kubectl does for custom resources.

use super::page::{Page, labels, scalar};
use coracle_object::json_fields::{FieldsMut, text};
use serde_json::Value;

/// Deepest level to print.
const DEPTH_MAX: usize = 32;

/// Fields of the metadata that stand at the top, or that nobody wants to read.
const SHOWN_ELSEWHERE: [&str; 5] = [
    "name",
    "namespace",
    "labels",
    "annotations",
    "managedFields",
];

/// Parts of a name that stay in capitals, like kubectl's.
const ACRONYMS: [&str; 5] = ["API", "URL", "UID", "OSB", "GUID"];

pub fn write(page: &mut Page, object: &Value) {
    page.field(0, "Name", text(object, "/metadata/name"));
    page.field(0, "Namespace", text(object, "/metadata/namespace"));
    labels(page, object);
    let mut object = object.clone();
    if let Value::Object(metadata) = object.field_mut("metadata") {
        metadata.retain(|field, _| !SHOWN_ELSEWHERE.contains(&field.as_str()));
    }
    write_fields(page, 0, &object);
}

fn write_fields(page: &mut Page, depth: usize, object: &Value) {
    let mut fields: Vec<(&String, &Value)> = object.as_object().into_iter().flatten().collect();
    fields.sort_unstable_by_key(|(name, _)| *name);
    for (name, value) in fields {
        let name = label(name);
        match value {
            _ if depth > DEPTH_MAX => page.field(depth, &name, "..."),
            Value::Object(_) => {
                page.line(depth, &format!("{name}:"));
                write_fields(page, depth + 1, value);
            }
            Value::Array(items) => {
                page.line(depth, &format!("{name}:"));
                for item in items {
                    if item.is_object() {
                        write_fields(page, depth + 1, item);
                    } else {
                        page.line(depth + 1, &printed(item));
                    }
                }
            }
            value => page.field(depth, &name, &printed(value)),
        }
    }
}

/// A value as Go prints it.
fn printed(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(printed).collect();
            format!("[{}]", items.join(" "))
        }
        Value::Object(fields) => {
            let fields = fields.iter();
            let fields: Vec<String> = fields
                .map(|(name, value)| format!("{name}:{}", printed(value)))
                .collect();
            format!("map[{}]", fields.join(" "))
        }
        plain => scalar(plain),
    }
}

/// `apiVersion` becomes `API Version`, `nodeName` becomes `Node Name`.
fn label(field: &str) -> String {
    if field.chars().any(|c| !c.is_alphabetic() && c != '-') {
        return field.to_owned();
    }
    let words = words(field).into_iter().map(|word| {
        let capitals = word.to_uppercase();
        if ACRONYMS.contains(&capitals.as_str()) {
            return capitals;
        }
        let mut letters = word.chars();
        let first = letters.next().into_iter().flat_map(char::to_uppercase);
        first.chain(letters).collect()
    });
    words.collect::<Vec<String>>().join(" ")
}

/// Splits `secretUIDRef` into `secret`, `UID` and `Ref`.
fn words(field: &str) -> Vec<&str> {
    let letters: Vec<(usize, char)> = field.char_indices().collect();
    let mut words = Vec::new();
    let mut start = 0;
    for (index, &[(_, before), (at, letter)]) in letters.array_windows().enumerate() {
        let next = letters.get(index + 2).map(|(_, next)| *next);
        let begins = if before.is_uppercase() && letter.is_uppercase() {
            // The last capital begins the next word.
            next.is_some_and(char::is_lowercase)
        } else {
            letter.is_uppercase() || before.is_alphabetic() != letter.is_alphabetic()
        };
        if begins {
            words.extend(field.get(start..at));
            start = at;
        }
    }
    words.extend(field.get(start..));
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_read_as_kubectls() {
        for (field, want) in [
            ("apiVersion", "API Version"),
            ("nodeName", "Node Name"),
            ("spec", "Spec"),
            ("podIP", "Pod IP"),
            ("secretUIDRef", "Secret UID Ref"),
            ("HTTPSPort", "HTTPS Port"),
            ("uid", "UID"),
            ("x-b", "X - B"),
            ("httpRoute2", "httpRoute2"),
            ("a_b", "a_b"),
        ] {
            assert_eq!(label(field), want);
        }
    }
}
