//! An object, with the names that it had before.

use crate::scope::is_cluster_scoped;
use coracle_object::json_fields::{FieldsMut, text};
use serde_json::{Map, Value, json};
use std::fmt;

/// The namespace of objects that name none.
const DEFAULT_NAMESPACE: &str = "default";

/// Identifies an object in a build.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Id {
    pub group: String,
    pub version: String,
    pub kind: String,
    pub name: String,
    /// `None` for kinds without namespaces.
    pub namespace: Option<String>,
}

impl Id {
    /// Whether the kind matches; an empty text matches everything.
    pub fn is_kind(&self, group: &str, version: &str, kind: &str) -> bool {
        (group.is_empty() || group == self.group)
            && (version.is_empty() || version == self.version)
            && (kind.is_empty() || kind == self.kind)
    }
}

/// As in kubectl's messages: `ConfigMap.v1.[noGrp]/settings.default`.
impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let or = |text: &str, other: &str| {
            if text.is_empty() {
                other.to_owned()
            } else {
                text.to_owned()
            }
        };
        write!(
            formatter,
            "{}.{}.{}/{}.{}",
            or(&self.kind, "[noKind]"),
            or(&self.version, "[noVer]"),
            or(&self.group, "[noGrp]"),
            or(&self.name, "[noName]"),
            self.namespace.as_deref().unwrap_or("[noNs]"),
        )
    }
}

/// The parts of an `Id` that a transformation can change.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PreviousName {
    kind: String,
    name: String,
    namespace: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub struct Resource {
    pub object: Value,
    /// Oldest first.
    previous: Vec<PreviousName>,
    pub prefixes: Vec<String>,
    pub suffixes: Vec<String>,
    /// Whether the name gets a hash of the content.
    pub is_hashed: bool,
}

impl Resource {
    pub fn new(object: Value) -> Resource {
        Resource {
            object,
            ..Resource::default()
        }
    }

    pub fn kind(&self) -> &str {
        text(&self.object, "/kind")
    }

    pub fn name(&self) -> &str {
        text(&self.object, "/metadata/name")
    }

    /// As written in the object; may be empty.
    pub fn namespace(&self) -> &str {
        text(&self.object, "/metadata/namespace")
    }

    pub fn group_version(&self) -> (&str, &str) {
        let api_version = text(&self.object, "/apiVersion");
        api_version.split_once('/').unwrap_or(("", api_version))
    }

    /// Whether a patch has left nothing of the object.
    pub fn is_deleted(&self) -> bool {
        self.object.as_object().is_none_or(Map::is_empty)
    }

    pub fn is_cluster_scoped(&self) -> bool {
        is_cluster_scoped(self.group_version().0, self.kind())
    }

    pub fn set_metadata(&mut self, field: &str, value: Value) {
        let metadata = self.object.field_mut("metadata");
        if !metadata.is_object() {
            *metadata = json!({});
        }
        metadata.set(field, value);
    }

    pub fn set_name(&mut self, name: &str) {
        self.set_metadata("name", json!(name));
    }

    /// An empty namespace removes the field.
    pub fn set_namespace(&mut self, namespace: &str) {
        if !namespace.is_empty() {
            self.set_metadata("namespace", json!(namespace));
        } else if let Some(Value::Object(metadata)) = self.object.get_mut("metadata") {
            metadata.shift_remove("namespace");
        }
    }

    fn effective_namespace(&self) -> Option<String> {
        match self.namespace() {
            _ if self.is_cluster_scoped() => None,
            "" => Some(DEFAULT_NAMESPACE.to_owned()),
            namespace => Some(namespace.to_owned()),
        }
    }

    pub fn id(&self) -> Id {
        let (group, version) = self.group_version();
        Id {
            group: group.to_owned(),
            version: version.to_owned(),
            kind: self.kind().to_owned(),
            name: self.name().to_owned(),
            namespace: self.effective_namespace(),
        }
    }

    pub fn previous_ids(&self) -> impl Iterator<Item = Id> + '_ {
        let (group, version) = self.group_version();
        self.previous.iter().map(move |previous| Id {
            group: group.to_owned(),
            version: version.to_owned(),
            kind: previous.kind.clone(),
            name: previous.name.clone(),
            namespace: previous.namespace.clone(),
        })
    }

    /// The ID before all transformations.
    pub fn original_id(&self) -> Id {
        self.previous_ids().next().unwrap_or_else(|| self.id())
    }

    /// The name before all transformations.
    pub fn original_name(&self) -> &str {
        let first = self.previous.first();
        first.map_or_else(|| self.name(), |previous| &previous.name)
    }

    /// Whether the object has or had this ID.
    pub fn is_known_as(&self, matches: impl Fn(&Id) -> bool) -> bool {
        self.previous_ids().any(|id| matches(&id)) || matches(&self.id())
    }

    /// Must be called before a transformation that may change the ID.
    pub fn remember_id(&mut self) {
        let previous = PreviousName {
            kind: self.kind().to_owned(),
            name: self.name().to_owned(),
            namespace: self.effective_namespace(),
        };
        self.previous.push(previous);
    }

    /// kustomize stores earlier names and the hash flag in annotations, so a JSON patch may assume that
    /// `annotations` exists.
    pub fn has_build_annotations(&self) -> bool {
        !self.previous.is_empty() || self.is_hashed
    }

    /// Takes over the history of the object that this one replaces.
    pub fn continue_history(&mut self, old: &Resource) {
        self.previous.clone_from(&old.previous);
        self.prefixes.clone_from(&old.prefixes);
        self.suffixes.clone_from(&old.suffixes);
        self.is_hashed &= old.is_hashed;
    }
}
