//! Values as Go prints them, because upstream's messages contain them.

use serde_json::{Map, Number, Value};
use std::fmt::Write;

/// Go's `%q`: in double quotes, with escapes for everything that cannot be printed.
pub fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        let escape = match c {
            '"' => "\\\"",
            '\\' => "\\\\",
            '\u{7}' => "\\a",
            '\u{8}' => "\\b",
            '\u{c}' => "\\f",
            '\n' => "\\n",
            '\r' => "\\r",
            '\t' => "\\t",
            '\u{b}' => "\\v",
            _ => "",
        };
        let code = u32::from(c);
        let _ = match c {
            _ if !escape.is_empty() => out.write_str(escape),
            _ if is_printable(c) => out.write_char(c),
            _ if code < 0x80 => write!(out, "\\x{code:02x}"),
            _ if code < 0x1_0000 => write!(out, "\\u{code:04x}"),
            _ => write!(out, "\\U{code:08x}"),
        };
    }
    out.push('"');
    out
}

/// Go's `unicode.IsPrint`.
pub fn is_printable(c: char) -> bool {
    if c.is_ascii() {
        return !c.is_ascii_control();
    }
    // Rust escapes a combining mark only at the beginning of a text.
    let debug = format!("{:?}", format!("a{c}"));
    !debug.contains('\\')
}

/// Go's `%v` of a `float64`.
pub fn float(number: f64) -> String {
    let scientific = format!("{number:e}");
    let Some((digits, exponent)) = scientific.split_once('e') else {
        return scientific;
    };
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if (-4..6).contains(&exponent) {
        return number.to_string();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{digits}e{sign}{:02}", exponent.abs())
}

/// Go's `%v` of a number that was decoded from JSON.
pub fn number(number: &Number) -> String {
    match number.as_i64() {
        Some(integer) => integer.to_string(),
        None => float(number.as_f64().unwrap_or_default()),
    }
}

/// Go's `%T` of a value that was decoded from JSON.
pub fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "<nil>",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_i64() => "int64",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}

/// How the message of a field error shows a value: strings in quotes, objects and lists in Go's syntax.
pub fn field_value(value: &Value) -> String {
    match value {
        Value::Null => quoted("null"),
        Value::Bool(bool) => bool.to_string(),
        Value::Number(inner) => number(inner),
        Value::String(text) => quoted(text),
        Value::Array(_) | Value::Object(_) => syntax(value),
    }
}

/// Go's `%#v` of a value that was decoded from JSON.
pub fn syntax(value: &Value) -> String {
    let mut out = String::new();
    write_syntax(value, &mut out);
    out
}

fn write_syntax(value: &Value, out: &mut String) {
    match value {
        Value::Null => out.push_str("interface {}(nil)"),
        Value::Array(items) => {
            out.push_str("[]interface {}{");
            for (index, item) in items.iter().enumerate() {
                out.push_str(if index > 0 { ", " } else { "" });
                write_syntax(item, out);
            }
            out.push('}');
        }
        Value::Object(fields) => write_map(fields, out),
        _ => out.push_str(&field_value(value)),
    }
}

fn write_map(fields: &Map<String, Value>, out: &mut String) {
    out.push_str("map[string]interface {}{");
    let mut sorted: Vec<_> = fields.iter().collect();
    sorted.sort_unstable_by_key(|(name, _)| *name);
    for (index, (name, value)) in sorted.into_iter().enumerate() {
        out.push_str(if index > 0 { ", " } else { "" });
        out.push_str(&quoted(name));
        out.push(':');
        write_syntax(value, out);
    }
    out.push('}');
}

/// Go's `%#v` of a list of strings.
pub fn strings(items: &[&str]) -> String {
    if items.is_empty() {
        return "[]string(nil)".into();
    }
    let items: Vec<String> = items.iter().map(|item| quoted(item)).collect();
    format!("[]string{{{}}}", items.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn values() {
        for (value, want) in [
            (json!(null), r#""null""#),
            (json!(6), "6"),
            (json!(1.5), "1.5"),
            (json!(1.0), "1"),
            (json!(100_000.5), "100000.5"),
            (json!(1_000_000.0), "1e+06"),
            (json!(123_456_789.5), "1.234567895e+08"),
            (json!(0.00001), "1e-05"),
            (json!("a\"\u{7}ä\u{a0}"), r#""a\"\aä\u00a0""#),
            (
                json!({"b": [1, null], "a": {"c": "x"}}),
                r#"map[string]interface {}{"a":map[string]interface {}{"c":"x"}, "b":[]interface {}{1, interface {}(nil)}}"#,
            ),
        ] {
            assert_eq!(field_value(&value), want);
        }
        assert_eq!(strings(&["a", "b"]), r#"[]string{"a", "b"}"#);
    }
}
