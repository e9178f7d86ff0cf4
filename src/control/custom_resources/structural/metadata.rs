//! `apiVersion`, `kind` and `metadata`, which follow the rules of built-in kinds: those of the object itself, and those
//! of resources inside of it (`x-kubernetes-embedded-resource`).

use super::{Schema, UnknownFields};
use crate::errors::{self, ERRORS_MAX};
use crate::go_format;
use crate::path::Path;
use coracle_object::names;
use coracle_schema::{FieldError, Scalar, Shape, Type, kind, normalize};
use serde_json::{Map, Value};

/// Upstream's `TotalAnnotationSizeLimitB`.
const ANNOTATIONS_BYTES_MAX: usize = 256 * 1024;

/// Fields of every object, whatever its schema says.
pub const META_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// The type of `metadata`.
pub fn object_meta() -> Option<Type<'static>> {
    kind("meta.k8s.io/v1", "ObjectMeta")
}

/// Brings the metadata of an object into its canonical form and adds the paths of unknown fields. Fails with what Go's
/// decoder says about a wrong type.
pub fn normalize_metadata(
    object: &mut Map<String, Value>,
    at: &Path<'_>,
    unknown: &mut UnknownFields,
) -> Result<(), String> {
    let (Some(of), Some(metadata)) = (object_meta(), object.get_mut("metadata")) else {
        return Ok(());
    };
    if !metadata.is_object() && !metadata.is_null() {
        let given = value_name(metadata);
        return Err(format!(
            "json: cannot unmarshal {given} into Go value of type v1.ObjectMeta"
        ));
    }
    let original = metadata.clone();
    let problems = normalize(of, metadata);
    if let Some((path, problem)) = problems.wrong_type {
        let field = wrong_field(of, &original, "ObjectMeta", "");
        *metadata = original;
        return Err(field.unwrap_or_else(|| format!("{path}: {problem}")));
    }
    let here = at.field("metadata");
    for field in &problems.unknown {
        unknown.add(&here.field(field));
    }
    Ok(())
}

/// Checks the types of embedded metadata and brings it into its canonical form. Fails with the path and the problem.
pub fn normalize_embedded(
    schema: Schema<'_>,
    value: &mut Value,
    at: &Path<'_>,
    unknown: &mut UnknownFields,
) -> Result<(), (String, String)> {
    match value {
        Value::Object(fields) => {
            if schema.is_embedded() {
                normalize_resource(fields, at, unknown)?;
            }
            for (name, value) in fields.iter_mut() {
                if let Some(of) = schema.property(name) {
                    normalize_embedded(of, value, &at.field(name), unknown)?;
                } else if let Some(of) = schema.field(name) {
                    normalize_embedded(of, value, &at.key(name), unknown)?;
                }
            }
        }
        Value::Array(items) => {
            if let Some(of) = schema.items() {
                for (index, item) in items.iter_mut().enumerate() {
                    normalize_embedded(of, item, &at.index(index), unknown)?;
                }
            }
        }
        _ => {}
    }
    Ok(())
}

/// Checks the types of `apiVersion`, `kind` and `metadata`, and brings the metadata into its canonical form.
pub fn normalize_resource(
    resource: &mut Map<String, Value>,
    at: &Path<'_>,
    unknown: &mut UnknownFields,
) -> Result<(), (String, String)> {
    let fail = |name: &str, value: &Value, problem: &str| {
        let value = go_format::field_value(value);
        let problem = format!("Invalid value: {value}: {problem}");
        (at.field(name).to_string(), problem)
    };
    for name in ["apiVersion", "kind"] {
        if let Some(value) = resource.get(name).filter(|value| !value.is_string()) {
            return Err(fail(name, value, "must be a string"));
        }
    }
    normalize_metadata(resource, at, unknown)
        .map_err(|problem| fail("metadata", &resource["metadata"], &problem))
}

fn value_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// The message of Go's decoder for the first value of the wrong type.
fn wrong_field(of: Type<'_>, value: &Value, owner: &str, at: &str) -> Option<String> {
    let fits = match (of.shape(), value) {
        (_, Value::Null) | (Shape::Scalar(Scalar::Any), _) => true,
        (Shape::Struct(known), Value::Object(fields)) => {
            let owner = if of.name().is_empty() {
                owner
            } else {
                of.name()
            };
            return fields.iter().find_map(|(name, value)| {
                let field = known.field(name)?;
                let dot = if at.is_empty() { "" } else { "." };
                wrong_field(
                    field.value_type(),
                    value,
                    owner,
                    &format!("{at}{dot}{name}"),
                )
            });
        }
        (Shape::List(item, _), Value::Array(items)) => {
            let mut items = items.iter();
            return items.find_map(|value| wrong_field(item, value, owner, at));
        }
        (Shape::Map(inner), Value::Object(entries)) => {
            let mut values = entries.values();
            return values.find_map(|value| wrong_field(inner, value, owner, at));
        }
        (Shape::Scalar(Scalar::Bool), _) => value.is_boolean(),
        (Shape::Scalar(Scalar::Int32 | Scalar::Int64), _) => value.is_i64(),
        (Shape::Scalar(_), _) => value.is_string(),
        _ => false,
    };
    let given = match value {
        Value::Number(number) if of_integer(of) => format!("number {number}"),
        _ => value_name(value).to_owned(),
    };
    if fits {
        let text = value.as_str().filter(|_| is_time(of))?;
        let is_wrong = text.parse::<jiff::Timestamp>().is_err();
        return is_wrong.then(|| {
            let text = go_format::quoted(text);
            format!("parsing time {text} as \"2006-01-02T15:04:05Z07:00\": cannot parse {text} as \"2006\"")
        });
    }
    Some(if is_time(of) {
        format!("json: cannot unmarshal {given} into Go value of type string")
    } else {
        let of = go_type(of);
        format!("json: cannot unmarshal {given} into Go struct field {owner}.{at} of type {of}")
    })
}

