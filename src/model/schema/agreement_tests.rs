//! The types here, those of `k8s-openapi` and the JSON pointers in the source name the same fields. A misspelled name
//! would read as empty.

use crate::typed_tests::for_all_kinds;
use crate::{Scalar, Shape, Type, built_in};
use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;

/// Offers a value for every struct below a type, and compares its fields with those that the decoder asks for.
#[derive(Clone, Copy)]
struct Probe<'a> {
    of: Type<'static>,
    differences: &'a RefCell<BTreeSet<String>>,
}

/// Structs, and times, which the decoder may require.
fn is_offered(of: Type) -> bool {
    match of.shape() {
        Shape::Scalar(scalar) => matches!(scalar, Scalar::Time | Scalar::MicroTime),
        Shape::Struct(_) => true,
        Shape::List(item, _) | Shape::Map(item) => is_offered(item),
    }
}

impl IntoDeserializer<'_> for Probe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let probe = |of| Probe { of, ..self };
        match self.of.shape() {
            Shape::Scalar(_) => visitor.visit_str("2020-01-01T00:00:00Z"),
            Shape::List(item, _) => {
                visitor.visit_seq(SeqDeserializer::new([probe(item)].into_iter()))
            }
            Shape::Map(item) => {
                visitor.visit_map(MapDeserializer::new([("key", probe(item))].into_iter()))
            }
            Shape::Struct(fields) => {
                let nested = fields
                    .fields()
                    .filter(|field| is_offered(field.value_type()));
                visitor.visit_map(MapDeserializer::new(
                    nested.map(|field| (field.name(), probe(field.value_type()))),
                ))
            }
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        theirs: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if let Shape::Struct(fields) = self.of.shape() {
            let ours: BTreeSet<&str> = fields.fields().map(|field| field.name()).collect();
            let theirs: BTreeSet<&str> = theirs.iter().copied().collect();
            let differing = ours.symmetric_difference(&theirs).map(|field| {
                let side = if ours.contains(field) {
                    "schema"
                } else {
                    "k8s-openapi"
                };
                format!("{name}.{field} only in {side}")
            });
            self.differences.borrow_mut().extend(differing);
        }
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct seq
        tuple tuple_struct map enum identifier ignored_any
    }
}

fn root<T: k8s_openapi::Resource>() -> Type<'static> {
    built_in::kind(T::API_VERSION, T::KIND).unwrap()
}

fn differences<T: k8s_openapi::Resource + DeserializeOwned>() -> BTreeSet<String> {
    let differences = RefCell::default();
    T::deserialize(Probe {
        of: root::<T>(),
        differences: &differences,
    })
    .unwrap();
    differences.into_inner()
}

#[test]
fn k8s_openapi_has_the_same_fields() {
    let all: BTreeSet<String> = for_all_kinds!(differences).into_iter().flatten().collect();
    // Fields that the API does not serve yet.
    let known = [
        "CSINode.status",
        "JobSpec.scheduling",
        "PersistentVolumeClaimStatus.healthStatus",
        "TokenRequestSpec.attestations",
    ];
    assert_eq!(
        all,
        known
            .map(|field| format!("{field} only in k8s-openapi"))
            .into()
    );
}

/// Adds `of` and every type below it, each struct once.
fn collect_types(of: Type<'static>, all: &mut Vec<Type<'static>>) {
    match of.shape() {
        Shape::List(item, _) | Shape::Map(item) => collect_types(item, all),
        Shape::Struct(fields) if !all.contains(&of) => {
            all.push(of);
            fields
                .fields()
                .for_each(|field| collect_types(field.value_type(), all));
        }
        _ => {}
    }
}

fn has_path(of: Type, path: &[&str]) -> bool {
    let Some((name, rest)) = path.split_first() else {
        return true;
    };
    match of.shape() {
        Shape::Scalar(scalar) => scalar == Scalar::Any,
        Shape::List(item, _) => name.parse::<usize>().is_ok() && has_path(item, rest),
        Shape::Map(item) => has_path(item, rest),
        Shape::Struct(fields) => fields.type_of(name).is_some_and(|of| has_path(of, rest)),
    }
}

/// The literal pointers that product code below `path` gives to `json_fields` and `Value::pointer`.
fn collect_pointers(path: &Path, all: &mut BTreeSet<(String, String)>) {
    let name = path.file_name().unwrap().to_str().unwrap();
    if name.contains("tests") {
        return;
    }
    if path.is_dir() {
        for entry in std::fs::read_dir(path).unwrap() {
            collect_pointers(&entry.unwrap().path(), all);
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let source = std::fs::read_to_string(path).unwrap();
        let product = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let file = path.to_str().unwrap().rsplit("/../").next().unwrap();
        all.extend(
            POINTER
                .captures_iter(product)
                .map(|found| (found[1].to_owned(), file.to_owned())),
        );
    }
}

static POINTER: std::sync::LazyLock<regex::Regex> = std::sync::LazyLock::new(|| {
    let call = r"(?:[^A-Za-z_.](?:at|text|list|map|integer|boolean|present)\([^()\x22]*,|\.pointer(?:_mut)?\()";
    regex::Regex::new(&format!(r#"{call}[ \n]*"(/[A-Za-z0-9/]+)""#)).unwrap()
});

#[test]
fn every_literal_pointer_names_a_field() {
    let mut types = Vec::new();
    let others = [
        ("apiextensions.k8s.io/v1", "CustomResourceDefinition"),
        ("apiregistration.k8s.io/v1", "APIService"),
        ("certificates.k8s.io/v1", "PodCertificateRequest"),
        ("resource.k8s.io/v1", "DeviceClass"),
        ("resource.k8s.io/v1", "DeviceTaintRule"),
        ("resource.k8s.io/v1", "ResourceClaim"),
        ("resource.k8s.io/v1", "ResourceClaimTemplate"),
        ("resource.k8s.io/v1", "ResourceSlice"),
        ("storage.k8s.io/v1", "VolumeAttributesClass"),
        ("storagemigration.k8s.io/v1", "StorageVersionMigration"),
        ("admissionregistration.k8s.io/v1", "MutatingAdmissionPolicy"),
    ];
    let others = others.map(|(version, kind)| built_in::kind(version, kind).expect(kind));
    for of in for_all_kinds!(root).into_iter().chain(others) {
        collect_types(of, &mut types);
    }
    let mut pointers = BTreeSet::new();
    for entry in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")).unwrap() {
        collect_pointers(&entry.unwrap().path(), &mut pointers);
    }
    assert!(pointers.len() > 1000, "{}", pointers.len());
    let others: BTreeSet<&str> = include_str!("other_pointers.txt").lines().collect();
    pointers.retain(|(pointer, _)| {
        let path: Vec<&str> = pointer.split('/').skip(1).collect();
        !others.contains(&**pointer) && !types.iter().any(|of| has_path(*of, &path))
    });
    assert!(
        pointers.is_empty(),
        "in no type, and not in other_pointers.txt: {pointers:?}"
    );
}
