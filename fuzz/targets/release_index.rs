//! A release channel's index, which a site parses before it has verified it, and the placeholders in objects.

use coracle_channel::index::{Seen, verify};
use coracle_channel::values::{Replacement, substitute};
use serde_json::json;

pub fn run(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let envelope = json!({"channel": text, "signature": ""}).to_string();
    for index in [input, envelope.as_bytes()] {
        assert!(verify(index, &[], &Seen::default()).is_err());
    }

    let secret = json!({"apiVersion": "v1", "kind": "Secret", "stringData": {"a": text}});
    let original = [secret, json!(text)];
    let mut objects = original.clone();
    let values = [("A".to_owned(), Replacement::Text(String::new()))].into();
    assert!(substitute(&mut objects, &values).is_ok());
    assert_eq!(objects != original, text.contains("${A}"));
}
