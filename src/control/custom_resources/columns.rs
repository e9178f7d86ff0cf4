//! The columns that `kubectl get` prints.

use crate::go_format;
use coracle_object::json_fields::text;
use coracle_object::json_path::Template;
use coracle_object::time;
use serde_json::{Value, json};

/// Most columns of a version. Each is evaluated for each object of a list.
pub const COLUMNS_MAX: usize = 64;
/// A column with a longer path is left out.
const PATH_BYTES_MAX: usize = 4096;
/// A cell stays empty if its path visits more values.
const VISITS_MAX: usize = 10_000;

/// A column after the first, which is the object's name.
#[derive(Debug, Clone)]
pub struct Column {
    pub name: Box<str>,
    /// `string`, `integer`, `number`, `boolean` or `date`.
    pub value_type: Box<str>,
    pub format: Box<str>,
    pub description: Box<str>,
    /// 0: always shown; others: only with `-o wide`.
    pub priority: i32,
    path: Template,
}

/// The columns of a version, as its definition lists them. Without any, there is the age.
pub fn columns(version: &Value) -> Vec<Column> {
    let listed = version["additionalPrinterColumns"].as_array();
    // Upstream leaves out everything behind a column that it cannot read.
    match listed.map_or(&[][..], Vec::as_slice) {
        [] => {
            let age = json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp", "description": AGE});
            Column::new(&age).into_iter().collect()
        }
        listed => {
            let is_short = |column: &&Value| text(column, "/jsonPath").len() <= PATH_BYTES_MAX;
            listed
                .iter()
                .filter(is_short)
                .take(COLUMNS_MAX)
                .map_while(Column::new)
                .collect()
        }
    }
}

const AGE: &str = "CreationTimestamp is a timestamp representing the server time when this object was created. It is not guaranteed to be set in happens-before order across separate operations. Clients may not set this value. It is represented in RFC3339 form and is in UTC.\n\nPopulated by the system. Read-only. Null for lists. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata";

impl Column {
    fn new(column: &Value) -> Option<Column> {
        let text = |name: &str| column[name].as_str().unwrap_or_default();
        let path = text("jsonPath");
        let description = match text("description") {
            "" => format!("Custom resource definition column (in JSONPath format): {path}").into(),
            description => description.into(),
        };
        Some(Column {
            name: text("name").into(),
            value_type: text("type").into(),
            format: text("format").into(),
            description,
            priority: column["priority"].as_i64().unwrap_or_default() as i32,
            path: Template::parse(&format!("{{{path}}}")).ok()?,
        })
    }

    /// The cell for an object; `now` in Unix seconds.
    pub fn cell(&self, object: &Value, now: i64) -> Value {
        let Ok(Some(value)) = self.path.first(object, VISITS_MAX) else {
            return Value::Null;
        };
        match (&*self.value_type, value) {
            ("string", Value::String(_))
            | ("number", Value::Number(_))
            | ("boolean", Value::Bool(_)) => value.clone(),
            ("string", Value::Null) => "<no value>".into(),
            ("string", Value::Number(number)) => go_format::number(number).into(),
            // Lists and objects are shown as JSON.
            ("string", _) => value.to_string().into(),
            ("integer", Value::Number(number)) => match number.as_i64() {
                Some(integer) => integer.into(),
                None => (number.as_f64().unwrap_or_default() as i64).into(),
            },
            ("date", Value::String(text)) if text.is_empty() => "<unknown>".into(),
            ("date", Value::String(text)) => match time::unix_seconds(text) {
                Some(_) => time::age(text, now).into(),
                None => "<invalid>".into(),
            },
            _ => Value::Null,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_have_the_type_of_their_column() {
        let version = json!({"additionalPrinterColumns": [
            {"name": "Text", "type": "string", "jsonPath": ".a"},
            {"name": "Integer", "type": "integer", "jsonPath": ".a", "description": "d", "priority": 1},
            {"name": "Number", "type": "number", "jsonPath": ".a"},
            {"name": "Boolean", "type": "boolean", "jsonPath": ".a"},
            {"name": "Date", "type": "date", "jsonPath": ".a"},
            {"name": "Broken", "type": "date", "jsonPath": ".a["},
            {"name": "Lost", "type": "date", "jsonPath": ".a"},
        ]});
        let columns = columns(&version);
        assert_eq!(columns.len(), 5);
        assert_eq!(
            &*columns[0].description,
            "Custom resource definition column (in JSONPath format): .a"
        );
        let null = Value::Null;
        for (value, want) in [
            (json!("x"), json!(["x", null, null, null, "<invalid>"])),
            (json!(2.5), json!(["2.5", 2, 2.5, null, null])),
            (json!(true), json!(["true", null, null, true, null])),
            (
                json!(["x", 1]),
                json!(["[\"x\",1]", null, null, null, null]),
            ),
            (
                json!("1970-01-01T00:00:00Z"),
                json!(["1970-01-01T00:00:00Z", null, null, null, "60s"]),
            ),
            (
                json!("2999-01-01T00:00:00Z"),
                json!(["2999-01-01T00:00:00Z", null, null, null, "<invalid>"]),
            ),
        ] {
            let object = json!({"a": value});
            let cells = columns.iter().map(|column| column.cell(&object, 60));
            assert_eq!(cells.collect::<Value>(), want);
        }
        assert_eq!(columns[0].cell(&json!({}), 0), null);
        assert_eq!(super::columns(&json!({})).len(), 1);
    }

    #[test]
    fn paths_select_the_first_value() {
        let object = json!({"a.b.c": 1, "parts": [{"name": "p", "n": 2}, {"name": "q", "n": 3}]});
        let nested = format!(".a{}{}", "[?(@.a".repeat(20_000), ")]".repeat(20_000));
        for (path, want) in [
            (r".a\.b\.c", json!(["1", "p"])),
            (".parts[*].name", json!(["p", "p"])),
            (".parts[-1].name", json!(["q", "p"])),
            (r#".parts[?(@.name == "q")].n"#, json!(["3", "p"])),
            (".parts[7].name", json!([null, "p"])),
            (
                &format!(".parts{}", "..[0,0,0,0]".repeat(100)),
                json!([null, "p"]),
            ),
            (r".metadata.labels.app\", json!([])),
            (&nested, json!(["p"])),
        ] {
            let listed = [path, "..name"].map(|path| json!({"type": "string", "jsonPath": path}));
            let columns = columns(&json!({"additionalPrinterColumns": listed}));
            let cells: Value = columns
                .iter()
                .map(|column| column.cell(&object, 0))
                .collect();
            assert_eq!(cells, want, "{path:.60}");
        }
    }
}
