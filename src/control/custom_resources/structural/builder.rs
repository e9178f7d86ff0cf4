//! Reads `openAPIV3Schema`.

use super::{
    AdditionalEntry, Entry, Limit, ListType, NameId, Rule, SchemaId, Table, ValidationRule,
    ValueType,
};
use crate::formats;
use coracle_object::json_fields::{DEPTH_MAX, exceeds_depth, memory_bytes};
use serde_json::{Map, Value};
use std::collections::HashMap;
use std::rc::Rc;

/// Keywords that no structural schema has, and what messages call them.
const UNSUPPORTED: [(&str, &str); 7] = [
    ("id", "id"),
    ("$schema", "schema"),
    ("$ref", "$ref"),
    ("patternProperties", "patternProperties"),
    ("dependencies", "dependencies"),
    ("additionalItems", "additionalItems"),
    ("definitions", "definitions"),
];

/// Builds a table. Each schema that is added shares the entries of those before it.
#[derive(Debug, Default)]
pub struct Builder {
    names: HashMap<Box<str>, NameId>,
    schemas: Vec<Rc<Entry>>,
    ids: HashMap<Rc<Entry>, SchemaId>,
}

impl Builder {
    /// Adds a schema. Fails if it is not structural at all; the checks of definitions find the details.
    pub fn add(&mut self, schema: &Value) -> Result<SchemaId, String> {
        if exceeds_depth(schema, DEPTH_MAX) {
            return Err(format!(
                "the schema is nested more than {DEPTH_MAX} levels deep"
            ));
        }
        self.schema(schema)
    }

    pub fn finish(self) -> Table {
        drop(self.ids);
        let mut names: Vec<(Box<str>, NameId)> = self.names.into_iter().collect();
        names.sort_unstable_by_key(|(_, id)| *id);
        let schemas = self.schemas.into_iter().filter_map(Rc::into_inner);
        Table {
            names: names.into_iter().map(|(name, _)| name).collect(),
            schemas: schemas.collect(),
        }
    }

    fn name(&mut self, name: &str) -> NameId {
        if let Some(id) = self.names.get(name) {
            return *id;
        }
        let id = self.names.len() as NameId;
        self.names.insert(name.into(), id);
        id
    }

    fn schema(&mut self, schema: &Value) -> Result<SchemaId, String> {
        let nothing = Map::new();
        let schema = schema.as_object().unwrap_or(&nothing);
        if let Some((_, name)) = UNSUPPORTED.iter().find(|(name, _)| is_set(schema, name)) {
            return Err(format!("OpenAPIV3Schema '{name}' is not supported"));
        }
        if schema.get("x-kubernetes-preserve-unknown-fields") == Some(&false.into()) {
            let problem =
                "internal error: 'x-kubernetes-preserve-unknown-fields' must be true or undefined";
            return Err(problem.into());
        }
        let entry = self.entry(schema)?;
        if let Some(id) = self.ids.get(&entry) {
            return Ok(*id);
        }
        let id = self.schemas.len() as SchemaId;
        let entry = Rc::new(entry);
        self.schemas.push(entry.clone());
        self.ids.insert(entry, id);
        Ok(id)
    }

    fn entry(&mut self, schema: &Map<String, Value>) -> Result<Entry, String> {
        let is_true = |name: &str| schema.get(name).and_then(Value::as_bool) == Some(true);
        let list = |name: &str| schema.get(name).and_then(Value::as_array);
        let mut properties = Vec::new();
        for (name, property) in schema
            .get("properties")
            .and_then(Value::as_object)
            .into_iter()
            .flatten()
        {
            let property = self.schema(property)?;
            properties.push((name, property));
        }
        properties.sort_unstable_by_key(|(name, _)| *name);
        let properties = properties
            .into_iter()
            .map(|(name, schema)| (self.name(name), schema));
        let properties: Box<[_]> = properties.collect();
        let has_default = |(_, id): &(NameId, SchemaId)| {
            let property = self.schemas.get(*id as usize);
            property.is_some_and(|property| property.default.is_some())
        };
        let with_default = properties.iter().copied().filter(has_default).collect();
        let rules = self.rules(schema)?;
        Ok(Entry {
            value_type: value_type(schema),
            is_nullable: is_true("nullable"),
            preserves_unknown: is_true("x-kubernetes-preserve-unknown-fields"),
            is_embedded: is_true("x-kubernetes-embedded-resource"),
            is_atomic_map: text(schema, "x-kubernetes-map-type") == "atomic",
            weight: weight(&rules, properties.len()),
            properties,
            with_default,
            additional: match schema.get("additionalProperties") {
                None | Some(Value::Null) => AdditionalEntry::Undefined,
                Some(Value::Bool(is_allowed)) => AdditionalEntry::Allowed(*is_allowed),
                Some(schema) => AdditionalEntry::Schema(self.schema(schema)?),
            },
            items: match schema.get("items") {
                None | Some(Value::Null) => None,
                Some(Value::Array(_)) => {
                    let problem = "OpenAPIV3Schema 'items' must be a schema, but is an array";
                    return Err(problem.into());
                }
                Some(schema) => Some(self.schema(schema)?),
            },
            list_type: match text(schema, "x-kubernetes-list-type") {
                "set" => ListType::Set,
                "map" => ListType::Map(strings(list("x-kubernetes-list-map-keys"))),
                _ => ListType::Atomic,
            },
            default: schema
                .get("default")
                .filter(|default| !default.is_null())
                .map(|default| Box::new(default.clone())),
            rules,
            validations: list("x-kubernetes-validations")
                .into_iter()
                .flatten()
                .map(validation_rule)
                .collect(),
        })
    }