fn is_time(of: Type<'_>) -> bool {
    matches!(of.shape(), Shape::Scalar(Scalar::Time))
}

fn of_integer(of: Type<'_>) -> bool {
    matches!(of.shape(), Shape::Scalar(Scalar::Int32 | Scalar::Int64))
}

fn go_type(of: Type<'_>) -> String {
    match of.shape() {
        Shape::Struct(_) => format!("v1.{}", of.name()),
        Shape::List(item, _) => format!("[]{}", go_type(item)),
        Shape::Map(value) => format!("map[string]{}", go_type(value)),
        Shape::Scalar(scalar) => match scalar {
            Scalar::Bool => "bool",
            Scalar::Int32 => "int32",
            Scalar::Int64 => "int64",
            _ => "string",
        }
        .to_owned(),
    }
}

/// Checks the metadata of embedded resources, which must have a kind.
pub fn check_embedded(
    schema: Schema<'_>,
    value: &Value,
    at: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    if errors.len() >= ERRORS_MAX {
        return;
    }
    match value {
        Value::Object(fields) => {
            if schema.is_embedded() {
                check_resource(fields, at, errors);
            }
            for (name, value) in fields {
                if let Some(of) = schema.property(name) {
                    check_embedded(of, value, &at.field(name), errors);
                } else if let Some(of) = schema.field(name) {
                    check_embedded(of, value, &at.key(name), errors);
                }
            }
        }
        Value::Array(items) => {
            if let Some(of) = schema.items() {
                for (index, item) in items.iter().enumerate() {
                    check_embedded(of, item, &at.index(index), errors);
                }
            }
        }
        _ => {}
    }
}

/// Checks `apiVersion`, `kind` and `metadata`.
pub fn check_resource(resource: &Map<String, Value>, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    for (name, rule) in [
        (
            "apiVersion",
            check_api_version as fn(&str) -> Result<(), String>,
        ),
        ("kind", check_kind),
    ] {
        let here = at.field(name);
        match resource.get(name) {
            None => errors.push(errors::required(here, "must not be empty")),
            Some(Value::String(text)) if text.is_empty() => {
                errors.push(errors::invalid_text(here, "", "must not be empty"));
            }
            Some(Value::String(text)) => {
                let problem = rule(text).err();
                errors.extend(problem.map(|problem| errors::invalid_text(here, text, problem)));
            }
            Some(value) => errors.push(errors::invalid(here, value, "must be a string")),
        }
    }
    if let Some(metadata) = resource.get("metadata") {
        check_metadata(metadata, &at.field("metadata"), errors);
    }
}

fn check_api_version(api_version: &str) -> Result<(), String> {
    if api_version.matches('/').count() > 1 {
        return Err(format!("unexpected GroupVersion string: {api_version}"));
    }
    Ok(())
}

/// A kind is a DNS label apart from capital letters.
pub fn check_kind(kind: &str) -> Result<(), String> {
    crate::names::check_label(&kind.to_lowercase())
        .map_err(|rule| format!("may have mixed case, but should otherwise match: {rule}"))
}

fn check_text(
    at: &Path<'_>,
    text: &str,
    rule: fn(&str) -> Result<(), String>,
    errors: &mut Vec<FieldError>,
) {
    let problem = rule(text).err();
    errors.extend(problem.map(|problem| errors::invalid_text(at, text, problem)));
}

pub fn check_labels(labels: &Map<String, Value>, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    for (key, value) in labels {
        check_text(at, key, names::check_qualified, errors);
        let value = value.as_str().unwrap_or_default();
        check_text(at, value, names::check_label_value, errors);
    }
}

pub fn check_annotations(
    annotations: &Map<String, Value>,
    at: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    let mut bytes = 0;
    for (key, value) in annotations {
        if let Err(rule) = names::check_qualified(&key.to_lowercase()) {
            errors.push(errors::invalid_text(at, key, rule));
        }
        bytes += key.len() + value.as_str().unwrap_or_default().len();
    }
    if bytes > ANNOTATIONS_BYTES_MAX {
        errors.push(FieldError::too_long(at.to_string(), ANNOTATIONS_BYTES_MAX));
    }
}

fn check_metadata(metadata: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let text = |name: &str| metadata[name].as_str().unwrap_or_default();
    for name in ["generateName", "name"] {
        let at = at.field(name);
        check_text(&at, text(name), names::check_path_segment, errors);
    }
    if !text("namespace").is_empty() {
        let at = at.field("namespace");
        check_text(&at, text("namespace"), names::check_label, errors);
    }
    if let Some(labels) = metadata["labels"].as_object() {
        check_labels(labels, &at.field("labels"), errors);
    }
    if let Some(annotations) = metadata["annotations"].as_object() {
        check_annotations(annotations, &at.field("annotations"), errors);
    }
    for finalizer in metadata["finalizers"].as_array().into_iter().flatten() {
        let finalizer = finalizer.as_str().unwrap_or_default();
        let at = at.field("finalizers");
        check_text(&at, finalizer, names::check_qualified, errors);
    }
    for owner in metadata["ownerReferences"].as_array().into_iter().flatten() {
        let at = at.field("ownerReferences");
        for (name, detail) in [
            ("apiVersion", "version must not be empty"),
            ("kind", "kind must not be empty"),
            ("name", "name must not be empty"),
            ("uid", "uid must not be empty"),
        ] {
            if owner[name].as_str().unwrap_or_default().is_empty() {
                errors.push(errors::invalid_text(at.field(name), "", detail));
            }
        }
    }
}
