//! A version of a custom kind: decodes, defaults and checks its objects.

#[cfg(test)]
mod tests;

use crate::columns::Column;
use crate::path::Path;
use crate::rules::Rules;
use crate::structural::{
    DEFAULTS_BYTES_MAX, Schema, SchemaId, Table, UnknownFields, apply_defaults, check_list_types,
    metadata, prune, remove_nulls,
};
use crate::validation::{Previous, Steps, validate};
use crate::{errors, go_format};
use coracle_schema::{FieldError, Problems, Type, TypeId};
use serde_json::{Map, Value};
use std::fmt;
use std::sync::Arc;

/// The data that the versions of a definition share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub schemas: Table,
    pub rules: Rules,
    /// For server-side apply.
    pub types: coracle_schema::Schema,
}

/// A version of a custom kind.
#[derive(Debug)]
pub struct Version {
    pub name: String,
    pub is_stored: bool,
    pub has_status: bool,
    pub scale: Option<ScalePaths>,
    pub columns: Vec<Column>,
    /// Fields for field selectors, besides `metadata.name` and `metadata.namespace`.
    pub selectable_fields: Vec<FieldPath>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) schema: SchemaId,
    pub(crate) merge_type: TypeId,
}

/// A path of plain field names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldPath {
    /// The path as a JSON pointer: `/spec/replicas`.
    pub pointer: String,
}

impl FieldPath {
    /// Reads `.spec.replicas`.
    pub(crate) fn new(path: &str) -> Option<FieldPath> {
        let names = path.strip_prefix('.').filter(|names| !names.is_empty())?;
        let names = names.replace('~', "~0").replace('/', "~1");
        Some(FieldPath {
            pointer: format!("/{}", names.replace('.', "/")),
        })
    }
}

/// As in definitions: `.spec.replicas`.
impl fmt::Display for FieldPath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.pointer.replace('/', ".");
        formatter.write_str(&path.replace("~1", "/").replace("~0", "~"))
    }
}

/// Where the `scale` subresource reads and writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScalePaths {
    pub spec_replicas: FieldPath,
    pub status_replicas: FieldPath,
    pub label_selector: Option<FieldPath>,
}

impl ScalePaths {
    pub(crate) fn new(scale: &Value) -> Option<ScalePaths> {
        let path = |name: &str| FieldPath::new(scale[name].as_str()?);
        Some(ScalePaths {
            spec_replicas: path("specReplicasPath")?,
            status_replicas: path("statusReplicasPath")?,
            label_selector: path("labelSelectorPath"),
        })
    }

    fn check_spec(&self, object: &Value, errors: &mut Vec<FieldError>) {
        check_replicas(&self.spec_replicas, object, errors);
    }

    fn check_status(&self, object: &Value, errors: &mut Vec<FieldError>) {
        check_replicas(&self.status_replicas, object, errors);
        let selector = self.label_selector.as_ref();
        let found = selector.and_then(|path| Some((path, object.pointer(&path.pointer)?)));
        if let Some((path, value)) = found.filter(|(_, value)| !value.is_string()) {
            errors.push(errors::invalid_text(
                path,
                "",
                accessor_error(path, value, "string"),
            ));
        }
    }
}

fn accessor_error(path: &FieldPath, value: &Value, expected: &str) -> String {
    let given = go_format::type_name(value);
    let shown = match value {
        Value::String(text) => text.clone(),
        Value::Null => given.to_owned(),
        _ => go_format::field_value(value),
    };
    format!("{path} accessor error: {shown} is of the type {given}, expected {expected}")
}

fn check_replicas(path: &FieldPath, object: &Value, errors: &mut Vec<FieldError>) {
    let Some(value) = object.pointer(&path.pointer) else {
        return;
    };
    let Some(replicas) = value.as_i64() else {
        let problem = accessor_error(path, value, "int64");
        errors.push(errors::invalid(path, &0.into(), problem));
        return;
    };
    if replicas < 0 {
        errors.push(errors::invalid(
            path,
            value,
            "should be a non-negative integer",
        ));
    } else if i32::try_from(replicas).is_err() {
        let problem = format!("should be less than or equal to {}", i32::MAX);
        errors.push(errors::invalid(path, value, problem));
    }
}

