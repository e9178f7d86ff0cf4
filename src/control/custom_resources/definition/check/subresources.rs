//! `additionalPrinterColumns` and the paths of the `scale` subresource.

use crate::errors;
use crate::path::Path;
use coracle_schema::FieldError;
use serde_json::Value;

const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];

const COLUMN_FORMATS: [&str; 8] = [
    "byte",
    "date",
    "date-time",
    "double",
    "float",
    "int32",
    "int64",
    "password",
];

pub fn check_columns(columns: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    for (index, column) in columns.as_array().into_iter().flatten().enumerate() {
        let at = at.index(index);
        let text = |name: &str| column[name].as_str().unwrap_or_default();
        if text("name").is_empty() {
            errors.push(errors::required(at.field("name"), ""));
        }
        let detail = format!("must be one of {}", COLUMN_TYPES.join(","));
        match text("type") {
            "" => errors.push(errors::required(at.field("type"), &detail)),
            other if !COLUMN_TYPES.contains(&other) => {
                errors.push(errors::invalid_text(at.field("type"), other, detail));
            }
            _ => {}
        }
        let format = text("format");
        if !format.is_empty() && !COLUMN_FORMATS.contains(&format) {
            let detail = format!("must be one of {}", COLUMN_FORMATS.join(","));
            errors.push(errors::invalid_text(at.field("format"), format, detail));
        }
        let path_at = at.field("JSONPath");
        match text("jsonPath") {
            "" => errors.push(errors::required(path_at, "")),
            path => check_path(path, &path_at, errors),
        }
    }
}

fn check_path(path: &str, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    if !path.starts_with('.') {
        let detail = "must be a simple json path starting with .";
        errors.push(errors::invalid_text(at, path, detail));
    }
}

pub fn check_scale(subresources: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let scale = &subresources["scale"];
    if scale.is_null() {
        return;
    }
    let text = |name: &str| scale[name].as_str().unwrap_or_default();
    for (field, name, parent) in [
        ("scale.specReplicasPath", "specReplicasPath", ".spec"),
        ("scale.statusReplicasPath", "statusReplicasPath", ".status"),
    ] {
        let at = at.field(field);
        let path = text(name);
        if path.is_empty() {
            errors.push(errors::required(at, ""));
        } else if !path.starts_with('.') {
            check_path(path, &at, errors);
        } else if !path.starts_with(&format!("{parent}.")) {
            let detail = format!("should be a json path under {parent}");
            errors.push(errors::invalid_text(at, path, detail));
        }
    }
    let path = text("labelSelectorPath");
    let at = at.field("scale.labelSelectorPath");
    if path.is_empty() {
        return;
    }
    if !path.starts_with('.') {
        check_path(path, &at, errors);
    } else if !path.starts_with(".spec.") && !path.starts_with(".status.") {
        let detail = "should be a json path under either .spec or .status";
        errors.push(errors::invalid_text(at, path, detail));
    }
}
