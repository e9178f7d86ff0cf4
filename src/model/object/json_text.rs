//! Finds values in the text of a JSON document without decoding it, for selectors over many stored objects.
//!
//! The text is expected to be valid. Other text gives an arbitrary result, but never a panic.

use std::borrow::Cow;

/// The text of the value at `pointer`, which names fields of objects only.
pub fn at<'j>(json: &'j [u8], pointer: &str) -> Option<&'j [u8]> {
    let mut rest = json;
    for name in pointer.split('/').skip(1) {
        rest = from_field(rest, &super::json_fields::unescape(name))?;
    }
    value(rest)
}

/// The string at `pointer`, or the empty string.
pub fn text<'j>(json: &'j [u8], pointer: &str) -> Cow<'j, str> {
    at(json, pointer).and_then(string).unwrap_or_default()
}

/// The text of an object's field.
pub fn field<'j>(object: &'j [u8], name: &str) -> Option<&'j [u8]> {
    value(from_field(object, name)?)
}

/// The texts of several fields of an object, found in one pass.
pub fn fields<'j, const N: usize>(object: &'j [u8], names: [&str; N]) -> [Option<&'j [u8]>; N] {
    let mut found = [None; N];
    let mut rest = after(object, b'{');
    while found.contains(&None)
        && let Some((key, from_value)) = rest.and_then(split_key)
        && let Some(value) = value(from_value)
    {
        let key = string(key);
        for (name, slot) in names.iter().zip(&mut found) {
            if key.as_deref() == Some(name) {
                slot.get_or_insert(value);
            }
        }
        rest = after_token(from_value, value, b',');
    }
    found
}

/// The content of a value that is a string.
pub fn string(value: &[u8]) -> Option<Cow<'_, str>> {
    let content = value.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
    if content.contains(&b'\\') {
        serde_json::from_slice::<String>(value).ok().map(Cow::Owned)
    } else {
        std::str::from_utf8(content).ok().map(Cow::Borrowed)
    }
}

/// Splits text that begins inside a string at the string's end, and drops the quote.
pub fn until_quote(json: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut at = 0;
    loop {
        at += memchr::memchr2(b'"', b'\\', json.get(at..)?)?;
        if let (content, [b'"', rest @ ..]) = json.split_at_checked(at)? {
            return Some((content, rest));
        }
        at += 2;
    }
}

/// Whether any value may be `text`. Ten times as fast as finding a value, and `false` is certain.
pub fn may_have_value(json: &[u8], text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let has = |part: &[u8]| memchr::memmem::find(json, part).is_some();
    !text.bytes().all(is_plain) || has(text.as_bytes()) || has(b"\\u")
}

/// All text from the value of a field on.
fn from_field<'j>(object: &'j [u8], name: &str) -> Option<&'j [u8]> {
    let mut rest = after(object, b'{')?;
    loop {
        let key;
        (key, rest) = split_key(rest)?;
        let is_escaped = || key.contains(&b'\\');
        let content = key.get(1..key.len() - 1)?;
        // An escaped key is longer than what it stands for.
        let is_it = match content.len().cmp(&name.len()) {
            std::cmp::Ordering::Less => false,
            std::cmp::Ordering::Equal => content == name.as_bytes() && !is_escaped(),
            std::cmp::Ordering::Greater => is_escaped() && string(key)? == name,
        };
        if is_it {
            return Some(rest);
        }
        rest = after_token(rest, value(rest)?, b',')?;
    }
}

/// The key with which the text begins, and all text from its value on.
fn split_key(json: &[u8]) -> Option<(&[u8], &[u8])> {
    let key = value(json)?;
    Some((key, after_token(json, key, b':')?))
}

/// All text after the `token` with which it begins, and after the separator.
fn after_token<'j>(json: &'j [u8], token: &[u8], separator: u8) -> Option<&'j [u8]> {
    after(json.trim_ascii_start().get(token.len()..)?, separator)
}

fn after(json: &[u8], expected: u8) -> Option<&[u8]> {
    json.trim_ascii_start().strip_prefix(&[expected])
}

