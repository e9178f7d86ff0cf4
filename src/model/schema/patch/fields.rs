//! How a strategic merge patch merges the fields of an object.

use crate::built_in;
use crate::model::{Merge, Shape, Type};
use serde_json::Value;

/// The fields of an object, or of a part of it. Unknown types merge by default.
#[derive(Debug, Clone, Copy)]
pub struct MergeFields(Option<Type<'static>>);

/// How a field merges.
#[derive(Debug, Clone, Copy)]
pub struct MergeField {
    pub merge: Merge<'static>,
    pub retains_keys: bool,
    /// The fields of its value or items.
    pub fields: MergeFields,
}

impl MergeFields {
    /// The fields of an object, by its `apiVersion` and `kind`.
    pub fn of(object: &Value) -> MergeFields {
        let text = |field: &str| object[field].as_str().unwrap_or_default();
        MergeFields(built_in::kind(text("apiVersion"), text("kind")))
    }

    /// Whether this is one of Kubernetes' own types. Other types have no merge strategies, and their servers reject
    /// strategic merge patches.
    pub fn are_known(self) -> bool {
        self.0.is_some()
    }

    pub fn field(self, name: &str) -> MergeField {
        let field = match self.0.map(Type::shape) {
            Some(Shape::Struct(fields)) => fields.field(name),
            _ => None,
        };
        MergeField {
            merge: field.map_or(Merge::Default, |field| field.merge()),
            retains_keys: field.is_some_and(|field| field.retains_keys()),
            fields: MergeFields(field.and_then(|field| struct_in(field.value_type()))),
        }
    }
}

/// The struct that a value or the items of a list have.
fn struct_in(of: Type<'static>) -> Option<Type<'static>> {
    match of.shape() {
        Shape::Struct(_) => Some(of),
        Shape::List(item, _) => struct_in(item),
        _ => None,
    }
}
