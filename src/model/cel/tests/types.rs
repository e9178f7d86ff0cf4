//! Rules that are refused before they run, with upstream's messages.

use crate::{OldSelf, Program, Type};
use serde_json::{Value, json};

fn schema() -> Value {
    json!({
        "type": "object",
        "properties": {
            "i": {"type": "integer"},
            "d": {"type": "number"},
            "s": {"type": "string"},
            "b": {"type": "boolean"},
            "bytes": {"type": "string", "format": "byte"},
            "time": {"type": "string", "format": "date-time"},
            "day": {"type": "string", "format": "date"},
            "span": {"type": "string", "format": "duration"},
            "port": {"x-kubernetes-int-or-string": true},
            "l": {"type": "array", "items": {"type": "string"}},
            "m": {"type": "object", "additionalProperties": {"type": "integer"}},
            "o": {"type": "object", "properties": {"x": {"type": "integer"}}},
            "p": {"type": "object", "properties": {"x": {"type": "integer"}}},
            "any": {"x-kubernetes-preserve-unknown-fields": true},
            "anys": {"type": "array", "items": {"x-kubernetes-preserve-unknown-fields": true}},
            "open": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
            "embedded": {"type": "object", "x-kubernetes-embedded-resource": true},
            "foo-bar.baz/x__y": {"type": "integer"},
            "namespace": {"type": "string"},
            "1st": {"type": "integer"},
        },
    })
}

fn compile(rule: &str, is_root: bool, old_self: OldSelf) -> Result<Program, String> {
    Program::rule(
        rule,
        &Type::from_schema(&schema(), is_root).unwrap(),
        old_self,
    )
}

#[test]
fn rules_that_compile() {
    for rule in [
        "self.i + 1 > 0 && self.d > 0.5 && self.d > 1 && self.s == 'a' && self.b",
        "self.bytes == b'a' && self.time > timestamp(0) && self.day == self.time && self.span < duration('1h')",
        "type(self.port) == int ? self.port < 5 : self.port == 'http'",
        "self.l.all(x, x.size() > 0) && self.m.all(k, self.m[k] > 0) && self.m.a > 0 && 'a' in self.l",
        "self.o == self.o && self.o.x == self.p.x && has(self.open)",
        "self.embedded.kind == 'Pod' && self.embedded.metadata.name != ''",
        "self.foo__dash__bar__dot__baz__slash__x__underscores__y == 1",
        "self.__namespace__ == 'a' && self.namespace == 'a'",
        "self.l + ['a'] == self.l && [self.i, 1] == [1, 2] && {'a': self.i}.a == 1",
        "self.?s.orValue('') == '' && self.m[?'a'].hasValue() && self.?o.?x.optMap(x, x + 1).orValue(0) == 1",
        "[] == self.l && {} == self.m && [[]].size() == 1 && self.l.map(x, [x]) != []",
        "self == oldSelf && self.i >= oldSelf.i",
        "dyn(self.i) == 'a'",
    ] {
        assert_eq!(
            compile(rule, false, OldSelf::Required).err(),
            None,
            "{rule}"
        );
    }
}

