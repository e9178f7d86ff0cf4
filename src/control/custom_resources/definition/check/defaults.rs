//! Whether defaults fit their schemas.

use super::limits::Budget;
use crate::errors::{self, ERRORS_MAX};
use crate::path::Path;
use crate::rules::Rules;
use crate::structural::metadata::{
    META_FIELDS, check_embedded, check_resource, normalize_embedded, normalize_resource,
};
use crate::structural::{Schema, UnknownFields, prune};
use crate::validation::validate;
use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_schema::FieldError;
use serde_json::{Value, json};

/// The path from an embedded resource to a value in its metadata.
#[derive(Clone, Copy)]
enum MetadataPath<'a> {
    /// The value is not in metadata.
    None,
    Field(&'a MetadataPath<'a>, &'a str),
    Item(&'a MetadataPath<'a>),
}

impl MetadataPath<'_> {
    /// The resource with a value at this place.
    fn surround(self, value: Value) -> Value {
        match self {
            MetadataPath::None => value,
            MetadataPath::Field(outer, name) => outer.surround(json!({name: value})),
            MetadataPath::Item(outer) => outer.surround(json!([value])),
        }
    }
}

/// Checks all defaults of a schema. The defaults in maps are forbidden elsewhere.
pub fn check(schema: Schema<'_>, rules: &Rules, budget: &Budget, at: &Path<'_>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    find(schema, rules, budget, at, MetadataPath::None, &mut errors);
    errors
}

fn find(
    schema: Schema<'_>,
    rules: &Rules,
    budget: &Budget,
    at: &Path<'_>,
    metadata_path: MetadataPath<'_>,
    errors: &mut Vec<FieldError>,
) {
    if errors.len() >= ERRORS_MAX {
        return;
    }
    if let Some(default) = schema.default() {
        let at = at.field("default");
        errors.extend(match metadata_path {
            MetadataPath::None => check_default(schema, default, rules, budget, &at),
            _ => check_metadata(schema, default, metadata_path, rules, budget, &at),
        });
    }
    let is_metadata = !matches!(metadata_path, MetadataPath::None);
    if let Some(items) = schema.items() {
        let inner = if is_metadata {
            MetadataPath::Item(&metadata_path)
        } else {
            MetadataPath::None
        };
        find(items, rules, budget, &at.field("items"), inner, errors);
    }
    for (name, property) in schema.properties() {
        let Some(property) = property else { continue };
        let begins = schema.is_embedded() && META_FIELDS.contains(&name);
        let inner = if is_metadata || begins {
            MetadataPath::Field(&metadata_path, name)
        } else {
            MetadataPath::None
        };
        let at = at.field("properties");
        find(property, rules, budget, &at.key(name), inner, errors);
    }
}

fn check_default(
    schema: Schema<'_>,
    default: &Value,
    rules: &Rules,
    budget: &Budget,
    at: &Path<'_>,
) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let mut pruned = default.clone();
    prune(schema, &mut pruned, false);
    if pruned != *default {
        errors.push(errors::invalid(at, default, "must not have unknown fields"));
    }
    let mut unknown = UnknownFields::default();
    if let Err((field, problem)) =
        normalize_embedded(schema, &mut pruned, &Path::ROOT, &mut unknown)
    {
        let dot = if field.starts_with('[') { "" } else { "." };
        let field = format!("{at}{dot}{field}");
        errors.push(errors::new(field, "FieldValueInvalid", problem));
        return errors;
    }
    let mut found = Vec::new();
    check_embedded(schema, default, at, &mut found);
    if found.is_empty() {
        found = check_value(schema, default, rules, budget, at);
    }
    errors.extend(found);
    errors
}

fn check_value(
    schema: Schema<'_>,
    default: &Value,
    rules: &Rules,
    budget: &Budget,
    at: &Path<'_>,
) -> Vec<FieldError> {
    let mut errors = validate(schema, default, None, Some(at), &budget.steps);
    // A default stands for a new value as well as for one that stays.
    for old in [Some(default), None] {
        if errors.is_empty() {
            errors = rules.check_default(schema, default, old, at, &budget.cost);
        }
    }
    errors
}

/// Checks a default in the metadata of an embedded resource, which must be valid with it.
fn check_metadata(
    schema: Schema<'_>,
    default: &Value,
    metadata_path: MetadataPath<'_>,
    rules: &Rules,
    budget: &Budget,
    at: &Path<'_>,
) -> Vec<FieldError> {
    let mut resource = metadata_path.surround(default.clone());
    for (name, value) in [("apiVersion", "validation/v1"), ("kind", "Validation")] {
        if resource.field(name).is_null() {
            resource.set(name, value);
        }
    }
    let mut problems = Vec::new();
    if let Value::Object(resource) = &mut resource {
        let mut unknown = UnknownFields::default();
        let result = normalize_resource(resource, &Path::ROOT, &mut unknown);
        if let Err((field, problem)) = result {
            problems.push(format!("{field}: {problem}"));
        } else {
            let mut errors = Vec::new();
            check_resource(resource, &Path::ROOT, &mut errors);
            let shown = |error: &FieldError| format!("{}: {}", error.field, error.message);
            problems.extend(errors.iter().map(shown));
        }
    }
    let shown = match problems.as_slice() {
        [] => return check_value(schema, default, rules, budget, at),
        [only] => only.clone(),
        many => format!("[{}]", many.join(", ")),
    };
    let detail = format!("must result in valid metadata: {shown}");
    vec![errors::invalid(at, default, detail)]
}
