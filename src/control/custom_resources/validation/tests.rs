use crate::testing::{cases, compiled, lines, widget};

/// Compares values for `spec` with its schema.
fn check(table: &str) {
    for (values, want) in cases(table) {
        let definition = compiled(&values[0]).unwrap();
        let object = widget(values[1].clone());
        let errors = definition.versions[0].validate(&object, None);
        assert_eq!(lines(&errors), want, "{} of {}", values[1], values[0]);
    }
}

#[test]
fn types() {
    check(
        r#"
{"type": "integer"} "big"
  spec: Invalid value: "string": spec in body must be of type integer: "string"
{"type": "integer"} 1.5
  spec: Invalid value: "number": spec in body must be of type integer: "number"
{"type": "integer"} 2.0
{"type": "number"} 2
{"type": "boolean"} "yes"
  spec: Invalid value: "string": spec in body must be of type boolean: "string"
{"type": "object"} ["x"]
  spec: Invalid value: "array": spec in body must be of type object: "array"
{"type": "array", "items": {"type": "string"}} ["a", null]
  spec[1]: Invalid value: "null": spec[1] in body must be of type string: "null"
{"type": "array", "items": {"type": "string", "nullable": true}} ["a", null]
{"x-kubernetes-int-or-string": true} 80
{"x-kubernetes-int-or-string": true} "http"
{"x-kubernetes-int-or-string": true} 1.5
  spec: Invalid value: "number": spec in body must be of type integer,string: "number"
{"x-kubernetes-preserve-unknown-fields": true} [{"a": 1.5}, null]
{"type": "object", "additionalProperties": {"type": "string"}} {"a": "b", "c": 1}
  spec.c: Invalid value: "integer": spec.c in body must be of type string: "integer"
"#,
    );
}

#[test]
fn keywords() {
    check(
        r#"
{"type": "string", "enum": ["red", "blue"]} "green"
  spec: Unsupported value: "green": supported values: "red", "blue"
{"type": "string", "pattern": "^[a-z]+$"} "A1"
  spec: Invalid value: "A1": spec in body should match '^[a-z]+$'
{"type": "string", "minLength": 3} "äö"
  spec: Invalid value: "äö": spec in body should be at least 3 chars long
{"type": "string", "maxLength": 3} "äöüß"
  spec: Too long: may not be longer than 3
{"type": "string", "maxLength": 4} "äöüß"
{"type": "string", "format": "date-time"} "yesterday"
  spec: Invalid value: "yesterday": spec in body must be of type date-time: "yesterday"
{"type": "string", "format": "colour"} "any"
{"type": "integer", "minimum": 1} 0
  spec: Invalid value: 0: spec in body should be greater than or equal to 1
{"type": "integer", "minimum": 1, "exclusiveMinimum": true} 1
  spec: Invalid value: 1: spec in body should be greater than 1
{"type": "number", "maximum": 2.5} 3
  spec: Invalid value: 3: spec in body should be less than or equal to 2
{"type": "number", "multipleOf": 0.5} 1.5
{"type": "number", "multipleOf": 0.5} 1
  spec: Invalid value: 0: factor MultipleOf declared for spec must be positive: 0
{"type": "number", "enum": [2.0, 1.5]} 3
  spec: Unsupported value: 3: supported values: "2", "1.5"
{"type": "integer", "multipleOf": 3} 4
  spec: Invalid value: 4: spec in body should be a multiple of 3
{"type": "array", "items": {"type": "integer"}, "minItems": 2} [1]
  spec: Invalid value: 1: spec in body should have at least 2 items
{"type": "array", "items": {"type": "integer"}, "maxItems": 2} [1, 2, 3]
  spec: Too many: 3: must have at most 2 items
{"type": "object", "additionalProperties": {"type": "integer"}, "minProperties": 1} {}
  spec: Invalid value: 0: spec in body should have at least 1 properties
{"type": "object", "additionalProperties": {"type": "integer"}, "maxProperties": 1} {"a": 1, "b": 2}
  spec: Too many: 2: must have at most 1 items
{"type": "object", "required": ["b", "a"], "properties": {"a": {"type": "string"}, "b": {"type": "string"}}} {}
  spec.b: Required value
  spec.a: Required value
"#,
    );
}

