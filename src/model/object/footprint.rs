//! Estimates the memory of a decoded JSON value, also from its text. Small lists and maps take over a hundred times the
//! size of their text, so a limit on the text does not limit memory.

use super::json_text::until_quote;
use serde_json::Value;

/// The largest [`Footprint::structure`] of an object, whatever memory the servers have. The largest definitions in use
/// have about half of it.
pub const STRUCTURE_BYTES_MAX: u64 = 32 << 20;

/// The largest structure of JSON that is carried in a string, such as an annotation.
const EMBEDDED_BYTES_MAX: u64 = 4 << 20;

/// A [`Meter`] asks again after this many bytes.
const STEP_BYTES: u64 = 64 << 10;

/// The bytes of one decoded copy of a value, on a 64-bit machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Names and strings.
    pub text: u64,
    /// Lists, maps and the slots in them.
    pub structure: u64,
}

impl Footprint {
    /// A `Value` of 72 bytes, and the smallest allocation for its string.
    pub const ITEM: u64 = 100;
    /// A field's memory beyond that of an item: name, hash and index.
    pub const NAME: u64 = 80;
    /// The first allocations of a map and a list, which have room for several entries.
    pub const MAP: u64 = 340;
    pub const LIST: u64 = 320;

    /// Allocates nothing. For invalid JSON it covers what a decoder builds before it fails.
    pub fn of_json(json: &[u8]) -> Footprint {
        let (mut rest, mut structure) = (json, 0);
        while let Some((byte, after)) = rest.split_first() {
            rest = after;
            match byte {
                b'"' => rest = until_quote(rest).map_or(&[], |(_, after)| after),
                b',' => structure += Footprint::ITEM,
                b':' => structure += Footprint::NAME,
                b'{' => structure += Footprint::MAP,
                b'[' => structure += Footprint::LIST,
                _ => {}
            }
        }
        let text = json.len() as u64;
        Footprint { text, structure }
    }

    pub fn of_value(value: &Value) -> Footprint {
        let mut footprint = Footprint::default();
        footprint.add_value(value);
        footprint
    }

    /// The decoders limit the depth of values, and so this recursion.
    fn add_value(&mut self, value: &Value) {
        let commas = |count: usize| count.saturating_sub(1) as u64 * Footprint::ITEM;
        match value {
            Value::String(text) => self.text += text.len() as u64,
            Value::Array(items) => {
                self.structure += Footprint::LIST + commas(items.len());
                for item in items {
                    self.add_value(item);
                }
            }
            Value::Object(fields) => {
                self.structure += Footprint::MAP + commas(fields.len());
                for (name, value) in fields {
                    self.text += name.len() as u64;
                    self.structure += Footprint::NAME;
                    self.add_value(value);
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    pub fn total(self) -> u64 {
        self.text + self.structure
    }
}

/// Decodes JSON that is carried in a string, which the footprint of its object does not cover. `None`: it is invalid or
/// too large.
pub fn decode_embedded(json: &str) -> Option<Value> {
    let fits = Footprint::of_json(json.as_bytes()).structure <= EMBEDDED_BYTES_MAX;
    fits.then(|| serde_json::from_str(json).ok())?
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the document has too many values")]
pub struct TooLarge;

/// Whether a value may grow to this footprint.
pub type Allow = fn(Footprint) -> bool;

/// Counts the footprint of a value while it is decoded, for formats whose text does not tell it.
#[derive(Debug)]
pub struct Meter {
    used: Footprint,
    next_question: u64,
    allow: Allow,
}

impl Meter {
    pub fn new(allow: Allow) -> Meter {
        Meter {
            used: Footprint::default(),
            next_question: STEP_BYTES,
            allow,
        }
    }

    pub fn used(&self) -> Footprint {
        self.used
    }

    /// Call it before the allocation.
    pub fn add(&mut self, text: usize, structure: u64) -> Result<(), TooLarge> {
        self.used.text += text as u64;
        self.used.structure += structure;
        if self.used.total() >= self.next_question {
            if !(self.allow)(self.used) {
                return Err(TooLarge);
            }
            self.next_question = self.used.total() + STEP_BYTES;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn values() -> impl Strategy<Value = Value> {
        let text = || r#"(\PC|[\[{,:"\\]){0,6}"#;
        let leaf = prop_oneof![Just(json!(1)), text().prop_map(Value::from)];
        leaf.prop_recursive(4, 32, 4, move |inner| {
            let fields = prop::collection::vec((text(), inner.clone()), 0..4);
            prop_oneof![
                prop::collection::vec(inner, 0..4).prop_map(Value::from),
                fields.prop_map(|fields| fields.into_iter().collect()),
            ]
        })
    }

    proptest! {
        #[test]
        fn the_text_tells_the_footprint_of_the_value(value in values()) {
            let by_text = Footprint::of_json(value.to_string().as_bytes());
            let by_value = Footprint::of_value(&value);
            prop_assert_eq!(by_text.structure, by_value.structure);
            prop_assert!(by_text.text >= by_value.text);
        }
    }

    #[test]
    fn embedded_json_is_limited() {
        assert_eq!(decode_embedded("[1]"), Some(json!([1])));
        let lists = format!("[{}0]", "[[0]],".repeat(10_000));
        assert_eq!(decode_embedded(&lists), None);
    }
}
