//! Lists the fields in which two versions of an object differ, short enough for a phone.

use super::manifests::SET_BY_SERVER;
use super::report::Outcome;
use coracle_kubectl::verbs::apply::LAST_APPLIED;
use coracle_object::excerpt::excerpt;
use coracle_object::json_fields::{FieldsMut, list, map, present, text};
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// For one object. Further changes are only counted.
const CHANGES_MAX: usize = 40;
const FIELD_CHARS_MAX: usize = 300;
/// Longer values are shown only where they differ.
const VALUE_BYTES_MAX: usize = 200;
/// What is shown on both sides of the first and of the last difference.
const CONTEXT_BYTES: usize = 40;
const HIDDEN: &str = "•••";

#[derive(Debug, Serialize)]
pub struct Change {
    /// `spec.containers[web].image`
    field: String,
    /// As JSON. `None`: the field is not set.
    before: Option<String>,
    after: Option<String>,
}

/// The outcome of applying `manifest` to an existing object.
pub fn compare(mut before: Value, mut after: Value, manifest: &Value) -> Outcome {
    for object in [&mut before, &mut after] {
        remove_bookkeeping(object, manifest);
    }

    let mut comparison = Comparison {
        hides_values: text(manifest, "/kind") == "Secret",
        ..Comparison::default()
    };
    comparison.visit("", &before, &after);

    let Comparison { changes, more, .. } = comparison;
    if changes.is_empty() {
        Outcome::Unchanged
    } else {
        Outcome::Changed { changes, more }
    }
}

fn remove_bookkeeping(object: &mut Value, manifest: &Value) {
    for field in SET_BY_SERVER {
        object.set(["metadata", field], Value::Null);
    }
    object.set(["metadata", "annotations", LAST_APPLIED], Value::Null);

    // A controller may have changed it between the two versions.
    if !present(manifest, "/status") {
        object.set("status", Value::Null);
    }
}

#[derive(Default)]
struct Comparison {
    hides_values: bool,
    changes: Vec<Change>,
    more: usize,
}

impl Comparison {
    /// Null stands for a missing value. The decoder of the API's answers has limited the depth.
    fn visit(&mut self, field: &str, before: &Value, after: &Value) {
        if before == after {
            return;
        }

        let pairs = child_pairs(before, after);
        if pairs.is_empty() {
            self.record(field, before, after);
        }
        for (step, (before, after)) in pairs {
            let path = format!("{field}{step}");
            self.visit(&excerpt(&path, FIELD_CHARS_MAX), before, after);
        }
    }

    fn record(&mut self, field: &str, before: &Value, after: &Value) {
        if self.changes.len() == CHANGES_MAX {
            self.more += 1;
            return;
        }

        let show = |value: &Value, other: &Value| match value {
            Value::Null => None,
            _ if self.hides_values => Some(HIDDEN.to_owned()),
            _ => Some(abridge(&value.to_string(), &other.to_string())),
        };
        self.changes.push(Change {
            field: field.trim_start_matches('.').to_owned(),
            before: show(before, after),
            after: show(after, before),
        });
    }
}

/// The fields or items of both versions, by their step in a path. Empty if the values can only be compared as a whole.
fn child_pairs<'a>(
    before: &'a Value,
    after: &'a Value,
) -> BTreeMap<String, (&'a Value, &'a Value)> {
    let are_both = |is_type: fn(&Value) -> bool| {
        [before, after]
            .iter()
            .all(|value| value.is_null() || is_type(value))
    };
    if !are_both(Value::is_object) && !are_both(Value::is_array) {
        return BTreeMap::new();
    }

    let by_name = can_match_by_name(list(before, ""), list(after, ""));
    let children = |value: &'a Value| {
        let fields = map(value, "").iter();
        let fields = fields.map(|(key, field)| (format!(".{key}"), field));
        let items = list(value, "").iter().enumerate();
        fields.chain(items.map(move |(index, item)| {
            if by_name {
                (format!("[{}]", text(item, "/name")), item)
            } else {
                (format!("[{index}]"), item)
            }
        }))
    };

    const MISSING: &Value = &Value::Null;
    let mut pairs = BTreeMap::new();
    for (step, child) in children(before) {
        pairs.insert(step, (child, MISSING));
    }
    for (step, child) in children(after) {
        pairs.entry(step).or_insert((MISSING, MISSING)).1 = child;
    }
    pairs
}

