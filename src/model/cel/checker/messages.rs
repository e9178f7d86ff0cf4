//! Types with fields that are no schemas: those of a request, and the messages that mutations build.

use crate::checker::Checker;
use crate::checker::functions::read_type;
use crate::checker::static_type::{STRING, StaticType};
use crate::syntax::expression::{Expression, Kind, Message, SelectMode};

/// The type of `variables`. Its fields are the composed variables.
pub const VARIABLES: &str = "kubernetes.variables";
const JSON_PATCH: &str = "JSONPatch";
const OBJECT: &str = "Object";
const ESCAPE_KEY: &str = "jsonpatch.escapeKey";

/// Names, types and fields of upstream's `BuildRequestType` and `BuildNamespaceType`.
const TYPES: [(&str, &[(&str, &str)]); 10] = [
    (VARIABLES, &[]),
    (
        "kubernetes.AdmissionRequest",
        &[
            ("kind", "kubernetes.GroupVersionKind"),
            ("resource", "kubernetes.GroupVersionResource"),
            ("subResource", "string"),
            ("requestKind", "kubernetes.GroupVersionKind"),
            ("requestResource", "kubernetes.GroupVersionResource"),
            ("requestSubResource", "string"),
            ("name", "string"),
            ("namespace", "string"),
            ("operation", "string"),
            ("userInfo", "kubernetes.UserInfo"),
            ("dryRun", "bool"),
            ("options", "dyn"),
        ],
    ),
    (
        "kubernetes.GroupVersionKind",
        &[
            ("group", "string"),
            ("version", "string"),
            ("kind", "string"),
        ],
    ),
    (
        "kubernetes.GroupVersionResource",
        &[
            ("group", "string"),
            ("version", "string"),
            ("resource", "string"),
        ],
    ),
    (
        "kubernetes.UserInfo",
        &[
            ("username", "string"),
            ("uid", "string"),
            ("groups", "list(string)"),
            ("extra", "map(string, list(string))"),
        ],
    ),
    (
        "kubernetes.Namespace",
        &[
            ("metadata", "kubernetes.NamespaceMetadata"),
            ("spec", "kubernetes.NamespaceSpec"),
            ("status", "kubernetes.NamespaceStatus"),
        ],
    ),
    (
        "kubernetes.NamespaceMetadata",
        &[
            ("name", "string"),
            ("generateName", "string"),
            ("namespace", "string"),
            ("labels", "map(string, string)"),
            ("annotations", "map(string, string)"),
            ("UID", "string"),
            ("creationTimestamp", "timestamp"),
            ("deletionGracePeriodSeconds", "int"),
            ("deletionTimestamp", "timestamp"),
            ("generation", "int"),
            ("resourceVersion", "string"),
            ("finalizers", "list(string)"),
        ],
    ),
    (
        "kubernetes.NamespaceSpec",
        &[("finalizers", "list(string)")],
    ),
    (
        "kubernetes.NamespaceStatus",
        &[
            ("conditions", "list(kubernetes.NamespaceCondition)"),
            ("phase", "string"),
        ],
    ),
    (
        "kubernetes.NamespaceCondition",
        &[
            ("status", "string"),
            ("type", "string"),
            ("lastTransitionTime", "timestamp"),
            ("message", "string"),
            ("reason", "string"),
        ],
    ),
];

fn fields(name: &str) -> Option<&'static [(&'static str, &'static str)]> {
    let found = TYPES.iter().find(|(other, _)| *other == name)?;
    Some(found.1)
}

pub fn has_fields(name: &str) -> bool {
    fields(name).is_some()
}

pub fn field(of: &str, name: &str) -> Option<StaticType> {
    let (_, kind) = fields(of)?.iter().find(|(other, _)| *other == name)?;
    Some(read_type(kind))
}

impl Checker<'_> {
    /// Whether a function exists here: one of them is only for patches.
    pub fn has_function(&self, name: &str) -> bool {
        self.environment.has_messages || name != ESCAPE_KEY
    }

    /// The index of a composed variable.
    pub fn composed(&self, name: &str) -> Option<usize> {
        let mut composed = self.environment.composed.iter();
        composed.position(|(other, _)| **other == *name)
    }

    /// Whether an expression is `has(variables.x)`, which is true for each composed variable.
    pub fn is_presence_of_composed(&self, expression: &Expression) -> bool {
        matches!(&expression.kind, Kind::Select(select)
            if select.mode == SelectMode::Presence
                && matches!(&select.operand.kind, Kind::Name(name) if **name == *"variables")
                && self.composed(&select.field).is_some())
    }

    pub fn message(&mut self, id: u32, message: &mut Message) -> StaticType {
        let name = message.name.trim_start_matches('.');
        let is_object = name
            .strip_prefix(OBJECT)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        if !(self.environment.has_messages && (is_object || name == JSON_PATCH)) {
            let message = format!("undeclared reference to '{name}' (in container '')");
            return self.error(id, message);
        }
        let found = StaticType::Message(name.into());
        for field in &mut message.fields {
            let value = self.element(&mut field.value, field.is_optional);
            let expected = match &*field.name {
                _ if is_object => StaticType::Dyn,
                "op" | "path" | "from" => STRING,
                "value" => StaticType::Dyn,
                name => self.error(field.value.id, format!("undefined field '{name}'")),
            };
            if !self.substitution.is_assignable(&expected, &value) {
                let message = format!(
                    "expected type of field '{}' is '{expected}' but provided type is '{value}'",
                    field.name
                );
                self.error(field.value.id, message);
            }
        }
        found
    }
}
