//! The schema of a version: what its root may have, and then all rules in upstream's order.

use super::keywords::Keywords;
use super::limits::Budget;
use super::rules::Costs;
use super::{defaults, structural};
use crate::errors;
use crate::path::Path;
use crate::rules::Rules;
use crate::structural::Builder;
use coracle_schema::FieldError;
use serde_json::Value;

/// Keywords at the root of a schema with a `status` subresource, and what Go calls them. The status is checked by its own
/// part of the schema, so others at the root would not apply to it.
const ALLOWED_AT_ROOT: [(&str, &str); 22] = [
    ("description", "Description"),
    ("type", "Type"),
    ("format", "Format"),
    ("title", "Title"),
    ("maximum", "Maximum"),
    ("exclusiveMaximum", "ExclusiveMaximum"),
    ("minimum", "Minimum"),
    ("exclusiveMinimum", "ExclusiveMinimum"),
    ("maxLength", "MaxLength"),
    ("minLength", "MinLength"),
    ("pattern", "Pattern"),
    ("maxItems", "MaxItems"),
    ("minItems", "MinItems"),
    ("uniqueItems", "UniqueItems"),
    ("multipleOf", "MultipleOf"),
    ("required", "Required"),
    ("items", "Items"),
    ("properties", "Properties"),
    ("externalDocs", "ExternalDocs"),
    ("example", "Example"),
    (
        "x-kubernetes-preserve-unknown-fields",
        "XPreserveUnknownFields",
    ),
    ("x-kubernetes-validations", "XValidations"),
];

/// Checks the field `schema` of a version. `has_status`: whether there is a `status` subresource.
pub fn check_schema(
    validation: &Value,
    has_status: bool,
    budget: &Budget,
    at: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    let schema = &validation["openAPIV3Schema"];
    let at = at.field("openAPIV3Schema");
    if !schema.is_object() {
        return;
    }
    let mut found = Vec::new();
    if has_status {
        check_root(schema, &at, &mut found);
    }
    if schema["nullable"] == true {
        let detail = "nullable cannot be true at the root";
        found.push(errors::forbidden(at.field("nullable"), detail));
    }
    let mut builder = Builder::default();
    let root = builder.add(schema);
    let table = builder.finish();
    let compiled = root.as_ref().ok().and_then(|root| table.schema(*root));
    let mut rules = Rules::default();
    let mut costs = None;
    if let Some(compiled) = compiled {
        let mut problems = structural::check(schema, &budget.compiling, &at);
        if problems.is_empty() {
            rules.compile(compiled, schema, &budget.compiling);
            problems = defaults::check(compiled, &rules, budget, &at);
        }
        if problems.is_empty() {
            costs = Some(Costs::new(&rules));
        }
        found.extend(problems);
    }
    let mut keywords = Keywords::new(costs);
    keywords.check(schema, compiled, &at);
    found.extend(keywords.finish(&at));
    if let (true, Err(problem)) = (found.is_empty(), root) {
        found.push(errors::invalid_text(at, "", problem));
    }
    errors.extend(found);
}

fn check_root(schema: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let given = schema["type"].as_str().unwrap_or_default();
    if !matches!(given, "" | "object") {
        let detail = "only \"object\" is allowed as the type at the root of the schema if the status subresource is enabled";
        errors.push(errors::invalid_text(at.field("type"), given, detail));
        return;
    }
    let is_allowed = |name: &str| ALLOWED_AT_ROOT.iter().any(|(allowed, _)| *allowed == name);
    let is_set = |value: &Value| !matches!(value, Value::Null | Value::Bool(false));
    let fields = schema.as_object().into_iter().flatten();
    let mut refused = fields.filter(|(name, value)| !is_allowed(name) && is_set(value));
    if let Some((name, _)) = refused.next() {
        let allowed = ALLOWED_AT_ROOT.map(|(_, go_name)| go_name).join(" ");
        let detail = format!(
            "only [{allowed}] fields are allowed at the root of the schema if the status subresource is enabled"
        );
        errors.push(errors::invalid_text(at, name, detail));
    }
}
