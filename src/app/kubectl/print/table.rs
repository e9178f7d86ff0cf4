//! Formats the server's Table (meta.k8s.io/v1) as aligned text.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#receiving-resources-as-tables>

use super::escape::escape;
use coracle_object::json_fields::at;
use serde::Deserialize;
use serde_json::Value;
use std::fmt::Write;

/// Spaces between columns, as in kubectl.
const COLUMN_GAP: usize = 3;
/// Narrowest column but the last, as in kubectl.
const COLUMN_MIN: usize = 3;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Table {
    pub column_definitions: Vec<Column>,
    pub rows: Vec<Row>,
    pub metadata: TableMetadata,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TableMetadata {
    pub resource_version: String,
    #[serde(rename = "continue")]
    pub continue_token: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Column {
    pub name: String,
    /// 0: always shown; higher: only with `-o wide`.
    pub priority: i32,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Row {
    pub cells: Vec<Value>,
    pub object: Value,
}

/// Which parts of a table to show.
#[derive(Debug, Clone, Default)]
pub struct Style {
    pub wide: bool,
    pub headers: bool,
    /// Adds a first column with each object's namespace.
    pub namespace: bool,
    /// Prints names as `pod/web`.
    pub prefix: Option<String>,
    /// Labels with a column of their own.
    pub label_columns: Vec<String>,
    /// Adds a last column with all labels.
    pub labels: bool,
}

/// Prints rows. Remembers the column widths, so that later rows of a watch are aligned.
#[derive(Debug, Default)]
pub struct Printer {
    widths: Vec<usize>,
    columns: Vec<Column>,
    headed: bool,
}

impl Printer {
    /// The table as text, with headers if `style` asks for them.
    pub fn print(&mut self, table: &Table, style: &Style) -> String {
        if !table.column_definitions.is_empty() {
            self.columns.clone_from(&table.column_definitions);
        }
        let mut lines: Vec<Vec<String>> = Vec::with_capacity(table.rows.len() + 1);
        if style.headers {
            lines.push(self.headers(style));
            self.headed = true;
        }
        lines.extend(table.rows.iter().map(|row| self.cells(row, style)));
        render(&lines, &mut self.widths)
    }

    pub fn has_printed_headers(&self) -> bool {
        self.headed
    }

    fn visible_columns(&self, style: &Style) -> impl Iterator<Item = (usize, &Column)> {
        let wide = style.wide;
        self.columns
            .iter()
            .enumerate()
            .filter(move |(_, column)| wide || column.priority == 0)
    }

    fn headers(&self, style: &Style) -> Vec<String> {
        let own = self
            .visible_columns(style)
            .map(|(_, column)| column.name.to_uppercase());
        let namespace = style.namespace.then(|| "NAMESPACE".to_owned());
        let chosen = style.label_columns.iter().map(|label| {
            let name = label.rsplit('/').next().unwrap_or_default();
            name.to_uppercase()
        });
        let labels = style.labels.then(|| "LABELS".to_owned());
        let all = namespace.into_iter().chain(own);
        all.chain(chosen).chain(labels).collect()
    }

    fn cells(&self, row: &Row, style: &Style) -> Vec<String> {
        let metadata = at(&row.object, "/metadata").unwrap_or_default();
        let namespace = style.namespace.then(|| {
            metadata["namespace"]
                .as_str()
                .unwrap_or("<none>")
                .to_owned()
        });
        let own = self.visible_columns(style).map(|(index, column)| {
            let text = cell(row.cells.get(index).unwrap_or(&Value::Null));
            match &style.prefix {
                Some(prefix) if column.name.eq_ignore_ascii_case("name") => {
                    format!("{prefix}/{text}")
                }
                _ => text,
            }
        });
        let chosen = style.label_columns.iter().map(|label| {
            let value = metadata["labels"].get(label).and_then(Value::as_str);
            value.unwrap_or_default().to_owned()
        });
        let labels = style.labels.then(|| labels(&metadata["labels"]));
        let all = namespace.into_iter().chain(own);
        all.chain(chosen).chain(labels).collect()
    }
}

fn labels(labels: &Value) -> String {
    let mut pairs: Vec<String> = labels
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
        .collect();
    pairs.sort();
    if pairs.is_empty() {
        "<none>".to_owned()
    } else {
        pairs.join(",")
    }
}

/// A cell's value on a single line.
pub fn cell(value: &Value) -> String {
    match value {
        Value::Null => "<none>".to_owned(),
        Value::String(text) => first_line(text),
        other => other.to_string(),
    }
}

fn first_line(text: &str) -> String {
    match text.split_once(['\n', '\r', '\u{c}']) {
        Some((first, _)) => format!("{first}..."),
        None => text.replace('\t', " "),
    }
}

/// Pads all cells but the last of each line to their column's width. `widths` never shrink.
pub fn render(lines: &[Vec<String>], widths: &mut Vec<usize>) -> String {
    let escaped = |line: &Vec<String>| line.iter().map(|cell| escape(cell).into_owned()).collect();
    let lines: Vec<Vec<String>> = lines.iter().map(escaped).collect();
    for line in &lines {
        for (index, text) in line.iter().enumerate() {
            let width = text.chars().count();
            match widths.get_mut(index) {
                Some(widest) => *widest = width.max(*widest),
                None => widths.push(width),
            }
        }
    }
    let mut text = String::new();
    for line in &lines {
        for (index, cell) in line.iter().enumerate() {
            if index + 1 == line.len() {
                text.push_str(cell);
            } else {
                let width = widths.get(index).copied().unwrap_or_default();
                let width = width.max(COLUMN_MIN) + COLUMN_GAP;
                // Writing into a String cannot fail.
                let _ = write!(text, "{cell:<width$}");
            }
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pods() -> Table {
        serde_json::from_value(json!({
            "columnDefinitions": [
                {"name": "Name", "priority": 0}, {"name": "Ready", "priority": 0},
                {"name": "Restarts", "priority": 0}, {"name": "IP", "priority": 1}
            ],
            "rows": [
                {"cells": ["web", "1/1", 0, "10.42.0.2"], "object": {"metadata": {"namespace": "default", "labels": {"b": "2", "a": "1"}}}},
                {"cells": ["a-long-name", "0/1", 12, null], "object": {"metadata": {"namespace": "kube-system"}}}
            ]
        }))
        .unwrap()
    }

    #[test]
    fn tables_match_kubectl() {
        let plain = Style {
            headers: true,
            ..Style::default()
        };
        for (style, expected) in [
            (
                plain.clone(),
                "NAME          READY   RESTARTS\nweb           1/1     0\na-long-name   0/1     12\n",
            ),
            (
                Style {
                    wide: true,
                    headers: false,
                    ..Style::default()
                },
                "web           1/1   0     10.42.0.2\na-long-name   0/1   12    <none>\n",
            ),
            (
                Style {
                    namespace: true,
                    prefix: Some("pod".to_owned()),
                    ..plain.clone()
                },
                "NAMESPACE     NAME              READY   RESTARTS\ndefault       pod/web           1/1     0\nkube-system   pod/a-long-name   0/1     12\n",
            ),
            (
                Style {
                    labels: true,
                    ..plain
                },
                "NAME          READY   RESTARTS   LABELS\nweb           1/1     0          a=1,b=2\na-long-name   0/1     12         <none>\n",
            ),
        ] {
            assert_eq!(Printer::default().print(&pods(), &style), expected);
        }
    }

    #[test]
    fn rows_of_a_watch_keep_the_columns() {
        let mut printer = Printer::default();
        let style = Style {
            headers: true,
            ..Style::default()
        };
        printer.print(&pods(), &style);
        let later: Table =
            serde_json::from_value(json!({"rows": [{"cells": ["x", "1/1", 1, ""]}]})).unwrap();
        let text = printer.print(&later, &Style::default());
        assert_eq!(text, "x             1/1     1\n");
    }

    #[test]
    fn cells_are_escaped() {
        let colourful = [vec!["a\u{1b}[31mb".to_owned(), "c".to_owned()]];
        assert_eq!(render(&colourful, &mut Vec::new()), "a^[[31mb   c\n");
        assert_eq!(first_line("first\nsecond"), "first...");
        assert_eq!(cell(&json!(null)), "<none>");
    }
}
