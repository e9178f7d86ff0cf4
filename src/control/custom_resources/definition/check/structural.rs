//! Whether a schema is structural: the type of every field is known, whatever `anyOf` and the like say about its value.

use super::completeness;
use crate::errors::{self, ERRORS_MAX};
use crate::path::Path;
use coracle_cel::{CompileBudget, pattern};
use coracle_object::json_fields::Fields;
use coracle_schema::FieldError;
use serde_json::{Value, json};

/// The subject of a schema. It decides what errors say about a missing type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Item,
    Field,
}

/// Finds everything that is not structural, sorted by the text of the error.
pub fn check(schema: &Value, budget: &CompileBudget, at: &Path<'_>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    structure(schema, budget, Level::Root, at, &mut errors);
    completeness::check(schema, at, &mut errors);
    errors.sort_by_cached_key(|error| format!("{}: {}", error.field, error.message));
    errors
}

pub fn text<'a>(schema: &'a Value, name: &str) -> &'a str {
    schema[name].as_str().unwrap_or_default()
}

pub fn schemas<'a>(schema: &'a Value, name: &str) -> &'a [Value] {
    schema[name].as_array().map_or(&[], Vec::as_slice)
}

pub fn properties(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    schema["properties"].as_object().into_iter().flatten()
}

fn structure(
    schema: &Value,
    budget: &CompileBudget,
    level: Level,
    at: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    if errors.len() >= ERRORS_MAX {
        return;
    }
    let given = text(schema, "type");
    let is_true = |name: &str| schema[name] == true;
    let is_embedded = is_true("x-kubernetes-embedded-resource");
    let preserves_unknown = is_true("x-kubernetes-preserve-unknown-fields");
    let is_int_or_string = is_true("x-kubernetes-int-or-string");
    let items = &schema["items"];
    if items.is_object() {
        structure(items, budget, Level::Item, &at.field("items"), errors);
    } else if given == "array" {
        errors.push(errors::required(at.field("items"), "must be specified"));
    }
    for (name, property) in properties(schema) {
        let at = at.field("properties");
        structure(property, budget, Level::Field, &at.key(name), errors);
    }
    let additional = &schema["additionalProperties"];
    let additional_at = at.field("additionalProperties");
    if !additional.is_null() {
        if level == Level::Root {
            errors.push(errors::forbidden(
                additional_at,
                "must not be used at the root",
            ));
        }
        if additional.is_object() {
            structure(additional, budget, Level::Field, &additional_at, errors);
        }
    }
    if is_int_or_string {
        for name in [
            "x-kubernetes-preserve-unknown-fields",
            "x-kubernetes-embedded-resource",
        ] {
            if is_true(name) {
                let detail = "must be false if x-kubernetes-int-or-string is true";
                errors.push(errors::invalid(at.field(name), &true.into(), detail));
            }
        }
    }
    let skips_any_of = is_int_or_string_pattern(schemas(schema, "anyOf"));
    let all_of = schemas(schema, "allOf");
    let first = all_of
        .first()
        .map_or(&[][..], |first| schemas(first, "anyOf"));
    values(
        schema,
        budget,
        skips_any_of,
        is_int_or_string_pattern(first),
        at,
        errors,
    );

    let type_at = at.field("type");
    if is_embedded && given != "object" {
        let detail = "must be object if x-kubernetes-embedded-resource is true";
        errors.push(match given {
            "" => errors::required(type_at, detail),
            _ => errors::invalid_text(type_at, given, detail),
        });
    } else if given.is_empty() && !is_int_or_string && !preserves_unknown {
        let detail = match level {
            Level::Root => "must not be empty at the root",
            Level::Item => "must not be empty for specified array items",
            Level::Field => "must not be empty for specified object fields",
        };
        errors.push(errors::required(type_at, detail));
    }
    if is_embedded && !additional.is_null() {
        let detail = "must not be used if x-kubernetes-embedded-resource is set";
        errors.push(errors::forbidden(additional_at, detail));
    }
    if level == Level::Root && !given.is_empty() && given != "object" {
        errors.push(errors::invalid_text(
            type_at,
            given,
            "must be object at the root",
        ));
    }
    if level == Level::Root || is_embedded {
        header(schema, at, errors);
    }
    if level == Level::Root {
        root_metadata(schema.field(["properties", "metadata"]), at, errors);
    }
    if is_embedded && !preserves_unknown && properties(schema).next().is_none() {
        let detail = "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
        errors.push(errors::required(at.field("properties"), detail));
    }
}

