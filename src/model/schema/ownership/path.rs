//! A step from a value to a part of it, as `managedFields` writes it: `f:spec`, `k:{"name":"web"}`, `v:"a"`, `i:0`.

use coracle_object::footprint::Footprint;
use serde_json::{Map, Value};
use std::cmp::Ordering;
use std::fmt;

/// Largest structure of the JSON in a notation: about twenty keys. The budget of a request sees it as a mere string.
const STRUCTURE_BYTES_MAX: u64 = 4096;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathElement {
    /// A field of an object.
    Field(String),
    /// An item of a list, by the values of its key fields.
    Key(Vec<(String, Leaf)>),
    /// An item of a set.
    Value(Leaf),
    /// An item by its position. Only other servers write this.
    Index(u64),
}

/// A plain value with upstream's order: numbers, strings, booleans, null.
#[derive(Debug, Clone)]
pub struct Leaf(pub Value);

impl Leaf {
    fn rank(&self) -> u8 {
        match self.0 {
            Value::Number(_) => 0,
            Value::String(_) => 1,
            Value::Bool(_) => 2,
            Value::Array(_) => 3,
            Value::Object(_) => 4,
            Value::Null => 5,
        }
    }
}

impl Ord for Leaf {
    fn cmp(&self, other: &Leaf) -> Ordering {
        match (&self.0, &other.0) {
            (Value::Number(one), Value::Number(two)) => {
                let float = |number: &serde_json::Number| number.as_f64().unwrap_or_default();
                match (one.as_i64(), two.as_i64()) {
                    (Some(one), Some(two)) => one.cmp(&two),
                    _ => float(one).total_cmp(&float(two)),
                }
            }
            (Value::String(one), Value::String(two)) => one.cmp(two),
            (Value::Bool(one), Value::Bool(two)) => one.cmp(two),
            (one, two) if self.rank() == other.rank() => one.to_string().cmp(&two.to_string()),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for Leaf {
    fn partial_cmp(&self, other: &Leaf) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Leaf {
    fn eq(&self, other: &Leaf) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Leaf {}

impl PathElement {
    pub fn field(name: &str) -> PathElement {
        PathElement::Field(name.to_owned())
    }

    /// Reads the notation of `managedFields`. `None`: it is unknown, and to be ignored.
    pub fn parse(text: &str) -> Option<PathElement> {
        let (kind, rest) = text.split_once(':')?;
        Some(match kind {
            "f" => PathElement::field(rest),
            _ if Footprint::of_json(rest.as_bytes()).structure > STRUCTURE_BYTES_MAX => {
                return None;
            }
            "v" => PathElement::Value(Leaf(serde_json::from_str(rest).ok()?)),
            "i" => PathElement::Index(rest.parse().ok()?),
            "k" => {
                let keys: Map<String, Value> = serde_json::from_str(rest).ok()?;
                let mut keys: Vec<_> = keys
                    .into_iter()
                    .map(|(key, value)| (key, Leaf(value)))
                    .collect();
                keys.sort();
                PathElement::Key(keys)
            }
            _ => return None,
        })
    }

    /// The notation of `managedFields`.
    pub fn notation(&self) -> String {
        match self {
            PathElement::Field(name) => format!("f:{name}"),
            PathElement::Key(keys) => {
                let keys = keys
                    .iter()
                    .map(|(key, value)| (key.clone(), value.0.clone()));
                format!("k:{}", Value::Object(keys.collect()))
            }
            PathElement::Value(value) => format!("v:{}", value.0),
            PathElement::Index(index) => format!("i:{index}"),
        }
    }
}

/// As in upstream's messages: `.spec.ports[port=80,protocol="TCP"]`.
impl fmt::Display for PathElement {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PathElement::Field(name) => write!(out, ".{name}"),
            PathElement::Key(keys) => {
                out.write_str("[")?;
                for (number, (key, value)) in keys.iter().enumerate() {
                    let comma = if number > 0 { "," } else { "" };
                    write!(out, "{comma}{key}={}", value.0)?;
                }
                out.write_str("]")
            }
            PathElement::Value(value) => write!(out, "[={}]", value.0),
            PathElement::Index(index) => write!(out, "[{index}]"),
        }
    }
}
