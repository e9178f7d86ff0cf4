//! The types of the API in OpenAPI 2 and 3, under the names and in the form that upstream publishes.
//!
//! kubectl reads the fields for `kubectl explain` and validation, and the patch strategies for `kubectl apply`.
//! Only metadata has descriptions, because upstream's take megabytes.

mod descriptions;
pub mod protobuf;
mod schema;
#[cfg(test)]
mod tests;

pub use descriptions::description;
pub use schema::{KEY_USAGES, group_version_kind};

use super::built_in;
use super::model::{Scalar, Shape, Type};
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// Also called Swagger 2.0.
    V2,
    V3,
}

impl Version {
    fn reference(self, api_version: &str, name: &str) -> Value {
        self.reference_to(&definition_name(api_version, name))
    }

    fn reference_to(self, definition: &str) -> Value {
        let section = match self {
            Version::V2 => "#/definitions/",
            Version::V3 => "#/components/schemas/",
        };
        json!({"$ref": format!("{section}{definition}")})
    }
}

/// The API version of types that all groups share: `Status`, `DeleteOptions`, `Patch`.
pub const META: &str = "meta.k8s.io/v1";

/// `io.k8s.api.apps.v1.Deployment`
fn definition_name(api_version: &str, name: &str) -> String {
    let (group, version) = api_version.split_once('/').unwrap_or(("core", api_version));
    let group = group.split('.').next().unwrap_or_default();
    match group {
        "apiregistration" => {
            format!("io.k8s.kube-aggregator.pkg.apis.apiregistration.{version}.{name}")
        }
        "apiextensions" => {
            format!("io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.{version}.{name}")
        }
        "meta" => format!("io.k8s.apimachinery.pkg.apis.meta.v1.{name}"),
        "metrics" => format!("io.k8s.metrics.pkg.apis.metrics.{version}.{name}"),
        _ => format!("io.k8s.api.{group}.{version}.{name}"),
    }
}

/// The definition that a scalar refers to; `None` for plain values. Two types hold any JSON: `FieldsV1` in the field of
/// that name, and `RawExtension`.
fn scalar_definition(scalar: Scalar, field: &str) -> Option<&'static str> {
    match scalar {
        Scalar::Time => Some("io.k8s.apimachinery.pkg.apis.meta.v1.Time"),
        Scalar::MicroTime => Some("io.k8s.apimachinery.pkg.apis.meta.v1.MicroTime"),
        Scalar::Quantity => Some("io.k8s.apimachinery.pkg.api.resource.Quantity"),
        Scalar::IntOrString => Some("io.k8s.apimachinery.pkg.util.intstr.IntOrString"),
        Scalar::Any if field == "fieldsV1" => Some("io.k8s.apimachinery.pkg.apis.meta.v1.FieldsV1"),
        Scalar::Any => Some("io.k8s.apimachinery.pkg.runtime.RawExtension"),
        Scalar::Bool
        | Scalar::Int32
        | Scalar::Int64
        | Scalar::Float64
        | Scalar::String
        | Scalar::Bytes
        | Scalar::Strings => None,
    }
}

#[derive(Debug, Clone)]
enum Definition {
    Struct(Type<'static>),
    /// The list of a kind.
    List {
        api_version: String,
        kind: String,
    },
    /// A kind whose fields are not described.
    Unknown {
        api_version: String,
        kind: String,
    },
    /// A type without fields, like `Quantity`.
    Plain,
}

/// A set of types that includes everything that they refer to. Their schemas are only made when they are read.
#[derive(Debug)]
pub struct Definitions {
    version: Version,
    by_name: BTreeMap<String, Definition>,
    /// Prefix of the type names of each API version that is described elsewhere.
    foreign: BTreeMap<String, String>,
}

impl Definitions {
    pub fn new(version: Version) -> Definitions {
        Definitions {
            version,
            by_name: BTreeMap::new(),
            foreign: BTreeMap::new(),
        }
    }

    pub fn version(&self) -> Version {
        self.version
    }

    /// Lets references to an API version name types that begin with `prefix` and are described elsewhere. Those may refer
    /// to `ObjectMeta` and `ListMeta`.
    pub fn add_foreign(&mut self, api_version: String, prefix: String) {
        self.add(META, "ObjectMeta");
        self.add(META, "ListMeta");
        self.foreign.insert(api_version, prefix);
    }

    /// Adds a kind (`Pod`), its list (`PodList`) or another type, and returns a reference to its schema.
    pub fn reference(&mut self, api_version: &str, name: &str) -> Value {
        if let Some(prefix) = self.foreign.get(api_version) {
            return self.version.reference_to(&format!("{prefix}.{name}"));
        }
        self.add(api_version, name);
        self.version.reference(api_version, name)
    }

    fn add(&mut self, api_version: &str, name: &str) {
        let key = definition_name(api_version, name);
        if self.by_name.contains_key(&key) {
            return;
        }
        if let Some(found) = built_in::kind(api_version, name) {
            self.by_name.insert(key, Definition::Struct(found));
            self.add_fields(found);
            return;
        }
        let api_version = api_version.to_owned();
        let definition = if api_version == META {
            Definition::Plain
        } else if let Some(kind) = name.strip_suffix("List") {
            self.add(&api_version, kind);
            self.add(META, "ListMeta");
            let kind = kind.to_owned();
            Definition::List { api_version, kind }
        } else {
            self.add(META, "ObjectMeta");
            let kind = name.to_owned();
            Definition::Unknown { api_version, kind }
        };
        self.by_name.insert(key, definition);
    }

    fn add_fields(&mut self, of: Type<'static>) {
        let Shape::Struct(fields) = of.shape() else {
            return;
        };
        for field in fields.fields() {
            let mut value = field.value_type();
            while let Shape::List(inner, _) | Shape::Map(inner) = value.shape() {
                value = inner;
            }
            match value.shape() {
                Shape::Scalar(scalar) => {
                    if let Some(name) = scalar_definition(scalar, field.name()) {
                        self.by_name.insert(name.to_owned(), Definition::Plain);
                    }
                }
                _ => self.add(value.api_version(), value.name()),
            }
        }
    }

    /// The names of the types and their schemas, sorted by name.
    pub fn schemas(self) -> impl Iterator<Item = (String, Value)> {
        let version = self.version;
        self.by_name.into_iter().map(move |(name, definition)| {
            let schema = schema::of(version, &name, &definition);
            (name, schema)
        })
    }
}
