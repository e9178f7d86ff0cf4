//! Whether the fields that `anyOf` and the like restrict at the root are described there, too.

use super::structural::{properties, schemas};
use crate::errors::{self, ERRORS_MAX};
use crate::path::Path;
use coracle_object::json_fields::Fields;
use coracle_schema::FieldError;
use serde_json::Value;

/// A schema, or a branch of it, and where it stands.
#[derive(Clone, Copy)]
struct Part<'a> {
    schema: &'a Value,
    at: &'a Path<'a>,
}

pub fn check(schema: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let root = Part { schema, at };
    branches(root, root, errors);
}

fn branches(values: Part<'_>, structure: Part<'_>, errors: &mut Vec<FieldError>) {
    let schema = &values.schema["not"];
    if schema.is_object() {
        let at = values.at.field("not");
        branch(Part { schema, at: &at }, structure, errors);
    }
    for name in ["allOf", "anyOf", "oneOf"] {
        for (index, schema) in schemas(values.schema, name).iter().enumerate() {
            let at = values.at.field(name);
            let at = at.index(index);
            branch(Part { schema, at: &at }, structure, errors);
        }
    }
}

fn branch(values: Part<'_>, structure: Part<'_>, errors: &mut Vec<FieldError>) {
    if errors.len() >= ERRORS_MAX {
        return;
    }
    if !structure.schema.is_object() {
        let detail = format!("because it is defined in {}", values.at);
        errors.push(errors::required(structure.at, &detail));
        return;
    }
    branches(values, structure, errors);
    if values.schema["items"].is_object() {
        let (values_at, structure_at) = (values.at.field("items"), structure.at.field("items"));
        let values = Part {
            schema: &values.schema["items"],
            at: &values_at,
        };
        let structure = Part {
            schema: &structure.schema["items"],
            at: &structure_at,
        };
        branch(values, structure, errors);
    }
    for (name, schema) in properties(values.schema) {
        let (values_at, structure_at) = (
            values.at.field("properties"),
            structure.at.field("properties"),
        );
        let values = Part {
            schema,
            at: &values_at.key(name),
        };
        let structure = Part {
            schema: structure.schema.field(["properties", name]),
            at: &structure_at.key(name),
        };
        branch(values, structure, errors);
    }
}
