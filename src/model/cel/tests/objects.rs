//! Rules on objects, which are read by the types of their schemas.

use crate::{OldSelf, Program, Type};
use serde_json::{Value, json};

fn run(schema: &Value, rule: &str, object: &Value, old: Option<&Value>) -> Result<bool, String> {
    let declared = Type::from_schema(schema, false).unwrap();
    let program = Program::rule(rule, &declared, OldSelf::Required)?;
    program
        .is_satisfied(object, old)
        .result
        .map_err(|fault| fault.to_string())
}

#[test]
fn fields_are_read_by_their_types() {
    let schema = json!({"type": "object", "properties": {
        "n": {"type": "number"},
        "port": {"x-kubernetes-int-or-string": true},
        "bytes": {"type": "string", "format": "byte"},
        "time": {"type": "string", "format": "date-time"},
        "local": {"type": "string", "format": "date-time"},
        "day": {"type": "string", "format": "date"},
        "span": {"type": "string", "format": "duration"},
        "words": {"type": "string", "format": "duration"},
        "nothing": {"type": "string", "nullable": true},
        "nulls": {"type": "array", "items": {"type": "string", "nullable": true}},
        "bad": {"type": "string", "format": "date"},
        "foo-bar": {"type": "integer"},
        "m": {"type": "object", "additionalProperties": {"type": "string"}},
    }});
    let object = json!({
        "n": 1, "port": "http", "bytes": "QUI=", "time": "2024-01-01T01:00:00+01:00", "local": "2024-01-01T00:00:00",
        "day": "2024-01-01", "span": "1h30m", "words": "1 hour 30 min", "nothing": null, "nulls": [null, "a"], "bad": "x",
        "foo-bar": 7, "m": {"foo-bar": "a", "x": "b"},
    });
    for rule in [
        "self.n == 1.0 && type(self.n) == double && self.port == 'http' && self.bytes == b'AB'",
        "self.time == self.day && self.local == self.day && self.span == self.words",
        "!has(self.nothing) && self.?nothing == optional.none()",
        "dyn(self.nulls[0]) == null && self.nulls[1] == 'a'",
        "self.foo__dash__bar == 7 && self.m['foo-bar'] == 'a' && self.m.`foo-bar` == 'a'",
        "self.m.map(k, k + self.m[k]) == ['foo-bara', 'xb']",
        "dyn(self).exists(k, k == 'foo__dash__bar')",
        "string(self.time) == '2024-01-01T01:00:00+01:00'",
    ] {
        assert_eq!(run(&schema, rule, &object, None), Ok(true), "{rule}");
    }
    for (rule, fault) in [
        ("self.nothing == 'a'", "no such key: nothing"),
        ("self.bad == self.day", "Invalid date formatted string x"),
        ("self.m.y == 'a'", "no such key: y"),
    ] {
        assert_eq!(
            run(&schema, rule, &object, None),
            Err(fault.into()),
            "{rule}"
        );
    }
}

#[test]
fn sets_have_no_order() {
    let set =
        json!({"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"});
    let schema = json!({"type": "object", "properties": {"a": set, "b": set, "c": set}});
    let object = json!({"a": ["x", "y"], "b": ["y", "x"], "c": ["y", "z"]});
    for (rule, expected) in [
        ("self.a == self.b", true),
        ("self.a == ['y', 'x']", true),
        ("['y', 'x'] == self.a", false),
        ("self.a == self.c", false),
        ("self.a == ['x', 'x']", false),
        ("(self.a + self.c).size() == 3", true),
        ("self.a + self.c == ['z', 'y', 'x']", true),
        ("(self.a + self.c)[2] == 'z'", true),
        ("self.a + self.c + ['x'] == self.c + self.a", true),
    ] {
        assert_eq!(run(&schema, rule, &object, None), Ok(expected), "{rule}");
    }
}

#[test]
fn lists_with_keys_merge() {
    let item = json!({"type": "object", "properties": {
        "k": {"type": "string"}, "n": {"type": "integer"}, "v": {"type": "string"},
    }});
    let list = json!({
        "type": "array", "items": item, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k", "n"],
    });
    let schema = json!({"type": "array", "items": list});
    let entry = |k: &str, n: i32, v: &str| json!({"k": k, "n": n, "v": v});
    let object = json!([
        [entry("a", 1, "x"), entry("b", 1, "y")],
        [entry("b", 1, "y"), entry("a", 1, "x")],
        [entry("b", 1, "z"), entry("b", 2, "w")],
    ]);
    for (rule, expected) in [
        ("self[0] == self[1]", true),
        ("self[0] == self[2]", false),
        ("(self[0] + self[2]).map(e, e.v) == ['x', 'z', 'w']", true),
        ("self[0] + self[1] == self[0]", true),
        ("self[0] == [self[0][1], self[0][0]]", true),
        ("self[0] + [self[2][1]] == self[0]", false),
    ] {
        assert_eq!(run(&schema, rule, &object, None), Ok(expected), "{rule}");
    }
}

/// Fields that no expression can see still make objects different.
#[test]
fn unknown_fields_are_compared() {
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {
        "a": {"type": "integer"}, "any": {"x-kubernetes-preserve-unknown-fields": true},
    }});
    let object = json!({"a": 1, "any": {"x": [1]}, "other": 2});
    for (old, expected) in [
        (object.clone(), true),
        (json!({"other": 2, "any": {"x": [1]}, "a": 1}), true),
        (json!({"a": 1, "any": {"x": [2]}, "other": 2}), false),
        (json!({"a": 1, "any": {"x": [1]}, "another": 2}), false),
        (json!({"a": 1, "any": {"x": [1]}}), false),
    ] {
        assert_eq!(
            run(&schema, "self == oldSelf", &object, Some(&old)),
            Ok(expected),
            "{old}"
        );
    }
}

#[test]
fn old_values() {
    let declared = Type::from_schema(&json!({"type": "integer"}), false).unwrap();
    let program = Program::rule("self >= oldSelf", &declared, OldSelf::Required).unwrap();
    assert!(program.uses_old_self());
    assert_eq!(
        program.is_satisfied(&json!(2), Some(&json!(1))).result,
        Ok(true)
    );
    assert_eq!(
        program.is_satisfied(&json!(1), Some(&json!(2))).result,
        Ok(false)
    );
    assert!(
        !Program::rule("self > 1", &declared, OldSelf::Required)
            .unwrap()
            .uses_old_self()
    );

    let program = Program::rule(
        "oldSelf.optMap(o, self >= o).orValue(true)",
        &declared,
        OldSelf::Optional,
    )
    .unwrap();
    assert_eq!(program.is_satisfied(&json!(1), None).result, Ok(true));
    assert_eq!(
        program.is_satisfied(&json!(1), Some(&json!(2))).result,
        Ok(false)
    );
}