    /// The keywords that restrict values, in the order in which they are checked.
    fn rules(&mut self, schema: &Map<String, Value>) -> Result<Box<[Rule]>, String> {
        let integer = |name: &str| schema.get(name).and_then(Value::as_i64);
        let number = |name: &str| schema.get(name).and_then(Value::as_number).cloned();
        let limit = |name: &str, exclusive: &str| {
            Some(Limit {
                value: number(name)?,
                is_exclusive: schema.get(exclusive).and_then(Value::as_bool) == Some(true),
            })
        };
        let mut rules = Vec::new();
        let mut branches = |name: &str| -> Result<Option<Box<[SchemaId]>>, String> {
            let branches = schema.get(name).and_then(Value::as_array);
            let ids = branches.into_iter().flatten();
            let ids: Result<Box<[_]>, _> = ids.map(|branch| self.schema(branch)).collect();
            Ok(Some(ids?).filter(|ids| !ids.is_empty()))
        };
        rules.extend(branches("anyOf")?.map(Rule::AnyOf));
        rules.extend(branches("oneOf")?.map(Rule::OneOf));
        rules.extend(branches("allOf")?.map(Rule::AllOf));
        if let Some(branch) = schema.get("not").filter(|branch| !branch.is_null()) {
            rules.push(Rule::Not(self.schema(branch)?));
        }
        rules.extend(integer("maxLength").map(Rule::MaxLength));
        rules.extend(integer("minLength").map(Rule::MinLength));
        let pattern = Some(text(schema, "pattern")).filter(|pattern| !pattern.is_empty());
        rules.extend(pattern.map(|pattern| Rule::Pattern(pattern.into())));
        let format = Some(text(schema, "format")).filter(|format| formats::is_known(format));
        rules.extend(format.map(|format| Rule::Format(format.into())));
        rules.extend(number("multipleOf").map(Rule::MultipleOf));
        rules.extend(limit("minimum", "exclusiveMinimum").map(Rule::Minimum));
        rules.extend(limit("maximum", "exclusiveMaximum").map(Rule::Maximum));
        rules.extend(integer("minItems").map(Rule::MinItems));
        rules.extend(integer("maxItems").map(Rule::MaxItems));
        if schema.get("uniqueItems").and_then(Value::as_bool) == Some(true) {
            rules.push(Rule::UniqueItems);
        }
        let values = schema.get("enum").and_then(Value::as_array);
        let values = values.filter(|values| !values.is_empty());
        rules.extend(values.map(|values| Rule::Enum(values.iter().cloned().collect())));
        rules.extend(integer("minProperties").map(Rule::MinProperties));
        rules.extend(integer("maxProperties").map(Rule::MaxProperties));
        let required = strings(schema.get("required").and_then(Value::as_array));
        if !required.is_empty() {
            rules.push(Rule::Required(required));
        }
        Ok(rules.into())
    }
}

/// A step is the time to check a simple rule, or to find four names or values.
fn weight(rules: &[Rule], properties: usize) -> u32 {
    let lists = rules.iter().map(|rule| match rule {
        Rule::Enum(values) => values
            .iter()
            .map(|value| 1 + memory_bytes(value) / 256)
            .sum(),
        Rule::Required(names) => names.len(),
        _ => 0,
    });
    let names = lists.sum::<usize>() + properties;
    u32::try_from(1 + rules.len() + names / 4).unwrap_or(u32::MAX)
}

/// Whether a keyword has a value that Go does not leave out.
fn is_set(schema: &Map<String, Value>, name: &str) -> bool {
    match schema.get(name) {
        None | Some(Value::Null) => false,
        Some(Value::String(text)) => !text.is_empty(),
        Some(Value::Object(fields)) => name == "additionalItems" || !fields.is_empty(),
        Some(_) => true,
    }
}

fn text<'a>(schema: &'a Map<String, Value>, name: &str) -> &'a str {
    schema.get(name).and_then(Value::as_str).unwrap_or_default()
}

fn strings(list: Option<&Vec<Value>>) -> Box<[Box<str>]> {
    let items = list.into_iter().flatten().filter_map(Value::as_str);
    items.map(Box::from).collect()
}

fn value_type(schema: &Map<String, Value>) -> ValueType {
    let flag = schema.get("x-kubernetes-int-or-string");
    if flag.and_then(Value::as_bool) == Some(true) {
        return ValueType::IntOrString;
    }
    match text(schema, "type") {
        "object" => ValueType::Object,
        "array" => ValueType::Array,
        "string" => ValueType::String,
        "integer" => ValueType::Integer,
        "number" => ValueType::Number,
        "boolean" => ValueType::Boolean,
        _ => ValueType::Any,
    }
}

/// The reasons that a rule may give for its error.
pub const REASONS: [&str; 4] = [
    "FieldValueDuplicate",
    "FieldValueForbidden",
    "FieldValueInvalid",
    "FieldValueRequired",
];

fn validation_rule(rule: &Value) -> ValidationRule {
    let text = |name: &str| rule.get(name).and_then(Value::as_str).unwrap_or_default();
    let reason = REASONS.into_iter().find(|reason| *reason == text("reason"));
    ValidationRule {
        rule: text("rule").into(),
        message: text("message").into(),
        message_expression: text("messageExpression").into(),
        reason: reason.filter(|reason| *reason != "FieldValueInvalid"),
        field_path: text("fieldPath").into(),
        optional_old_self: rule.get("optionalOldSelf").and_then(Value::as_bool),
    }
}
