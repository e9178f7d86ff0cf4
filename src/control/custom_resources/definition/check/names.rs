//! `spec.names` and `status.acceptedNames`.

use crate::errors;
use crate::names::check_label;
use crate::path::Path;
use crate::structural::metadata::check_kind;
use coracle_schema::FieldError;
use serde_json::Value;

/// Checks names that are not empty.
pub fn check_names(names: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let mut check = |at: &Path<'_>, name: &Value, rule: fn(&str) -> Result<(), String>| {
        let name = name.as_str().unwrap_or_default();
        let problem = rule(name).err();
        errors.extend(problem.map(|problem| errors::invalid_text(at, name, problem)));
    };
    for (field, rule) in [
        ("plural", check_label as fn(&str) -> Result<(), String>),
        ("singular", check_label),
        ("kind", check_kind),
        ("listKind", check_kind),
    ] {
        if names[field].as_str().is_some_and(|name| !name.is_empty()) {
            check(&at.field(field), &names[field], rule);
        }
    }
    let list = |field: &str| names[field].as_array().into_iter().flatten().enumerate();
    for (index, name) in list("shortNames") {
        check(&at.field("shortNames").index(index), name, check_label);
    }
    let kind = names["kind"].as_str().unwrap_or_default();
    if !kind.is_empty() && names["listKind"] == kind {
        let detail = "kind and listKind may not be the same";
        errors.push(errors::invalid_text(at.field("listKind"), kind, detail));
    }
    for (index, name) in list("categories") {
        let at = at.field("categories");
        if let Err(rule) = check_label(name.as_str().unwrap_or_default()) {
            errors.push(errors::invalid(at.index(index), name, rule));
        }
    }
}
