//! Schemas inside `items` and `additionalProperties`. Go decodes those by hand, because they may also be lists or
//! booleans, so the built-in type of definitions allows any JSON there.

use crate::errors;
use crate::path::Path;
use coracle_object::json_fields::{DEPTH_MAX, exceeds_depth};
use coracle_schema::{FieldError, Shape, Type, kind, normalize};
use serde_json::Value;

/// Removes unknown keywords, nulls and empty values from them, like the decoder does elsewhere. Fails at the first
/// keyword of the wrong type. `at`: where `schema` is.
pub fn normalize_nested(schema: &mut Value, at: &Path<'_>) -> Result<(), Box<FieldError>> {
    match schema_type() {
        Some(of) if !exceeds_depth(schema, DEPTH_MAX) => inside(of, schema, at),
        _ => Ok(()),
    }
}

/// The type of `spec.versions[*].schema.openAPIV3Schema`.
fn schema_type() -> Option<Type<'static>> {
    let mut found = kind("apiextensions.k8s.io/v1", "CustomResourceDefinition")?;
    for name in ["spec", "versions", "", "schema", "openAPIV3Schema"] {
        found = match found.shape() {
            Shape::Struct(fields) => fields.type_of(name)?,
            Shape::List(item, _) => item,
            _ => return None,
        };
    }
    Some(found)
}

fn inside(of: Type<'_>, schema: &mut Value, at: &Path<'_>) -> Result<(), Box<FieldError>> {
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        let at = at.field(keyword);
        match (keyword.as_str(), value) {
            ("not", schema) => inside(of, schema, &at)?,
            ("allOf" | "anyOf" | "oneOf", Value::Array(schemas)) => {
                for (index, schema) in schemas.iter_mut().enumerate() {
                    inside(of, schema, &at.index(index))?;
                }
            }
            ("properties" | "patternProperties" | "definitions", Value::Object(schemas)) => {
                for (name, schema) in schemas {
                    inside(of, schema, &at.key(name))?;
                }
            }
            ("items" | "additionalProperties" | "additionalItems", value) => {
                nested(of, value, &at)?;
            }
            _ => {}
        }
    }
    Ok(())
}

fn nested(of: Type<'_>, value: &mut Value, at: &Path<'_>) -> Result<(), Box<FieldError>> {
    match value {
        Value::Object(_) => {
            if let Some((path, problem)) = normalize(of, value).wrong_type {
                let problem = problem.trim_start_matches("invalid value: ");
                let message = format!("Invalid value: {problem}");
                let at = format!("{at}.{path}");
                return Err(Box::new(errors::new(at, "FieldValueInvalid", message)));
            }
            inside(of, value, at)
        }
        Value::Array(schemas) => {
            let mut schemas = schemas.iter_mut().enumerate();
            schemas.try_for_each(|(index, schema)| nested(of, schema, &at.index(index)))
        }
        Value::Null | Value::Bool(_) => Ok(()),
        _ => {
            let error = errors::invalid(at, value, "boolean or JSON schema expected");
            Err(Box::new(error))
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check_definition;
    use crate::testing::{definition, lines};
    use serde_json::json;

    #[test]
    fn nested_schemas_are_like_others() {
        let items = json!({"type": "object", "nullable": false, "extra": 1, "additionalProperties": {"type": "string", "default": null}});
        let definition = definition(&json!({"type": "array", "items": items}));
        let items =
            definition.pointer("/spec/versions/0/schema/openAPIV3Schema/properties/spec/items");
        let want = json!({"type": "object", "additionalProperties": {"type": "string"}});
        assert_eq!(*items.unwrap(), want);
    }

    #[test]
    fn keywords_have_their_type() {
        for (items, want) in [
            (
                json!({"type": "string", "maxLength": "3"}),
                "items.maxLength: Invalid value: a string, expected an int64",
            ),
            (
                json!({"type": "object", "additionalProperties": "string"}),
                "items.additionalProperties: Invalid value: \"string\": boolean or JSON schema expected",
            ),
        ] {
            let definition = definition(&json!({"type": "array", "items": items}));
            let errors = lines(&check_definition(&definition, None));
            let at = "spec.versions[0].schema.openAPIV3Schema.properties[spec]";
            assert_eq!(errors, [format!("{at}.{want}")]);
        }
    }
}
