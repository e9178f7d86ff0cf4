//! Lays out a description with labelled fields, indented blocks and tables, aligned like kubectl's.

use crate::print::escape::escape;
use coracle_object::json_fields::{self, boolean, integer, list, map, present, text};
use coracle_object::{selector, time};
use serde_json::Value;

/// Spaces between columns; same as kubectl.
const GAP: usize = 2;
/// Longer annotations are put on their own lines and cut at this length.
const ANNOTATION_CHARS_MAX: usize = 140;

/// Lines of cells that are still to be aligned.
#[derive(Debug, Default)]
pub struct Page {
    lines: Vec<Vec<String>>,
}

impl Page {
    /// Adds a line of cells. Adjacent lines share the widths of their columns.
    pub fn row<const N: usize>(&mut self, depth: usize, cells: [&str; N]) {
        let mut cells = cells.map(|cell| escape(cell).into_owned()).to_vec();
        if let Some(first) = cells.first_mut() {
            first.insert_str(0, &"  ".repeat(depth));
        }
        self.lines.push(cells);
    }

    /// Adds `Label:  value`; further lines of the value are aligned below it.
    pub fn field(&mut self, depth: usize, label: &str, value: &str) {
        let label = format!("{label}:");
        let mut lines = value.lines();
        self.row(depth, [label.as_str(), lines.next().unwrap_or("")]);
        for line in lines {
            self.row(depth, ["", line]);
        }
    }

    /// Adds a line without columns; the columns above and below it are aligned separately.
    pub fn line(&mut self, depth: usize, line: &str) {
        self.row(depth, [line]);
    }

    pub fn finish(self) -> String {
        let lines = self.lines;
        let columns = lines.iter().map(Vec::len).max().unwrap_or(0);
        let mut widths: Vec<Vec<usize>> = lines.iter().map(|_| Vec::new()).collect();
        // The last cell of a line needs no padding and does not widen its column.
        for column in 0..columns.saturating_sub(1) {
            let has = |line: &Vec<String>| line.len() > column + 1;
            let mut at = 0;
            for block in lines.chunk_by(|one, next| has(one) == has(next)) {
                if block.first().is_some_and(has) {
                    let cells = block.iter().filter_map(|line| line.get(column));
                    let width = cells.map(|cell| cell.chars().count()).max();
                    for widths in widths.iter_mut().skip(at).take(block.len()) {
                        widths.push(width.unwrap_or(0) + GAP);
                    }
                }
                at += block.len();
            }
        }
        let mut out = String::new();
        for (line, widths) in lines.iter().zip(&widths) {
            let mut padded = String::new();
            for (index, cell) in line.iter().enumerate() {
                padded.push_str(cell);
                if let Some(width) = widths.get(index) {
                    padded.push_str(&" ".repeat(width - cell.chars().count()));
                }
            }
            out.push_str(padded.trim_end());
            out.push('\n');
        }
        out
    }
}

/// Formats a time like kubectl (RFC 1123 with a numeric zone), in UTC.
pub fn date(text: &str) -> String {
    let time = text.parse::<jiff::Timestamp>();
    time.map_or_else(
        |_| "<unset>".to_owned(),
        |time| time.strftime("%a, %d %b %Y %H:%M:%S +0000").to_string(),
    )
}

/// The controller of the object: `ReplicaSet/web-1`.
pub fn controller(page: &mut Page, object: &Value) {
    let owners = list(object, "/metadata/ownerReferences");
    if let Some(owner) = owners.iter().find(|owner| boolean(owner, "/controller")) {
        let owner = format!("{}/{}", text(owner, "/kind"), text(owner, "/name"));
        page.field(0, "Controlled By", &owner);
    }
}

/// The object's selector on one line.
pub fn selector_line(object: &Value) -> String {
    selector::written(json_fields::at(object, "/spec/selector").unwrap_or_default())
}

/// `value`, or `<none>` if it is empty.
pub fn or_none(value: &str) -> &str {
    if value.is_empty() { "<none>" } else { value }
}

/// Text of a string, number or boolean; empty for other values.
pub fn scalar(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        _ => String::new(),
    }
}

/// Sorted entries of a map, one `key=value` per line.
pub fn entries(object: &Value, pointer: &str) -> String {
    let mut lines: Vec<String> = map(object, pointer)
        .iter()
        .map(|(key, value)| format!("{key}={}", scalar(value)))
        .collect();
    lines.sort_unstable();
    or_none(&lines.join("\n")).to_owned()
}