#[test]
fn alternatives() {
    check(
        r#"
{"type": "object", "additionalProperties": {"type": "integer"}, "oneOf": [{"required": ["a"]}, {"required": ["b"]}]} {"b": 1}
{"type": "object", "additionalProperties": {"type": "integer"}, "oneOf": [{"required": ["a"]}, {"required": ["b"]}]} {"a": 1, "b": 2}
  <nil>: Invalid value: "": "spec" must validate one and only one schema (oneOf). Found 2 valid alternatives
{"type": "object", "additionalProperties": {"type": "integer"}, "oneOf": [{"required": ["a"]}, {"required": ["b"]}]} {}
  <nil>: Invalid value: "": "spec" must validate one and only one schema (oneOf). Found none valid
  spec.a: Required value
{"type": "object", "additionalProperties": {"type": "integer"}, "anyOf": [{"required": ["a"]}, {"required": ["b"]}]} {"a": 1, "b": 2}
{"type": "object", "additionalProperties": {"type": "integer"}, "anyOf": [{"required": ["a"]}, {"required": ["b"]}]} {}
  <nil>: Invalid value: "": "spec" must validate at least one schema (anyOf)
  spec.a: Required value
{"type": "integer", "allOf": [{"minimum": 1}, {"maximum": 9}]} 9
{"type": "integer", "allOf": [{"minimum": 1}, {"maximum": 9}]} 10
  spec: Invalid value: 10: spec in body should be less than or equal to 9
  <nil>: Invalid value: "": "spec" must validate all the schemas (allOf)
{"type": "integer", "not": {"enum": [13]}} 12
{"type": "integer", "not": {"enum": [13]}} 13
  <nil>: Invalid value: "": "spec" must not validate the schema (not)
"#,
    );
}

#[test]
fn list_types() {
    check(
        r#"
{"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"} ["x", "y", "x"]
  spec[2]: Duplicate value: "x"
{"type": "array", "items": {"type": "object", "required": ["name"], "properties": {"name": {"type": "string"}, "port": {"type": "integer"}}}, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]} [{"name": "a", "port": 1}, {"name": "b"}, {"name": "a"}]
  spec[2]: Duplicate value: map[string]interface {}{"name":"a"}
"#,
    );
}

#[test]
fn embedded_resources() {
    check(
        r#"
{"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true} {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "Not_A_Name"}, "spec": {"any": 1}}
{"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true} {"apiVersion": "v1"}
  spec.kind: Required value: must not be empty
{"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true} {"kind": "Pod"}
  spec.apiVersion: Required value: must not be empty
"#,
    );
}

#[test]
fn rules() {
    check(
        r#"
{"type": "integer", "x-kubernetes-validations": [{"rule": "self > 1"}]} 2
{"type": "integer", "x-kubernetes-validations": [{"rule": "self > 1"}]} 1
  spec: Invalid value: "integer": failed rule: self > 1
{"type": "integer", "x-kubernetes-validations": [{"rule": "self > 1", "message": "too small"}]} 1
  spec: Invalid value: "integer": too small
{"type": "integer", "x-kubernetes-validations": [{"rule": "self > 1", "message": "too small"}]} "x"
  spec: Invalid value: "string": spec in body must be of type integer: "string"
  <nil>: Invalid value: "null": some validation rules were not checked because the object was invalid; correct the existing errors to complete validation
{"type": "string", "x-kubernetes-validations": [{"rule": "self != 'x'", "message": "no x", "messageExpression": "'not ' + self"}]} "x"
  spec: Invalid value: "string": not x
{"type": "string", "x-kubernetes-validations": [{"rule": "self != 'x'", "message": "no x", "messageExpression": "''"}]} "x"
  spec: Invalid value: "string": no x
{"type": "object", "properties": {"name": {"type": "string"}}, "x-kubernetes-validations": [{"rule": "self.name != 'x'", "message": "no x", "reason": "FieldValueForbidden", "fieldPath": ".name"}]} {"name": "x"}
  spec.name: Forbidden: no x
{"type": "object", "properties": {"name": {"type": "string"}}, "x-kubernetes-validations": [{"rule": "self.name != 'x'", "message": "no x"}]} {}
  spec: Invalid value: "object": no such key: name evaluating rule: no x
"#,
    );
}