/// The first value of the text; never empty.
fn value(json: &[u8]) -> Option<&[u8]> {
    let json = json.trim_ascii_start();
    let end = match json.first()? {
        b'"' => string_end(json, 0)?,
        b'{' | b'[' => nested_end(json)?,
        b'}' | b']' | b',' => return None,
        _ => {
            let is_end = |byte: &u8| b",}]".contains(byte) || byte.is_ascii_whitespace();
            json.iter().position(is_end).unwrap_or(json.len())
        }
    };
    json.get(..end)
}

/// The position after the string that begins at `start`.
fn string_end(json: &[u8], start: usize) -> Option<usize> {
    Some(start + 2 + until_quote(json.get(start + 1..)?)?.0.len())
}

/// The position after the object or list with which the text begins.
fn nested_end(json: &[u8]) -> Option<usize> {
    let (mut at, mut depth) = (1, 1_usize);
    while depth > 0 {
        match *json.get(at)? {
            b'"' => at = string_end(json, at)? - 1,
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    Some(at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::Value;

    const TEXT: &str = "[ab\"\\\\{}\\]/~,:ä\n]{0,2}";

    fn document() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i32>().prop_map(Value::from),
            TEXT.prop_map(Value::from),
        ];
        leaf.prop_recursive(3, 24, 4, |inner| {
            let fields = prop::collection::vec((TEXT, inner.clone()), 0..4);
            prop_oneof![
                1 => prop::collection::vec(inner, 0..3).prop_map(Value::from),
                3 => fields.prop_map(|fields| Value::Object(fields.into_iter().collect())),
            ]
        })
    }

    /// The pointers of all fields, and of one that is missing in each value.
    fn pointers(value: &Value, own: &str, all: &mut Vec<String>) {
        all.extend([own.to_owned(), format!("{own}/missing")]);
        for (name, inner) in value.as_object().into_iter().flatten() {
            let name = name.replace('~', "~0").replace('/', "~1");
            pointers(inner, &format!("{own}/{name}"), all);
        }
    }

    #[test]
    fn rules_out_only_values_that_are_absent() {
        assert!(!may_have_value(br#"{"nodeName":"pi-1"}"#, "pi-2"));
        assert!(may_have_value(br#"{"nodeName":"pi-\u0032"}"#, "pi-2"));
        assert!(may_have_value(br#"{"path":"a\/b"}"#, "a/b"));
    }

    #[test]
    fn the_first_of_two_equal_keys_counts() {
        let found = fields(br#"{"a":1,"a":2,"b":3}"#, ["a", "b"]);
        assert_eq!(found, [Some(&b"1"[..]), Some(b"3")]);
    }

    proptest! {
        #[test]
        fn finds_what_a_decoder_finds(document in document()) {
            let mut all = Vec::new();
            pointers(&document, "", &mut all);
            for text in [format!("{document}"), format!("{document:#}")] {
                for pointer in &all {
                    let (found, expected) = (at(text.as_bytes(), pointer), document.pointer(pointer));
                    let decoded = found.map(|found| serde_json::from_slice::<Value>(found).unwrap());
                    prop_assert_eq!(decoded.as_ref(), expected, "{}", pointer);
                    let content = found.and_then(string);
                    prop_assert_eq!(content.as_deref(), expected.and_then(Value::as_str));
                    prop_assert!(content.is_none_or(|content| may_have_value(text.as_bytes(), &content)));
                    prop_assert_eq!(crate::json_fields::at(&document, pointer), expected);
                }
            }
        }

        #[test]
        fn finds_several_fields_as_it_finds_one(document in document(), other in TEXT) {
            let mut keys = document.as_object().into_iter().flat_map(|object| object.keys());
            let names = [keys.next_back(), Some(&other), keys.next()].map(|name| name.map_or("a", String::as_str));
            for text in [format!("{document}"), format!("{document:#}")] {
                let text = text.as_bytes();
                prop_assert_eq!(fields(text, names), names.map(|name| field(text, name)));
            }
        }

        #[test]
        fn other_text_does_not_panic(text in "[a\"\\\\{}\\[\\],: 1]{0,12}") {
            let _ = at(text.as_bytes(), "/a/a").and_then(string);
            let _ = fields(text.as_bytes(), ["a", "aa"]);
        }
    }
}