/// The types of `apiVersion`, `kind` and `metadata` are fixed.
fn header(schema: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let at = at.field("properties");
    for (name, expected) in [
        ("kind", "string"),
        ("apiVersion", "string"),
        ("metadata", "object"),
    ] {
        let property = schema.field(["properties", name]);
        let given = text(property, "type");
        if property.is_object() && given != expected {
            let at = at.key(name);
            let detail = format!("must be {expected}");
            errors.push(errors::invalid_text(at.field("type"), given, detail));
        }
    }
}

/// The schema of an object may only restrict its name.
fn root_metadata(metadata: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Some(metadata) = metadata.as_object() else {
        return;
    };
    let is_name = |name: &String| matches!(name.as_str(), "name" | "generateName");
    let is_allowed = |(keyword, value): (&String, &Value)| match (keyword.as_str(), value) {
        ("additionalProperties", value) => value.is_null(),
        ("type" | "default", _) | (_, Value::Null | Value::Bool(false)) => true,
        ("properties", Value::Object(properties)) => properties.keys().all(is_name),
        _ => false,
    };
    if !metadata.iter().all(is_allowed) {
        let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        let at = at.field("properties");
        errors.push(errors::forbidden(at.key("metadata"), detail));
    }
}

/// The one place where a type may stand in `anyOf`.
fn is_int_or_string_pattern(any_of: &[Value]) -> bool {
    any_of == [json!({"type": "integer"}), json!({"type": "string"})]
}

/// Checks `anyOf`, `allOf`, `oneOf`, `not` and `pattern`.
fn values(
    schema: &Value,
    budget: &CompileBudget,
    skips_any_of: bool,
    skips_first: bool,
    at: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    for name in ["anyOf", "allOf", "oneOf"] {
        if name == "anyOf" && skips_any_of {
            continue;
        }
        for (index, branch) in schemas(schema, name).iter().enumerate() {
            let skips_any_of = name == "allOf" && index == 0 && skips_first;
            nested(
                branch,
                budget,
                skips_any_of,
                &at.field(name).index(index),
                errors,
            );
        }
    }
    if schema["not"].is_object() {
        nested(&schema["not"], budget, false, &at.field("not"), errors);
    }
    let source = text(schema, "pattern");
    if let Err(problem) = pattern::check(source, budget) {
        let detail = format!("must be a valid regular expression, but isn't: {problem}");
        errors.push(errors::invalid_text(at.field("pattern"), source, detail));
    }
}

/// Keywords that say more than what a value may be, and how errors ask to leave them out.
const FORBIDDEN: [(&str, &str); 12] = [
    ("type", "empty"),
    ("additionalProperties", "undefined"),
    ("default", "undefined"),
    ("title", "empty"),
    ("description", "empty"),
    ("nullable", "false"),
    ("x-kubernetes-preserve-unknown-fields", "false"),
    ("x-kubernetes-embedded-resource", "false"),
    ("x-kubernetes-int-or-string", "false"),
    ("x-kubernetes-list-map-keys", "empty"),
    ("x-kubernetes-list-type", "undefined"),
    ("x-kubernetes-map-type", "undefined"),
];

/// Checks a branch of `anyOf` and the like, which only restricts values.
fn nested(
    branch: &Value,
    budget: &CompileBudget,
    skips_any_of: bool,
    at: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    if errors.len() >= ERRORS_MAX {
        return;
    }
    values(branch, budget, skips_any_of, false, at, errors);
    if branch["items"].is_object() {
        nested(&branch["items"], budget, false, &at.field("items"), errors);
    }
    for (name, property) in properties(branch) {
        let at = at.field("properties");
        nested(property, budget, false, &at.key(name), errors);
    }
    for (name, state) in FORBIDDEN {
        let is_set = match branch.get(name) {
            None | Some(Value::Null) => false,
            Some(Value::Bool(false)) => name == "default",
            Some(Value::String(text)) => !text.is_empty() || name == "default",
            Some(Value::Array(items)) => !items.is_empty() || name == "default",
            Some(_) => true,
        };
        if is_set {
            let detail = format!("must be {state} to be structural");
            errors.push(errors::forbidden(at.field(name), detail));
        }
    }
    if !schemas(branch, "x-kubernetes-validations").is_empty() {
        let at = at.field("x-kubernetes-validations");
        errors.push(errors::forbidden(at, "must be empty to be structural"));
    }
    if branch.field(["properties", "metadata"]).is_object() {
        let at = at.field("properties");
        let detail = "must not be specified in a nested context";
        errors.push(errors::forbidden(at.key("metadata"), detail));
    }
}
