//! `selectableFields`: the fields that field selectors know.

use crate::path::Path;
use crate::structural::{Builder, ValueType};
use crate::{errors, field_path};
use coracle_schema::FieldError;
use serde_json::Value;
use std::collections::HashSet;

const FIELDS_MAX: usize = 8;

pub fn check(fields: &Value, schema: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Some(fields) = fields.as_array().filter(|fields| !fields.is_empty()) else {
        return;
    };
    let mut builder = Builder::default();
    let Ok(id) = builder.add(&schema["openAPIV3Schema"]) else {
        return; // The check of the schema says why.
    };
    let table = builder.finish();
    let Some(schema) = table.schema(id) else {
        return;
    };
    let mut known = HashSet::new();
    for (index, field) in fields.iter().enumerate() {
        let at = at.index(index);
        let at = at.field("jsonPath");
        let path = field["jsonPath"].as_str().unwrap_or_default();
        if path.is_empty() {
            errors.push(errors::required(at, ""));
            continue;
        }
        let found = match field_path::resolve(schema, path, false) {
            Ok(found) => found,
            Err(problem) => {
                let detail = format!("is an invalid path: {problem}");
                errors.push(errors::invalid_text(at, path, detail));
                continue;
            }
        };
        if found.notation.split('.').next() == Some("metadata") {
            let detail = "must not point to fields in metadata";
            errors.push(errors::invalid_text(at, path, detail));
        }
        let of = found.schema.value_type();
        if !matches!(
            of,
            ValueType::String | ValueType::Boolean | ValueType::Integer
        ) {
            let detail = "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are allowed.";
            errors.push(errors::invalid_text(at, path, detail));
        }
        if !known.insert(found.notation) {
            errors.push(errors::duplicate(at, &path.into()));
        }
    }
    if known.len() > FIELDS_MAX {
        let at = at.to_string();
        errors.push(FieldError::too_many(at, known.len(), FIELDS_MAX));
    }
}