#[test]
fn rules_that_are_refused() {
    for (rule, message) in [
        ("self.x > 1", "undefined field 'x'"),
        ("self.o.y > 1", "undefined field 'y'"),
        ("self.any == 1", "undefined field 'any'"),
        ("self.anys == []", "undefined field 'anys'"),
        ("self.open.a == 1", "undefined field 'a'"),
        ("self.kind == 'a'", "undefined field 'kind'"),
        (
            "self.embedded.metadata.labels == {}",
            "undefined field 'labels'",
        ),
        (
            "self.i > 'x'",
            "found no matching overload for '_>_' applied to '(int, string)'",
        ),
        (
            "self.i == self.d",
            "found no matching overload for '_==_' applied to '(int, double)'",
        ),
        (
            "self.i + 1.0 > 0.0",
            "found no matching overload for '_+_' applied to '(int, double)'",
        ),
        (
            "self.o == self.p",
            "found no matching overload for '_==_' applied to '(object, object)'",
        ),
        (
            "self.l == [1]",
            "found no matching overload for '_==_' applied to '(list(string), list(int))'",
        ),
        (
            "self.s.startsWith(1)",
            "found no matching overload for 'startsWith' applied to 'string.(int)'",
        ),
        (
            "1 in self.l",
            "found no matching overload for '@in' applied to '(int, list(string))'",
        ),
        (
            "self.b ? 1 : 'a'",
            "found no matching overload for '_?_:_' applied to '(bool, int, string)'",
        ),
        ("self.i && true", "expected type 'bool' but found 'int'"),
        (
            "self.l.all(x, x)",
            "expected type 'bool' but found 'string'",
        ),
        (
            "self.i.all(x, true)",
            "expression of type 'int' cannot be range of a comprehension",
        ),
        (
            "self.i.x == 1",
            "type 'int' does not support field selection",
        ),
        ("[1, 'a'] == []", "expected type 'int' but found 'string'"),
        (
            "{'a': 1, 'b': 'c'} == {}",
            "expected type 'int' but found 'string'",
        ),
        (
            "foo == 1",
            "undeclared reference to 'foo' (in container '')",
        ),
        ("foo(1)", "undeclared reference to 'foo' (in container '')"),
        (
            "self.s.foo()",
            "undeclared reference to 'foo' (in container '')",
        ),
        (
            "base64.encode(self.bytes) == ''",
            "undeclared reference to 'base64'",
        ),
        ("self.i + 1", "cel expression must evaluate to a bool"),
        ("self.port", "cel expression must evaluate to a bool"),
        (
            "self.i >",
            "Syntax error: mismatched input '<EOF>' expecting a value",
        ),
        (
            "(self.b",
            "Syntax error: mismatched input '<EOF>' expecting ')'",
        ),
        (
            "self.true == 1",
            "Syntax error: mismatched input 'true' expecting IDENTIFIER",
        ),
        ("package == 1", "reserved identifier: package"),
        (
            "Pod{name: 'a'} == self",
            "undeclared reference to 'Pod' (in container '')",
        ),
    ] {
        let refusal = compile(rule, false, OldSelf::Required)
            .err()
            .unwrap_or_default();
        assert!(refusal.contains(message), "{rule}: {refusal}");
    }
}

#[test]
fn errors_point_at_their_places() {
    let refusal = compile("self.x > 1 &&\n  'é' == a", false, OldSelf::Required).unwrap_err();
    let expected = "compilation failed: ERROR: <input>:1:5: undefined field 'x'\n | self.x > 1 &&\n | ....^\n\
        ERROR: <input>:2:10: undeclared reference to 'a' (in container '')\n |   'é' == a\n | ...．.....^";
    assert_eq!(refusal, expected);
}

#[test]
fn the_root_has_its_name() {
    for rule in [
        "self.kind == 'A' && self.apiVersion == 'v1'",
        "self.metadata.name.size() < 5 && self.metadata.generateName == ''",
    ] {
        assert_eq!(compile(rule, true, OldSelf::Required).err(), None, "{rule}");
    }
    assert!(compile("self.metadata.labels == {}", true, OldSelf::Required).is_err());
}

#[test]
fn optional_old_values_are_unwrapped() {
    assert!(
        compile(
            "oldSelf.hasValue() && self.i > oldSelf.value().i",
            false,
            OldSelf::Optional
        )
        .is_ok()
    );
    assert!(compile("self.i > oldSelf.i", false, OldSelf::Optional).is_err());
    assert!(compile("oldSelf.hasValue()", false, OldSelf::Required).is_err());
}

#[test]
fn messages_are_strings() {
    let declared = Type::from_schema(&schema(), false).unwrap();
    let message = |source| {
        Program::message(
            source,
            &declared,
            OldSelf::Required,
            &crate::CompileBudget::default(),
        )
    };
    let program = message("'i is ' + string(self.i)").unwrap();
    let text = program.text(&json!({"i": 3}), None).result;
    assert_eq!(text, Ok("i is 3".into()));
    assert_eq!(
        message("self.i").unwrap_err(),
        "messageExpression must evaluate to a string"
    );
    let refusal = message("self.x").unwrap_err();
    assert!(refusal.starts_with(
        "messageExpression compilation failed: ERROR: <input>:1:5: undefined field 'x'"
    ));
}

#[test]
fn schemas_without_a_type() {
    for schema in [
        json!({}),
        json!({"type": "array"}),
        json!({"x-kubernetes-preserve-unknown-fields": true}),
        json!({"type": "object", "additionalProperties": {}}),
        json!({"type": "array", "items": {"type": "array", "items": {}}}),
        json!(1),
    ] {
        assert!(Type::from_schema(&schema, false).is_none(), "{schema}");
    }
}