/// Sorted annotations, one per line; long values are put below their key.
pub fn annotations(object: &Value, pointer: &str) -> String {
    let mut found: Vec<(&String, String)> = map(object, pointer)
        .iter()
        // Like kubectl, hide the last-applied annotation.
        .filter(|(key, _)| *key != "kubectl.kubernetes.io/last-applied-configuration")
        .map(|(key, value)| (key, scalar(value)))
        .collect();
    found.sort_unstable();
    let mut lines = Vec::new();
    for (key, value) in found {
        let value = value.strip_suffix('\n').unwrap_or(&value);
        if value.contains('\n') || key.len() + value.len() + 2 > ANNOTATION_CHARS_MAX {
            lines.push(format!("{key}:"));
            lines.extend(value.split('\n').map(|line| {
                let short: String = line.chars().take(ANNOTATION_CHARS_MAX - 2).collect();
                let end = if short.len() < line.len() { "..." } else { "" };
                format!("  {short}{end}")
            }));
        } else {
            lines.push(format!("{key}: {value}"));
        }
    }
    or_none(&lines.join("\n")).to_owned()
}

/// Name, namespace, labels and annotations.
pub fn identity(page: &mut Page, object: &Value) {
    name_and_namespace(page, object);
    labels(page, object);
}

/// Name and namespace.
pub fn name_and_namespace(page: &mut Page, object: &Value) {
    page.field(0, "Name", text(object, "/metadata/name"));
    if present(object, "/metadata/namespace") {
        page.field(0, "Namespace", text(object, "/metadata/namespace"));
    }
}

/// Labels and annotations.
pub fn labels(page: &mut Page, object: &Value) {
    page.field(0, "Labels", &entries(object, "/metadata/labels"));
    let annotations = annotations(object, "/metadata/annotations");
    page.field(0, "Annotations", &annotations);
}

/// Events about the object, oldest first.
pub fn events(page: &mut Page, events: &[Value], now: i64) {
    if events.is_empty() {
        page.field(0, "Events", "<none>");
        return;
    }
    page.line(0, "Events:");
    let mut events: Vec<(String, &Value)> = events
        .iter()
        .map(|event| (last_seen(event).to_owned(), event))
        .collect();
    events.sort_by(|(left, _), (right, _)| left.cmp(right));
    page.row(1, ["Type", "Reason", "Age", "From", "Message"]);
    page.row(1, ["----", "------", "----", "----", "-------"]);
    for (last, event) in events {
        let count = integer(event, "/series/count").max(integer(event, "/count"));
        let mut age = time::age(&last, now);
        if count > 1 {
            age = format!(
                "{age} (x{count} over {})",
                time::age(first_seen(event), now)
            );
        }
        let component = match text(event, "/source/component") {
            "" => text(event, "/reportingComponent"),
            component => component,
        };
        page.row(
            1,
            [
                text(event, "/type"),
                text(event, "/reason"),
                &age,
                component,
                &text(event, "/message").trim().replace('\n', " "),
            ],
        );
    }
}

fn first_seen(event: &Value) -> &str {
    match text(event, "/firstTimestamp") {
        "" => text(event, "/eventTime"),
        first => first,
    }
}

fn last_seen(event: &Value) -> &str {
    match (
        text(event, "/series/lastObservedTime"),
        text(event, "/lastTimestamp"),
    ) {
        ("", "") => first_seen(event),
        ("", last) | (last, _) => last,
    }
}

/// Writes `Conditions:` with some fields of each; `ruled` adds a line below the header. kubectl adds a trailing space
/// to the first `spaced` columns.
pub fn conditions<const N: usize>(
    page: &mut Page,
    object: &Value,
    ruled: bool,
    spaced: usize,
    columns: [(&str, &str); N],
) {
    let conditions = list(object, "/status/conditions");
    if conditions.is_empty() {
        return;
    }
    page.line(0, "Conditions:");
    page.row(1, columns.map(|(head, _)| head));
    if ruled {
        let rules = columns.map(|(head, _)| "-".repeat(head.len()));
        page.row(1, rules.each_ref().map(String::as_str));
    }
    for condition in conditions {
        let mut cells = columns.map(|(_, field)| match text(condition, field) {
            time if field.ends_with("Time") => date(time),
            other => other.to_owned(),
        });
        for cell in cells.iter_mut().take(spaced) {
            cell.push(' ');
        }
        page.row(1, cells.each_ref().map(String::as_str));
    }
}