impl Version {
    fn schema(&self) -> Option<Schema<'_>> {
        self.shared.schemas.schema(self.schema)
    }

    /// Strict decoding: checks the types of `apiVersion`, `kind` and `metadata`, removes unknown fields unless they are
    /// preserved, and reports their paths. Nulls vanish unless they are allowed or have a default. The path of a wrong
    /// type is empty if the problem already says where it is.
    pub fn prune(&self, object: &mut Value) -> Problems {
        let mut problems = Problems::default();
        let (Some(schema), Value::Object(fields)) = (self.schema(), &mut *object) else {
            return problems;
        };
        let mut of_metadata = UnknownFields::default();
        if let Err(problem) = check_header(fields, &mut of_metadata) {
            problems.wrong_type = Some((String::new(), problem));
            return problems;
        }
        problems.unknown = of_metadata.sorted();
        problems
            .unknown
            .extend(prune(schema, object, true).sorted());
        remove_nulls(schema, object);
        let mut of_embedded = UnknownFields::default();
        let result = metadata::normalize_embedded(schema, object, &Path::ROOT, &mut of_embedded);
        problems.wrong_type = result.err();
        problems.unknown.extend(of_embedded.sorted());
        problems
    }

    /// Fills in defaults, also of objects that were stored before a default was added. A null that is not allowed
    /// vanishes where a default exists. Stops where they would take too much memory, and returns that problem.
    pub fn default(&self, object: &mut Value) -> Option<String> {
        let is_complete = apply_defaults(self.schema()?, object);
        (!is_complete).then(|| format!("the defaults of its schema exceed the limit of {DEFAULTS_BYTES_MAX} bytes of memory"))
    }

    /// Whether the schema has a default for the whole `status`.
    pub fn has_default_status(&self) -> bool {
        let status = self.schema().and_then(|schema| schema.property("status"));
        status.and_then(Schema::default).is_some()
    }

    /// Checks an object against the schema, the rules of the `scale` subresource, embedded resources and list types, and
    /// `x-kubernetes-validations`. `old`: the object that it replaces, for transition rules; what was wrong in it may
    /// stay wrong as long as it does not change.
    pub fn validate(&self, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let Some(schema) = self.schema() else {
            return Vec::new();
        };
        let previous = old.map(|value| Previous { value, schema });
        let mut errors = validate(schema, object, previous, None, &Steps::default());
        if let Some(scale) = &self.scale {
            scale.check_spec(object, &mut errors);
            scale.check_status(object, &mut errors);
        }
        self.check_structure(schema, object, old, errors)
    }

    /// Checks an update of the `status` subresource. Errors of the schema are reported without `status`, as upstream does.
    pub fn validate_status(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        let Some(schema) = self.schema() else {
            return Vec::new();
        };
        let mut errors = Vec::new();
        if let (Some(of), Some(status)) = (schema.property("status"), object.get("status")) {
            let previous = old
                .get("status")
                .map(|value| Previous { value, schema: of });
            errors = validate(of, status, previous, None, &Steps::default());
        }
        if let Some(scale) = &self.scale {
            scale.check_status(object, &mut errors);
        }
        self.check_structure(schema, object, Some(old), errors)
    }

    /// Adds the errors of everything but single values.
    fn check_structure(
        &self,
        schema: Schema<'_>,
        object: &Value,
        old: Option<&Value>,
        mut errors: Vec<FieldError>,
    ) -> Vec<FieldError> {
        metadata::check_embedded(schema, object, &Path::ROOT, &mut errors);
        let was_right = old.is_none_or(|old| check_list_types(schema, old).is_empty());
        if was_right {
            errors.extend(check_list_types(schema, object));
        }
        if self.shared.rules.has_any(schema) {
            if errors.iter().any(is_blocking) {
                let problem = "some validation rules were not checked because the object was invalid; correct the existing errors to complete validation";
                errors.push(errors::invalid(Path::ROOT, &Value::Null, problem));
            } else {
                errors.extend(self.shared.rules.check(schema, object, old, &Path::ROOT));
            }
        }
        errors
    }

    /// The type for server-side apply.
    pub fn object_type(&self) -> Type<'_> {
        self.shared.types.get(self.merge_type)
    }
}

/// Errors after which rules would not make sense.
fn is_blocking(error: &FieldError) -> bool {
    matches!(
        error.reason,
        "FieldValueNotSupported"
            | "FieldValueRequired"
            | "FieldValueTooLong"
            | "FieldValueTooMany"
            | errors::TYPE_INVALID
    )
}

/// Checks the fields that every object has.
fn check_header(
    object: &mut Map<String, Value>,
    unknown: &mut UnknownFields,
) -> Result<(), String> {
    for name in ["apiVersion", "kind"] {
        if let Some(value) = object.get(name).filter(|value| !value.is_string()) {
            return Err(format!("{name} must be a string, not {value}"));
        }
    }
    metadata::normalize_metadata(object, &Path::ROOT, unknown)
}
