//! Turns a request's text into objects, each with the lines of its fields.

use super::report::Problem;
use coracle_kustomize::Budget;
use coracle_manifests::documents::{self, Document};
use coracle_manifests::outline::Outline;
use coracle_object::decode::{self, YamlError};
use coracle_object::excerpt::excerpt;
use serde_json::Value;

/// More are too many to review on a page.
const OBJECTS_MAX: usize = 200;
/// The memory of a request's objects. Every user can have a text parsed, also one without any rights.
const OBJECTS_BYTES_MAX: usize = 16 << 20;
/// An error may quote a long value.
const MESSAGE_CHARS_MAX: usize = 1000;
/// An export by `kubectl get` has these. They would refuse a creation, and any change after a new status.
pub const SET_BY_SERVER: [&str; 5] = [
    "creationTimestamp",
    "generation",
    "managedFields",
    "resourceVersion",
    "uid",
];

pub struct Manifest {
    pub document: Document,
    outline: Outline,
}

impl Manifest {
    /// A problem on the line of `field`. An empty one stands for the whole object.
    pub fn problem(&self, field: &str, message: &str) -> Problem {
        problem(self.outline.find(field).line, message)
    }
}

fn problem(line: usize, message: &str) -> Problem {
    Problem {
        line,
        message: excerpt(message, MESSAGE_CHARS_MAX).into_owned(),
    }
}

pub fn parse(text: &str) -> Result<Vec<Manifest>, Problem> {
    let text = dedent(text);
    let budget = Budget::new(OBJECTS_BYTES_MAX);
    let documents = documents::parse_with("", &text, &budget, decode_yaml).map_err(|error| {
        let line = match error.item.as_str() {
            "" => error.line,
            item => Outline::of(&text, error.line).find(item).line,
        };
        problem(line, &error.problem)
    })?;

    if documents.is_empty() {
        return Err(problem(1, "the text has no objects"));
    }
    if let Some(surplus) = documents.get(OBJECTS_MAX) {
        let message =
            format!("more than {OBJECTS_MAX} objects: split the text, or use `coracle apply`");
        return Err(problem(surplus.line, &message));
    }

    // The items of a list share its outline.
    let mut whole = Outline::default();
    let mut manifests = Vec::new();
    for mut document in documents {
        if whole.line != document.line {
            whole = Outline::of(&text, document.line);
        }
        if let Some(Value::Object(metadata)) = document.object.get_mut("metadata") {
            metadata.retain(|field, _| !SET_BY_SERVER.contains(&field.as_str()));
        }
        manifests.push(Manifest {
            outline: whole.find(&document.item).clone(),
            document,
        });
    }
    Ok(manifests)
}

fn decode_yaml(text: &str) -> Result<Value, YamlError> {
    decode::strict_yaml_within(text, |footprint| {
        footprint.total() <= OBJECTS_BYTES_MAX as u64
    })
}

/// Removes the indentation that all lines share. In text from a web page, the `---` lines have it too.
fn dedent(text: &str) -> String {
    let indentation = |line: &str| line.len() - line.trim_start_matches(' ').len();
    let has_content = |line: &&str| !line.trim().is_empty() && !line.trim().starts_with('#');
    let shared = text.lines().filter(has_content).map(indentation).min();

    let lines = text.split_inclusive('\n');
    lines
        .filter_map(|line| line.get(indentation(line).min(shared.unwrap_or(0))..))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_that_is_no_manifest_names_its_line() {
        let object = "apiVersion: v1\nkind: A\n---\n";
        let list = "apiVersion: v1\nkind: List\nitems:\n- {apiVersion: v1, kind: A}\n- kind: B\n";
        let aliases = format!("a: &a {}\nb: [{}]", "x".repeat(1 << 20), "*a,".repeat(30));
        for (text, line, words) in [
            ("# Nothing.\n---\n".to_owned(), 1, "no objects"),
            (format!("{object}a: 1\na: 2\n"), 5, "duplicate"),
            (format!("{object}{list}"), 8, "apiVersion not set"),
            (object.repeat(201), 601, "more than 200 objects"),
            (aliases, 2, "too many values"),
        ] {
            let problem = parse(&text).err().unwrap();
            assert_eq!(problem.line, line, "{problem:?}");
            assert!(problem.message.contains(words), "{problem:?}");
        }
    }

    #[test]
    fn only_shared_indentation_is_removed() {
        let text = "# A comment.\n  a: |\n    b\n\n  ---\r\n  c: d";
        assert_eq!(dedent(text), "# A comment.\na: |\n  b\n\n---\r\nc: d");
    }
}
