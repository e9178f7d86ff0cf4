//! Finds the field at which decoding of a JSON text failed. This runs only after an error: a decoder that tracks the
//! path itself would be compiled for every kind, and add megabytes to the binary.

use std::fmt::Write;

/// An object or list that is open at the position.
enum OpenContainer {
    Object(String),
    List(usize),
}

/// The path of the field just before `end`: `items[3].spec.nodeName`. It contains no values, which may be secret.
pub fn field_path(json: &[u8], end: usize) -> String {
    let json = json.get(..end).unwrap_or(json);
    let mut open: Vec<OpenContainer> = Vec::new();
    let mut text = String::new();
    let mut at = 0;
    while let Some(byte) = json.get(at) {
        match byte {
            b'"' => {
                let begin = at + 1;
                at = begin;
                while let Some(byte) = json.get(at).filter(|byte| **byte != b'"') {
                    at += if *byte == b'\\' { 2 } else { 1 };
                }
                // A string that is cut off names no field.
                text =
                    String::from_utf8_lossy(json.get(begin..at).unwrap_or_default()).into_owned();
            }
            b':' => {
                if let Some(OpenContainer::Object(key)) = open.last_mut() {
                    *key = std::mem::take(&mut text);
                }
            }
            b',' => {
                if let Some(OpenContainer::List(index)) = open.last_mut() {
                    *index += 1;
                }
            }
            b'{' => open.push(OpenContainer::Object(String::new())),
            b'[' => open.push(OpenContainer::List(0)),
            b'}' | b']' => {
                open.pop();
            }
            _ => {}
        }
        at += 1;
    }
    let mut path = String::new();
    for part in open {
        // Writing to a String cannot fail.
        let _ = match part {
            OpenContainer::Object(key) if path.is_empty() => write!(path, "{key}"),
            OpenContainer::Object(key) => write!(path, ".{key}"),
            OpenContainer::List(index) => write!(path, "[{index}]"),
        };
    }
    path
}

/// Converts a decoder's line and column (both start at 1) to a byte offset.
pub fn byte_offset(json: &[u8], line: usize, column: usize) -> usize {
    let lines = json.split_inclusive(|byte| *byte == b'\n');
    let before: usize = lines.take(line.saturating_sub(1)).map(<[u8]>::len).sum();
    before.saturating_add(column)
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::List;
    use k8s_openapi::api::core::v1::Pod;
    use proptest::prelude::*;

    #[test]
    fn invalid_field_is_named() {
        for (json, expected) in [
            (
                r#"{"items": [{}, {"spec": {"nodeName": 3}}]}"#,
                "items[1].spec.nodeName",
            ),
            (
                "{\n \"items\": [\n  {\"metadata\": {\"labels\": {\"a\\\"}\": \"x\", \"b\": []}}}]}",
                "items[0].metadata.labels.b",
            ),
            (r#"{"items": 1}"#, "items"),
        ] {
            let error = serde_json::from_str::<List<Pod>>(json).unwrap_err();
            let end = byte_offset(json.as_bytes(), error.line(), error.column());
            assert_eq!(field_path(json.as_bytes(), end), expected, "{error}");
        }
    }

    proptest! {
        #[test]
        fn any_bytes_have_a_way(json in proptest::collection::vec(any::<u8>(), 0..64), end in 0_usize..80) {
            field_path(&json, end);
            byte_offset(&json, end, end);
        }
    }
}
