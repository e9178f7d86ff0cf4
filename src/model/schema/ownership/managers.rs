//! The owners of an object's fields: `metadata.managedFields`.

use super::field_set::FieldSet;
use jiff::Timestamp;
use serde_json::{Map, Value, json};
use std::fmt;

/// Entries that a client may set. Joining the oldest ones takes quadratic time, and real objects have about ten.
const GIVEN_ENTRIES_MAX: usize = 256;

/// How a manager wrote its fields. Sorted as upstream sorts entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Apply,
    Update,
}

/// An entry of `managedFields`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manager {
    pub name: String,
    pub operation: Operation,
    /// The API version in which `fields` are named.
    pub api_version: String,
    /// Empty for the object itself.
    pub subresource: String,
    /// When the manager last changed something, in seconds since 1970.
    pub seconds: Option<i64>,
    pub fields: FieldSet,
}

impl Manager {
    /// Whether both entries belong to the same manager. An applier has one entry for all API versions.
    pub fn is_same(&self, other: &Manager) -> bool {
        self.name == other.name
            && self.operation == other.operation
            && self.subresource == other.subresource
            && (self.operation == Operation::Apply || self.api_version == other.api_version)
    }

    fn from_json(entry: &Value) -> Option<Manager> {
        let text = |field: &str| entry[field].as_str().unwrap_or_default().to_owned();
        let operation = match entry["operation"].as_str()? {
            "Apply" => Operation::Apply,
            "Update" => Operation::Update,
            _ => return None,
        };
        if text("apiVersion").is_empty() || text("fieldsType") != "FieldsV1" {
            return None;
        }
        let time = entry["time"]
            .as_str()
            .and_then(|time| time.parse::<Timestamp>().ok());
        Some(Manager {
            name: text("manager"),
            operation,
            api_version: text("apiVersion"),
            subresource: text("subresource"),
            seconds: time.map(Timestamp::as_second),
            fields: match &entry["fieldsV1"] {
                Value::Null => FieldSet::default(),
                fields => FieldSet::from_json(fields)?,
            },
        })
    }

    fn to_json(&self) -> Value {
        let operation = match self.operation {
            Operation::Apply => "Apply",
            Operation::Update => "Update",
        };
        let mut entry = Map::new();
        entry.insert("manager".into(), self.name.as_str().into());
        entry.insert("operation".into(), operation.into());
        entry.insert("apiVersion".into(), self.api_version.as_str().into());
        if let Some(time) = self
            .seconds
            .and_then(|time| Timestamp::from_second(time).ok())
        {
            entry.insert("time".into(), time.to_string().into());
        }
        entry.insert("fieldsType".into(), "FieldsV1".into());
        entry.insert("fieldsV1".into(), self.fields.to_json());
        if !self.subresource.is_empty() {
            entry.insert("subresource".into(), self.subresource.as_str().into());
        }
        Value::Object(entry)
    }
}

/// As in upstream's messages about conflicts.
impl fmt::Display for Manager {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?}", self.name)?;
        if !self.subresource.is_empty() {
            write!(out, " with subresource {:?}", self.subresource)?;
        }
        if self.operation == Operation::Update {
            write!(out, " using {}", self.api_version)?;
        }
        Ok(())
    }
}

/// All entries of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Managers(pub Vec<Manager>);

impl Managers {
    /// Reads `managedFields`. `None`: an entry is invalid, or there are too many.
    pub fn from_json(entries: &Value) -> Option<Managers> {
        let entries = entries.as_array().map_or(&[][..], Vec::as_slice);
        if entries.len() > GIVEN_ENTRIES_MAX {
            return None;
        }
        let entries: Option<Vec<Manager>> = entries.iter().map(Manager::from_json).collect();
        entries.map(Managers)
    }

    /// `managedFields` in upstream's order; `None` if nobody owns anything.
    pub fn to_json(&self) -> Option<Value> {
        let entries = self.0.iter().map(Manager::to_json);
        (!self.0.is_empty()).then(|| entries.collect())
    }

    /// Whether a client asks by this value of `managedFields` that nobody own anything any more: an empty list, or one
    /// with an empty entry.
    pub fn is_reset(entries: &Value) -> bool {
        match entries.as_array().map(Vec::as_slice) {
            Some([]) => true,
            Some([only]) => *only == json!({}),
            _ => false,
        }
    }

    pub fn position(&self, of: &Manager) -> Option<usize> {
        self.0.iter().position(|manager| manager.is_same(of))
    }

    /// Removes managers without fields, and sorts the others.
    pub fn tidy(&mut self) {
        self.0.retain(|manager| !manager.fields.is_empty());
        self.0.sort_by(|one, two| {
            let key = |manager: &Manager| (manager.operation, manager.seconds.unwrap_or(0));
            let name = |manager: &'_ Manager| {
                (
                    manager.name.clone(),
                    manager.api_version.clone(),
                    manager.subresource.clone(),
                )
            };
            key(one)
                .cmp(&key(two))
                .then_with(|| name(one).cmp(&name(two)))
        });
    }
}