/// By their index, all items after a removed one would seem to change. By their name, a new order would not show.
fn can_match_by_name(before: &[Value], after: &[Value]) -> bool {
    let (Some(old), Some(new)) = (unique_names(before), unique_names(after)) else {
        return false;
    };

    let is_kept = |name: &&str| old.contains(name) && new.contains(name);
    let [before, after] = [before, after].map(|items| items.iter().map(|item| text(item, "/name")));
    before.filter(is_kept).eq(after.filter(is_kept))
}

fn unique_names(items: &[Value]) -> Option<BTreeSet<&str>> {
    let names: BTreeSet<&str> = items.iter().map(|item| text(item, "/name")).collect();
    (names.len() == items.len() && !names.contains("")).then_some(names)
}

/// Of a long `text`, the parts around its first and its last difference from `other`.
fn abridge(text: &str, other: &str) -> String {
    if text.len() <= VALUE_BYTES_MAX {
        return text.to_owned();
    }

    let is_same = |(one, two): &(u8, u8)| one == two;
    let first = text.bytes().zip(other.bytes()).take_while(is_same).count();
    let backwards = text.bytes().rev().zip(other.bytes().rev());
    let last = first.max(text.len() - backwards.take_while(is_same).count());

    let start = |at: usize| text.floor_char_boundary(at.saturating_sub(CONTEXT_BYTES));
    let end = |at: usize| text.floor_char_boundary(at + CONTEXT_BYTES);
    let part = |from: usize, to: usize| text.get(start(from)..end(to)).unwrap_or_default();
    let shown = if end(first) < start(last) {
        format!("{}…{}", part(first, first), part(last, last))
    } else {
        part(first, last).to_owned()
    };

    let opening = if start(first) > 0 { "…" } else { "" };
    let closing = if end(last) < text.len() { "…" } else { "" };
    format!("{opening}{shown}{closing}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn lines(before: Value, after: Value) -> Vec<String> {
        let Outcome::Changed { changes, .. } = compare(before, after.clone(), &after) else {
            return Vec::new();
        };
        let line = |change: Change| {
            let [before, after] = [change.before, change.after].map(Option::unwrap_or_default);
            format!("{}: {before} > {after}", change.field)
        };
        changes.into_iter().map(line).collect()
    }

    #[test]
    fn changes_name_their_fields() {
        let env = |names: &[&str]| {
            let items: Vec<Value> = names.iter().map(|name| json!({"name": name})).collect();
            json!({"env": items})
        };
        let secret = |value: &str| {
            let metadata = json!({"annotations": {LAST_APPLIED: value}});
            json!({"kind": "Secret", "metadata": metadata, "data": {"key": value}})
        };

        for (before, after, expected) in [
            (json!({"metadata": {"uid": "1"}}), json!({}), vec![]),
            (json!({"a": 1}), json!({"a": [1]}), vec!["a: 1 > [1]"]),
            (json!({}), json!({"emptyDir": {}}), vec!["emptyDir:  > {}"]),
            (
                env(&["A", "B"]),
                env(&["B"]),
                vec![r#"env[A].name: "A" > "#],
            ),
            (
                env(&["A", "B"]),
                env(&["B", "A"]),
                vec![r#"env[0].name: "A" > "B""#, r#"env[1].name: "B" > "A""#],
            ),
            (secret("old"), secret("new"), vec!["data.key: ••• > •••"]),
        ] {
            assert_eq!(lines(before, after), expected);
        }
    }

    #[test]
    fn a_long_value_shows_its_first_and_last_difference() {
        let filler = "ü".repeat(300);
        let file = |first: &str, last: &str| format!("{filler}{first}{filler}{last}{filler}");

        let shown = abridge(&file("one", "two"), &file("1", "2"));
        let around = "ü".repeat(5);
        for word in ["one", "two"] {
            assert!(
                shown.contains(&format!("{around}{word}{around}")),
                "{shown}"
            );
        }
        assert!(shown.len() < VALUE_BYTES_MAX, "{shown}");
    }
}
