//! A list of objects as the server's Table shows them, with a selection and a filter. Pure.

use coracle_kubectl::print::escape::one_line;
use coracle_kubectl::print::table::{Column, Row, Table, cell};
use coracle_object::{json_fields, time};
use ratatui::crossterm::event::KeyCode;
use serde_json::Value;
use std::collections::BTreeMap;

/// Rows that a page key moves by.
const PAGE: usize = 10;

/// Namespace and name.
pub type Key = (String, String);

#[derive(Debug, Default)]
pub struct List {
    pub kind: String,
    /// The kind in command lines.
    pub label: String,
    pub filter: String,
    /// Whether the server has answered.
    pub is_loaded: bool,
    columns: Vec<Column>,
    rows: BTreeMap<Key, Row>,
    /// The selected object. It stays selected while others come and go.
    selected: Option<Key>,
}

fn key_of(row: &Row) -> Key {
    let field = |name: &str| {
        json_fields::at(&row.object, "/metadata").unwrap_or_default()[name]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    (field("namespace"), field("name"))
}

impl List {
    pub fn set_kind(&mut self, kind: &str, label: &str) {
        kind.clone_into(&mut self.kind);
        label.clone_into(&mut self.label);
    }

    pub fn replace(&mut self, table: Table) {
        self.is_loaded = true;
        self.columns = table.column_definitions;
        self.rows = table
            .rows
            .into_iter()
            .map(|row| (key_of(&row), row))
            .collect();
    }

    pub fn update(&mut self, table: Table, is_deleted: bool) {
        for row in table.rows {
            let key = key_of(&row);
            if is_deleted {
                self.rows.remove(&key);
            } else {
                self.rows.insert(key, row);
            }
        }
    }

    /// The rows that fit the filter.
    fn visible(&self) -> impl DoubleEndedIterator<Item = (&Key, &Row)> {
        let filter = self.filter.to_lowercase();
        self.rows.iter().filter(move |((namespace, name), row)| {
            let mut cells = row.cells.iter().map(cell);
            name.contains(&filter)
                || namespace.contains(&filter)
                || cells.any(|cell| cell.to_lowercase().contains(&filter))
        })
    }

    /// Positions of the selected row and the number of rows.
    pub fn position(&self) -> (usize, usize) {
        let selected = self.selected.as_ref();
        let before = self
            .visible()
            .take_while(|(key, _)| selected.is_some_and(|selected| *key < selected));
        let (at, count) = (before.count(), self.visible().count());
        (at.min(count.saturating_sub(1)), count)
    }

    pub fn selected(&self) -> Option<(&str, &str)> {
        let (at, _) = self.position();
        let ((namespace, name), _) = self.visible().nth(at)?;
        Some((namespace, name))
    }

    pub fn key(&mut self, code: KeyCode) {
        let (at, count) = self.position();
        let to = match code {
            KeyCode::Down | KeyCode::Char('j') => at + 1,
            KeyCode::Up | KeyCode::Char('k') => at.saturating_sub(1),
            KeyCode::PageDown => at + PAGE,
            KeyCode::PageUp => at.saturating_sub(PAGE),
            KeyCode::Home | KeyCode::Char('g') => 0,
            KeyCode::End | KeyCode::Char('G') => count,
            _ => return,
        };
        let to = to.min(count.saturating_sub(1));
        let selected = self.visible().nth(to).map(|(key, _)| key.clone());
        self.selected = selected;
    }

    /// The names of the columns, and the texts of the rows from `first`, at most `height`.
    pub fn cells(&self, first: usize, height: usize, now: i64) -> (Vec<String>, Vec<Vec<String>>) {
        let shown = || {
            self.columns
                .iter()
                .enumerate()
                .filter(|(_, column)| column.priority == 0)
        };
        // Screens are narrow.
        let mut namespaces = self.rows.keys().map(|(namespace, _)| namespace);
        let first_namespace = namespaces.next();
        let has_namespaces = namespaces.any(|namespace| Some(namespace) != first_namespace);
        let head = has_namespaces.then(|| "NAMESPACE".to_owned());
        let head = head
            .into_iter()
            .chain(shown().map(|(_, column)| column.name.to_uppercase()));
        let rows = self
            .visible()
            .skip(first)
            .take(height)
            .map(|((namespace, _), row)| {
                let first = has_namespaces.then(|| namespace.clone());
                let own = shown().map(|(at, column)| {
                    // The server's answer is as old as the last change.
                    let created = json_fields::at(&row.object, "/metadata/creationTimestamp")
                        .and_then(Value::as_str);
                    match created {
                        Some(created) if column.name == "Age" => time::age(created, now),
                        _ => one_line(&cell(row.cells.get(at).unwrap_or(&Value::Null))),
                    }
                });
                first.into_iter().chain(own).collect()
            });
        (head.collect(), rows.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn table(names: &[&str]) -> Table {
        let rows = names.iter().map(|name| Row {
            cells: vec![json!(name)],
            object: json!({"metadata": {"name": name}}),
        });
        Table {
            rows: rows.collect(),
            column_definitions: vec![Column {
                name: "Name".to_owned(),
                priority: 0,
            }],
            ..Table::default()
        }
    }

    #[test]
    fn the_selection_follows_its_object() {
        let mut list = List::default();
        assert_eq!(list.selected(), None);
        list.replace(table(&["b", "c", "d"]));
        list.key(KeyCode::Down);
        assert_eq!(list.selected(), Some(("", "c")));
        list.update(table(&["a"]), false);
        assert_eq!(
            (list.selected(), list.position()),
            (Some(("", "c")), (2, 4))
        );
        list.update(table(&["c"]), true);
        assert_eq!(list.selected(), Some(("", "d")));
        list.filter = "B".to_owned();
        assert_eq!(
            (list.selected(), list.position()),
            (Some(("", "b")), (0, 1))
        );
        let (head, rows) = list.cells(0, 9, 0);
        assert_eq!(
            (head, rows),
            (vec!["NAME".to_owned()], vec![vec!["b".to_owned()]])
        );
    }
}
