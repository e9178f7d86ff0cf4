//! The rules for definitions, in upstream's order and words (`pkg/apis/apiextensions/validation`).
//!
//! Upstream first moves what all versions have in common from the versions to `spec`, and names those fields in its
//! errors: the schema of a single version is `spec.validation.openAPIV3Schema`.

mod completeness;
mod defaults;
mod keywords;
mod limits;
mod list_and_map_types;
mod names;
mod rules;
mod schema;
mod selectable_fields;
mod structural;
mod subresources;
#[cfg(test)]
mod tests;

use super::Definition;
use super::approval::{ANNOTATION, Approval, approval};
use super::nested_schemas::normalize_nested;
use super::webhook::check_conversion;
use crate::errors::{self, ERRORS_MAX};
use crate::go_format;
use crate::path::Path;
use coracle_cel::CompileBudget;
use coracle_object::json_fields::{DEPTH_MAX, Fields, exceeds_depth};
use coracle_object::names::check_subdomain;
use coracle_schema::FieldError;
use coracle_schema::field_error::IMMUTABLE;
use limits::Budget;
use schema::check_schema;
use serde_json::Value;

/// Checks a definition with its defaults; `old`: the one that it replaces. What was wrong in that may stay wrong.
pub fn check_definition(object: &Value, old: Option<&Value>) -> Vec<FieldError> {
    if exceeds_depth(object, DEPTH_MAX) {
        let problem = format!("must not be nested more than {DEPTH_MAX} levels deep");
        return vec![errors::forbidden("spec.versions", problem)];
    }
    if let Some(error) = limits::check(object) {
        // A definition that was stored before the limit existed can still be changed elsewhere, and deleted.
        let is_old = |old: &Value| {
            old["spec"] == object["spec"] && limits::check(old).as_ref() == Some(&error)
        };
        return if old.is_some_and(is_old) {
            Vec::new()
        } else {
            vec![error]
        };
    }
    let mut errors = Vec::new();
    if old.is_none() {
        check_name(object, &mut errors);
    }
    let is_established = old.is_some_and(is_established);
    errors.extend(check(object, is_established));
    if let Some(old) = old {
        if !errors.is_empty() && limits::check(old).is_none() {
            let known = check(old, is_established);
            errors.retain(|error| !known.contains(error));
        }
        check_immutable(object, old, is_established, &mut errors);
    }
    errors.truncate(ERRORS_MAX);
    errors
}

/// All rules that concern a definition by itself.
fn check(object: &Value, is_established: bool) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let spec = Spec::new(&object["spec"]);
    let at = Path::ROOT.field("spec");
    check_keyword_types(spec.versions, &at.field("versions"), &mut errors);
    if !errors.is_empty() {
        return errors;
    }
    check_spec(&spec, is_established, &at, &mut errors);
    let status = Path::ROOT.field("status");
    let accepted = object.field(["status", "acceptedNames"]);
    names::check_names(accepted, &status.field("acceptedNames"), &mut errors);
    let stored = object.field(["status", "storedVersions"]);
    check_stored_versions(
        stored,
        spec.versions,
        &status.field("storedVersions"),
        &mut errors,
    );
    check_approval(object, &mut errors);
    if spec.json["preserveUnknownFields"] == true {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        errors.push(errors::invalid(
            at.field("preserveUnknownFields"),
            &true.into(),
            detail,
        ));
    }
    if errors.is_empty()
        && let Err(problem) = Definition::compile(object)
    {
        errors.push(errors::forbidden(at.field("versions"), problem));
    }
    errors
}

fn is_established(definition: &Value) -> bool {
    let conditions = definition.field(["status", "conditions"]).as_array();
    let mut conditions = conditions.into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Established" && condition["status"] == "True")
}

/// The fields of a `spec` as upstream checks them.
struct Spec<'d> {
    json: &'d Value,
    versions: &'d [Value],
    /// The value that all versions share; null if they differ.
    schema: &'d Value,
    subresources: &'d Value,
    columns: &'d Value,
    selectable_fields: &'d Value,
}

