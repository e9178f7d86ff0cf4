//! Formats values as YAML, with keys in the order of Kubernetes' tools.

use serde_json::{Map, Value};

/// Ends with a newline. Strings that look like numbers or booleans are quoted.
pub fn write(value: &Value) -> Result<String, serde_saphyr::SerializeError> {
    let options = serde_saphyr::ser_options! {
        // Do not wrap long strings, as Kubernetes' tools.
        folded_wrap_chars: usize::MAX,
    };
    let mut text = serde_saphyr::to_string_with_options(&sorted(value), options)?;
    if !text.ends_with('\n') {
        text.push('\n');
    }
    Ok(text)
}

/// `value` with the keys of all maps sorted.
pub fn sorted(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let mut pairs: Vec<(&String, &Value)> = map.iter().collect();
            pairs.sort_by_key(|(key, _)| *key);
            let map: Map<String, Value> = pairs
                .into_iter()
                .map(|(key, value)| (key.clone(), sorted(value)))
                .collect();
            Value::Object(map)
        }
        Value::Array(items) => Value::Array(items.iter().map(sorted).collect()),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode;
    use serde_json::json;

    #[test]
    fn what_is_written_is_read_back() {
        let words = [
            "yes", "on", "n", "null", "~", "", "0755", "1_000", "1e3", "12:30", "- a", "a: b",
            "a\nb\n", " x ", "0x1F",
        ];
        let value = json!({"b": words, "a": {"yes": 1, "0755": 2.5, "x": [{}, [], null, true]}});
        let text = write(&value).unwrap();
        assert_eq!(decode::yaml(&text).unwrap().value, value, "{text}");
        assert!(text.starts_with("a:\n"), "{text}");
    }
}
