//! Label and field selectors in URLs: a parsed selector, written as JSON and read again, stays the same, and
//! matches an object's text as it matches the decoded object.

use coracle_object::json_text;
use coracle_object::selector::{FieldSelector, LabelSelector};
use serde_json::json;

pub fn run(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let object = json!({"metadata": {"name": "web", "labels": {"app": "web", "tier": ""}}, "spec": {"nodeName": "a"}});
    let stored = object.to_string();
    if let Ok(selector) = LabelSelector::parse(text) {
        let matches = selector.matches_object(&object);
        assert_eq!(
            selector.matches_json(stored.as_bytes()),
            matches,
            "{text:?}"
        );
        if let Some(json) = selector.to_json() {
            let again = LabelSelector::from_json(&json).map(|again| again.matches_object(&object));
            assert_eq!(again, Ok(matches), "{text:?} is written as {json}");
        }
    }
    if let Ok(value) = serde_json::from_str(text) {
        let _ = LabelSelector::from_json(&value).map(|selector| selector.matches_object(&object));
    }
    if let Ok(selector) = FieldSelector::parse(text, &[("spec.nodeName", "/spec/nodeName", "")]) {
        let matches = selector.matches_json(stored.as_bytes());
        assert_eq!(matches, selector.matches_object(&object), "{text:?}");
    }
    let _ = json_text::at(text.as_bytes(), "/a/b").and_then(json_text::string);
    let _ = json_text::fields(text.as_bytes(), ["a", "b"]);
}
