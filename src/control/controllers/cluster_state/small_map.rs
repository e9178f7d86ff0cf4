//! A compact sorted map for a few entries. A `BTreeMap` allocates space for eleven, which would be wasted for every
//! pod.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;

/// Maps strings to strings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SmallMap(Box<[(Box<str>, Box<str>)]>);

impl SmallMap {
    pub fn get(&self, name: &str) -> Option<&str> {
        let mut all = self.0.iter();
        all.find(|(key, _)| **key == *name)
            .map(|(_, value)| value.as_ref())
    }
}

impl<'a> Deserialize<'a> for SmallMap {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<SmallMap, D::Error> {
        let map = BTreeMap::deserialize(deserializer)?;
        Ok(SmallMap(map.into_iter().collect()))
    }
}

impl Serialize for SmallMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn it_is_serialized_as_a_map() {
        let few: SmallMap = serde_json::from_value(json!({"b": "2", "a": "1"})).unwrap();
        assert_eq!(
            (few.get("a"), few.get("b"), few.get("c")),
            (Some("1"), Some("2"), None)
        );
        assert_eq!(json!(few), json!({"a": "1", "b": "2"}));
        assert_eq!(json!(SmallMap::default()), json!({}));
        assert!(serde_json::from_value::<SmallMap>(json!({"a": 1})).is_err());
    }
}
