//! Keywords that definitions may not have, or not together.

use super::list_and_map_types::check_list_and_map_types;
use super::rules::{Costs, RuleContext, check_rule_texts};
use super::structural::{properties, schemas, text};
use crate::errors::{self, ERRORS_MAX};
use crate::path::Path;
use crate::structural::metadata::META_FIELDS;
use crate::structural::{Additional, Schema};
use coracle_schema::FieldError;
use serde_json::Value;

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];

/// Checks a schema and everything in it. Errors of rules come after all others.
pub struct Keywords<'r> {
    errors: Vec<FieldError>,
    rule_errors: Vec<FieldError>,
    /// `None`: the schema is not structural, so its rules cannot be checked.
    costs: Option<Costs<'r>>,
}

/// The context that enclosing schemas give to a schema.
#[derive(Clone, Copy, Default)]
struct Context<'a> {
    is_root: bool,
    /// Why defaults are not allowed.
    no_defaults: Option<&'a str>,
    /// Whether the value is in the metadata of an object.
    is_metadata: bool,
    rules: RuleContext<'a>,
}

impl<'r> Keywords<'r> {
    pub fn new(costs: Option<Costs<'r>>) -> Keywords<'r> {
        Keywords {
            errors: Vec::new(),
            rule_errors: Vec::new(),
            costs,
        }
    }

    /// Checks the schema of an object.
    pub fn check(&mut self, schema: &Value, compiled: Option<Schema<'_>>, at: &Path<'_>) {
        let root = Context {
            is_root: true,
            ..Context::default()
        };
        self.schema(schema, compiled, at, root);
    }

    /// All errors, at last those about the rules of the schema at `at` together.
    pub fn finish(mut self, at: &Path<'_>) -> Vec<FieldError> {
        self.errors.append(&mut self.rule_errors);
        if let Some(costs) = self.costs {
            costs.check_total(at, &mut self.errors);
        }
        self.errors
    }

    /// `compiled`: the same schema, unless it stands where no rules are allowed.
    fn schema(
        &mut self,
        schema: &Value,
        compiled: Option<Schema<'_>>,
        at: &Path<'_>,
        context: Context<'_>,
    ) {
        if !schema.is_object() || self.errors.len() >= ERRORS_MAX {
            return;
        }
        let errors_before = self.errors.len();
        self.unsupported(schema, at, context);
        self.fields(schema, compiled, at, context);
        self.branches(schema, at, context);
        self.items(schema, compiled, at, context);
        if schema["x-kubernetes-preserve-unknown-fields"] == false {
            let at = at.field("x-kubernetes-preserve-unknown-fields");
            let detail = "must be true or undefined";
            self.errors.push(errors::invalid(at, &false.into(), detail));
        }
        check_list_and_map_types(schema, at, &mut self.errors);
        check_rule_texts(schema, compiled, at, &mut self.errors);
        // Errors about the types of a rule would only confuse where the schema itself is wrong.
        if let (Some(costs), Some(compiled)) = (&mut self.costs, compiled)
            && self.errors.len() == errors_before
        {
            costs.check_rules(compiled, at, context.rules, &mut self.rule_errors);
        }
    }

    fn unsupported(&mut self, schema: &Value, at: &Path<'_>, context: Context<'_>) {
        let given = text(schema, "type");
        if !given.is_empty() && !TYPES.contains(&given) {
            let types = TYPES.map(String::from);
            let error = errors::not_supported(at.field("type"), &given.into(), &types);
            self.errors.push(error);
        }
        if let (Some(reason), false) = (context.no_defaults, schema["default"].is_null()) {
            let detail = format!("must not be set {reason}");
            self.errors
                .push(errors::forbidden(at.field("default"), detail));
        }
        for name in [
            "id",
            "additionalItems",
            "patternProperties",
            "definitions",
            "dependencies",
            "$ref",
        ] {
            let is_set = match &schema[name] {
                Value::Null => false,
                Value::String(text) => name == "$ref" || !text.is_empty(),
                Value::Object(fields) => name == "additionalItems" || !fields.is_empty(),
                _ => true,
            };
            if is_set {
                let detail = format!("{name} is not supported");
                self.errors.push(errors::forbidden(at.field(name), detail));
            }
        }
        if given == "null" {
            let detail = "type cannot be set to null, use nullable as an alternative";
            self.errors
                .push(errors::forbidden(at.field("type"), detail));
        }
        if schema["items"].is_array() {
            let detail = "items must be a schema object and not an array";
            self.errors
                .push(errors::forbidden(at.field("items"), detail));
        }
        if context.is_metadata && schema["x-kubernetes-embedded-resource"] == true {
            let at = at.field("x-kubernetes-embedded-resource");
            let detail = "must not be used inside of resource meta";
            self.errors.push(errors::forbidden(at, detail));
        }
        if schema["uniqueItems"] == true {
            let detail =
                "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
            self.errors
                .push(errors::forbidden(at.field("uniqueItems"), detail));
        }
    }

    fn fields(
        &mut self,
        schema: &Value,
        compiled: Option<Schema<'_>>,
        at: &Path<'_>,
        context: Context<'_>,
    ) {
        let additional = &schema["additionalProperties"];
        let additional_at = at.field("additionalProperties");
        let has_properties = properties(schema).next().is_some();
        if has_properties && !additional.is_null() && *additional != true {
            let detail = "additionalProperties and properties are mutual exclusive";
            self.errors.push(errors::forbidden(additional_at, detail));
        }
        let inner = Context {
            is_root: false,
            rules: context.rules.inside(schema),
            ..context
        };
        let of_values = compiled.and_then(|schema| match schema.additional() {
            Additional::Schema(of) => Some(of),
            _ => None,
        });
        let no_defaults = "inside additionalProperties applying to object metadata";
        let of_additional = Context {
            no_defaults: if context.is_metadata {
                Some(no_defaults)
            } else {
                context.no_defaults
            },
            ..inner
        };
        self.schema(additional, of_values, &additional_at, of_additional);
        let has_metadata = context.is_root || schema["x-kubernetes-embedded-resource"] == true;
        for (name, property) in properties(schema) {
            let reason = format!("in top-level {name}");
            let mut inner = inner;
            if has_metadata && META_FIELDS.contains(&name.as_str()) {
                inner.is_metadata = true;
                if context.is_root {
                    inner.no_defaults = Some(&reason);
                }
            }
            let compiled = compiled.and_then(|schema| schema.property(name));
            let at = at.field("properties");
            self.schema(property, compiled, &at.key(name), inner);
        }
    }

    fn branches(&mut self, schema: &Value, at: &Path<'_>, context: Context<'_>) {
        let inner = Context {
            is_root: false,
            ..context
        };
        self.schema(&schema["not"], None, &at.field("not"), inner);
        for name in ["allOf", "oneOf", "anyOf"] {
            for (index, branch) in schemas(schema, name).iter().enumerate() {
                self.schema(branch, None, &at.field(name).index(index), inner);
            }
        }
        for name in ["definitions", "dependencies"] {
            for (key, inside) in schema[name].as_object().into_iter().flatten() {
                self.schema(inside, None, &at.field(name).key(key), inner);
            }
        }
    }

    fn items(
        &mut self,
        schema: &Value,
        compiled: Option<Schema<'_>>,
        at: &Path<'_>,
        context: Context<'_>,
    ) {
        let items = &schema["items"];
        let items_at = at.field("items");
        let mut inner = Context {
            is_root: false,
            rules: context.rules.inside(schema),
            ..context
        };
        // Only the items of maps are found again after an update.
        if text(schema, "x-kubernetes-list-type") != "map" {
            inner.rules = inner.rules.without_old_self(at);
        }
        self.schema(items, compiled.and_then(Schema::items), &items_at, inner);
        for (index, item) in items.as_array().into_iter().flatten().enumerate() {
            self.schema(item, None, &items_at.index(index), inner);
        }
    }
}