impl<'d> Spec<'d> {
    fn new(json: &'d Value) -> Spec<'d> {
        let versions = json["versions"].as_array().map_or(&[][..], Vec::as_slice);
        let common = |name: &str| match versions.split_first() {
            Some((first, rest)) if rest.iter().all(|version| version[name] == first[name]) => {
                &first[name]
            }
            _ => &Value::Null,
        };
        Spec {
            json,
            versions,
            schema: common("schema"),
            subresources: common("subresources"),
            columns: common("additionalPrinterColumns"),
            selectable_fields: common("selectableFields"),
        }
    }

    /// A field that only some versions have, or in different forms.
    fn own(version: &'d Value, name: &str, common: &Value) -> &'d Value {
        if common.is_null() {
            &version[name]
        } else {
            &Value::Null
        }
    }
}

/// Finds keywords of the wrong type where the decoder allows any JSON.
fn check_keyword_types(versions: &[Value], at: &Path<'_>, errors: &mut Vec<FieldError>) {
    for (index, version) in versions.iter().enumerate() {
        let mut schema = version.field(["schema", "openAPIV3Schema"]).clone();
        let at = at.index(index);
        let at = at.field("schema");
        let result = normalize_nested(&mut schema, &at.field("openAPIV3Schema"));
        errors.extend(result.err().map(|error| *error));
    }
}

fn check_name(object: &Value, errors: &mut Vec<FieldError>) {
    let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str);
    let text = |pointer: &str| text(pointer).unwrap_or_default();
    let name = text("/metadata/name");
    let expected = format!("{}.{}", text("/spec/names/plural"), text("/spec/group"));
    if !name.is_empty() && name != expected {
        let detail = r#"must be spec.names.plural+"."+spec.group"#;
        errors.push(errors::invalid_text("metadata.name", name, detail));
    }
}

/// Checks that a text is one of a few.
pub fn check_choice(at: &Path<'_>, text: &str, choices: &[&str], errors: &mut Vec<FieldError>) {
    if text.is_empty() {
        errors.push(errors::required(at, ""));
    } else if !choices.contains(&text) {
        let choices: Vec<String> = choices.iter().map(ToString::to_string).collect();
        errors.push(errors::not_supported(at, &text.into(), &choices));
    }
}

fn check_spec(spec: &Spec<'_>, is_established: bool, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let group = spec.json["group"].as_str().unwrap_or_default();
    let group_at = at.field("group");
    if group.is_empty() {
        errors.push(errors::required(group_at, ""));
    } else if let Err(rule) = check_subdomain(group) {
        errors.push(errors::invalid_text(group_at, group, rule));
    } else if !group.contains('.') {
        let detail = "should be a domain with at least one dot";
        errors.push(errors::invalid_text(group_at, group, detail));
    }
    let scope = spec.json["scope"].as_str().unwrap_or_default();
    check_choice(
        &at.field("scope"),
        scope,
        &["Cluster", "Namespaced"],
        errors,
    );
    let budget = Budget::default();
    check_versions(spec, &budget, at, errors);
    let names_at = at.field("names");
    let names = &spec.json["names"];
    for name in ["plural", "singular", "kind", "listKind"] {
        if names[name].as_str().unwrap_or_default().is_empty() {
            errors.push(errors::required(names_at.field(name), ""));
        }
    }
    names::check_names(names, &names_at, errors);
    let has_status = |version: &Value| version.field(["subresources", "status"]).is_object();
    let has_status = spec.versions.iter().any(has_status);
    check_schema(
        spec.schema,
        has_status,
        &budget,
        &at.field("validation"),
        errors,
    );
    subresources::check_scale(spec.subresources, &at.field("subresources"), errors);
    subresources::check_columns(spec.columns, &at.field("additionalPrinterColumns"), errors);
    let fields_at = at.field("selectableFields");
    selectable_fields::check(spec.selectable_fields, spec.schema, &fields_at, errors);
    check_conversion(
        &spec.json["conversion"],
        is_established,
        &at.field("conversion"),
        errors,
    );
}

fn check_versions(spec: &Spec<'_>, budget: &Budget, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let versions_at = at.field("versions");
    for (index, version) in spec.versions.iter().enumerate() {
        if !version.field(["schema", "openAPIV3Schema"]).is_object() {
            let at = versions_at.index(index);
            let at = at.field("schema");
            errors.push(errors::required(
                at.field("openAPIV3Schema"),
                "schemas are required",
            ));
        }
    }
    for (index, version) in spec.versions.iter().enumerate() {
        if errors.len() >= ERRORS_MAX {
            return;
        }
        let at = versions_at.index(index);
        let name = version["name"].as_str().unwrap_or_default();
        if let Err(rule) = crate::names::check_label(name) {
            errors.push(errors::invalid_text(at.field("name"), name, rule));
        }
        check_deprecation(version, &at, errors);
        let schema = Spec::own(version, "schema", spec.schema);
        let has_status = version.field(["subresources", "status"]).is_object();
        check_schema(schema, has_status, budget, &at.field("schema"), errors);
        let subresources = Spec::own(version, "subresources", spec.subresources);
        subresources::check_scale(subresources, &at.field("subresources"), errors);
        let columns = Spec::own(version, "additionalPrinterColumns", spec.columns);
        subresources::check_columns(columns, &at.field("additionalPrinterColumns"), errors);
        let fields = Spec::own(version, "selectableFields", spec.selectable_fields);
        let fields_at = at.field("selectableFields");
        selectable_fields::check(fields, &version["schema"], &fields_at, errors);
    }
    let names: Vec<&str> = spec
        .versions
        .iter()
        .map(|version| version["name"].as_str().unwrap_or_default())
        .collect();
    let shown: Vec<String> = names.iter().map(|name| go_format::quoted(name)).collect();
    let shown = format!(
        "[]apiextensions.CustomResourceDefinitionVersion{{{}}}",
        shown.join(", ")
    );
    let is_repeated =
        |(index, name): (usize, &&str)| names.iter().take(index).any(|other| other == name);
    if names.iter().enumerate().any(is_repeated) {
        let detail = "must contain unique version names";
        errors.push(errors::invalid_shown(versions_at, &shown, detail));
    }
    let stored = spec
        .versions
        .iter()
        .filter(|version| version["storage"] == true);
    if stored.count() != 1 {
        let detail = "must have exactly one version marked as storage version";
        errors.push(errors::invalid_shown(versions_at, &shown, detail));
    }
    let first = names.first().filter(|name| !name.is_empty());
    if let Some((name, Err(rule))) = first.map(|name| (name, crate::names::check_label(name))) {
        errors.push(errors::invalid_text(at.field("version"), name, rule));
    }
}

fn check_deprecation(version: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    const BYTES_MAX: usize = 256;
    let Some(warning) = version["deprecationWarning"].as_str() else {
        return;
    };
    let mut problems = Vec::new();
    let is_wrong = |(_, c): &(usize, char)| !go_format::is_printable(*c);
    let wrong = warning.char_indices().find(is_wrong);
    if version["deprecated"] == true {
        if warning.len() > BYTES_MAX {
            problems.push(format!("must be <= {BYTES_MAX} characters long"));
        }
        if warning.is_empty() {
            problems.push("must not be an empty string".to_owned());
        }
        if let Some((index, _)) = wrong {
            problems.push(format!("must only contain printable UTF-8 characters; non-printable character found at index {index}"));
        }
    } else {
        problems.push("can only be set for deprecated versions".to_owned());
    }
    for problem in problems {
        let at = at.field("deprecationWarning");
        errors.push(errors::invalid_text(at, warning, problem));
    }
}

fn check_stored_versions(
    stored: &Value,
    versions: &[Value],
    at: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    let stored = stored.as_array().into_iter().flatten();
    let stored: Vec<&str> = stored.filter_map(Value::as_str).collect();
    if stored.is_empty() {
        let detail = "must have at least one stored version";
        errors.push(errors::invalid_shown(
            at,
            go_format::strings(&stored),
            detail,
        ));
        return;
    }
    // Each version counts once, so a repeated one is missing the second time.
    let mut missing: Vec<(usize, &str)> = stored.iter().copied().enumerate().collect();
    for version in versions {
        let name = version["name"].as_str().unwrap_or_default();
        let count = missing.len();
        missing.retain(|(_, stored)| *stored != name);
        if version["storage"] == true && missing.len() == count {
            let detail = format!("must have the storage version {name}");
            let shown = go_format::strings(&stored);
            errors.push(errors::invalid_shown(at, shown, detail));
        }
    }
    for (index, name) in missing {
        let detail = "must appear in spec.versions";
        errors.push(errors::invalid_text(at.index(index), name, detail));
    }
}

fn check_approval(object: &Value, errors: &mut Vec<FieldError>) {
    let at = Path::ROOT.field("metadata");
    let at = at.field("annotations");
    let at = at.key(ANNOTATION);
    match approval(object) {
        Some((Approval::Missing, reason)) => errors.push(errors::required(at, &reason)),
        Some((Approval::Invalid, reason)) => {
            let annotation = object
                .field(["metadata", "annotations", ANNOTATION])
                .as_str();
            let annotation = annotation.unwrap_or_default();
            errors.push(errors::invalid_text(at, annotation, reason));
        }
        _ => {}
    }
}

/// Checks what decides where objects are stored.
fn check_immutable(
    object: &Value,
    old: &Value,
    is_established: bool,
    errors: &mut Vec<FieldError>,
) {
    for (pointer, is_fixed) in [
        ("/spec/scope", is_established),
        ("/spec/names/kind", is_established),
        ("/spec/group", true),
        ("/spec/names/plural", true),
    ] {
        let (new, old) = (object.pointer(pointer), old.pointer(pointer));
        if is_fixed && new != old {
            let field = pointer.replace('/', ".");
            let value = new.cloned().unwrap_or_else(|| "".into());
            let field = field.trim_start_matches('.');
            errors.push(errors::invalid(field, &value, IMMUTABLE));
        }
    }
}

/// Finds schemas that are not structural. Only old releases accepted them.
pub fn structural_errors(definition: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let spec = Path::ROOT.field("spec");
    if *definition.field(["spec", "preserveUnknownFields"]) == true {
        let at = spec.field("preserveUnknownFields");
        errors.push(errors::invalid(at, &true.into(), "must be false"));
    }
    let versions = definition.field(["spec", "versions"]).as_array();
    let at = spec.field("versions");
    let budget = CompileBudget::default();
    for (index, version) in versions.into_iter().flatten().enumerate() {
        let at = at.index(index);
        let at = at.field("schema");
        let schema = version.field(["schema", "openAPIV3Schema"]);
        if schema.is_object() && errors.len() < ERRORS_MAX {
            errors.extend(structural::check(
                schema,
                &budget,
                &at.field("openAPIV3Schema"),
            ));
        }
    }
    errors
}
