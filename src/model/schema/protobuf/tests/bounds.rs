//! Properties of every message, and invalid input.

use super::{entry, envelope, field, int, message};
use crate::built_in;
use crate::model::{Scalar, Schema, Shape, Struct, Type};
use crate::protobuf::to_json::{Converter, DEPTH_MAX, VALUES_MAX};
use crate::protobuf::{DecodeError, DecodeErrorKind, decode};
use crate::text::parse;
use proptest::prelude::*;
use serde_json::{Map, Value, json};
use std::sync::LazyLock;

static RECURSIVE: LazyLock<Schema> = LazyLock::new(|| {
    let text = "package t t/v1\nLoop\n  1 next? *Loop\n  2 numbers? [int32]\n  3 flags? [bool]\n  4 ratio? float64";
    parse(text).unwrap()
});

/// Converts a message of the type `Loop`.
fn convert(raw: &[u8]) -> Result<Value, DecodeError> {
    let mut object = Map::new();
    Converter::new(|_| true).message(RECURSIVE.kind("t/v1", "Loop").unwrap(), raw, &mut object)?;
    Ok(Value::Object(object))
}

#[test]
fn depth_and_count_are_bounded() {
    let nested = |depth: usize| (1..depth).fold(Vec::new(), |inner, _| field(1, inner));
    assert!(convert(&nested(DEPTH_MAX)).is_ok());
    assert_eq!(
        convert(&nested(DEPTH_MAX + 1)).unwrap_err().problem,
        DecodeErrorKind::TooDeep { max: DEPTH_MAX }
    );
    assert!(convert(&field(2, vec![0; VALUES_MAX - 1])).is_ok());
    assert_eq!(
        convert(&field(2, vec![0; VALUES_MAX + 1]))
            .unwrap_err()
            .problem,
        DecodeErrorKind::TooMany { max: VALUES_MAX }
    );
}

#[test]
fn numbers_may_be_packed() {
    let raw = message(&[
        int(2, 1),
        field(2, [2, 0x96, 0x01]),
        int(2, -1),
        field(3, [0, 1]),
    ]);
    assert_eq!(
        convert(&raw),
        Ok(json!({"numbers": [1, 2, 150, -1], "flags": [false, true]}))
    );
}

#[test]
fn floating_point_numbers_have_eight_bytes() {
    let tag = [4 << 3 | 1];
    let raw = [&tag[..], &(-0.25_f64).to_le_bytes()].concat();
    assert_eq!(convert(&raw), Ok(json!({"ratio": -0.25})));
}

const KINDS: [(&str, &str); 20] = [
    ("v1", "Binding"),
    ("v1", "ConfigMap"),
    ("v1", "DeleteOptions"),
    ("v1", "Event"),
    ("v1", "Namespace"),
    ("v1", "Node"),
    ("v1", "PersistentVolume"),
    ("v1", "Pod"),
    ("v1", "Secret"),
    ("v1", "Service"),
    ("v1", "ServiceAccount"),
    ("apps/v1", "ControllerRevision"),
    ("apps/v1", "Deployment"),
    ("apps/v1", "StatefulSet"),
    ("authorization.k8s.io/v1", "SubjectAccessReview"),
    ("autoscaling/v2", "HorizontalPodAutoscaler"),
    ("batch/v1", "CronJob"),
    ("coordination.k8s.io/v1", "Lease"),
    ("networking.k8s.io/v1", "NetworkPolicy"),
    ("policy/v1", "PodDisruptionBudget"),
];

/// More than the highest field number of a built-in type.
const NUMBERS_END: u32 = 100;

/// The names of the fields that have a number, and of those of inner structs.
fn numbered_names(fields: Struct<'static>) -> Vec<&'static str> {
    let numbered = (1..NUMBERS_END).filter_map(|number| fields.numbered(number));
    let names = numbered.flat_map(|field| match field.value_type().shape() {
        Shape::Struct(inner) if field.name().is_empty() => numbered_names(inner),
        _ => vec![field.name()],
    });
    names.collect()
}

/// Checks the converter's assumptions about a type and all types that it contains.
fn check_type(of: Type<'static>, seen: &mut Vec<Type<'static>>) {
    if seen.contains(&of) {
        return;
    }
    seen.push(of);
    match of.shape() {
        Shape::Scalar(_) => {}
        Shape::List(item, _) => check_type(item, seen),
        Shape::Map(value) => {
            let is_number = matches!(
                value.shape(),
                Shape::Scalar(Scalar::Bool | Scalar::Int32 | Scalar::Int64 | Scalar::Float64)
            );
            assert!(!is_number, "a map's value is not length-delimited");
            check_type(value, seen);
        }
        Shape::Struct(fields) => {
            let mut named: Vec<&str> = fields.fields().map(|field| field.name()).collect();
            let mut numbered = numbered_names(fields);
            // The envelope has the `apiVersion` and `kind` of an object.
            named.retain(|name| !["apiVersion", "kind"].contains(name) || numbered.contains(name));
            named.sort_unstable();
            numbered.sort_unstable();
            assert_eq!(numbered, named, "{}", of.name());
            for field in fields.fields() {
                check_type(field.value_type(), seen);
            }
        }
    }
}

#[test]
fn every_field_has_a_number_of_its_own() {
    let mut seen = Vec::new();
    for (api_version, kind) in KINDS {
        check_type(built_in::kind(api_version, kind).unwrap(), &mut seen);
    }
}

/// Encodes a kind with every field present, at every level.
fn encode_all_fields((api_version, kind): (&str, &str)) -> Vec<u8> {
    let Shape::Struct(fields) = built_in::kind(api_version, kind).unwrap().shape() else {
        panic!("{kind} is no struct");
    };
    envelope(api_version, kind, &sample_fields(fields))
}

fn sample_fields(fields: Struct<'_>) -> Vec<u8> {
    let numbers = 1..NUMBERS_END;
    let samples = numbers.filter_map(|number| {
        let field = fields.numbered(number)?;
        Some(sample(number, field.value_type()))
    });
    samples.flatten().collect()
}

fn sample(number: u32, of: Type<'_>) -> Vec<u8> {
    match of.shape() {
        Shape::Struct(fields) => field(number, sample_fields(fields)),
        Shape::List(item, _) => sample(number, item),
        Shape::Map(value) => field(number, [field(1, "key"), sample(2, value)].concat()),
        Shape::Scalar(scalar) => match scalar {
            Scalar::Bool | Scalar::Int32 | Scalar::Int64 => int(number, 1),
            Scalar::Float64 => panic!("no built-in type has floating-point numbers"),
            Scalar::String | Scalar::Bytes => field(number, "text"),
            Scalar::Time | Scalar::MicroTime => {
                field(number, message(&[int(1, 1_700_000_000), int(2, 1)]))
            }
            Scalar::Quantity => field(number, field(1, "1500m")),
            Scalar::IntOrString => field(number, message(&[int(1, 1), field(3, "http")])),
            Scalar::Strings => field(number, field(1, "word")),
            Scalar::Any => field(number, field(1, "{}")),
        },
    }
}

/// Fails if a field that has a number is missing in `value`, at any level.
fn check_complete(of: Type<'static>, value: &Value) {
    match of.shape() {
        Shape::Scalar(_) => {}
        Shape::List(item, _) => check_complete(item, &value[0]),
        Shape::Map(inner) => check_complete(inner, &value["key"]),
        Shape::Struct(fields) => {
            for name in numbered_names(fields) {
                assert!(!value[name].is_null(), "{}.{name}", of.name());
                let field = fields.field(name).unwrap();
                check_complete(field.value_type(), &value[name]);
            }
        }
    }
}

#[test]
fn every_field_is_decoded() {
    for (api_version, kind) in KINDS {
        let object = decode(&encode_all_fields((api_version, kind))).unwrap();
        check_complete(built_in::kind(api_version, kind).unwrap(), &object);
    }
}

proptest! {
    #[test]
    fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..512), which in 0..KINDS.len()) {
        let _ = decode(&bytes);
        let (api_version, kind) = KINDS[which];
        let _ = decode(&envelope(api_version, kind, &bytes));
    }

    #[test]
    fn damaged_encodings_never_panic(
        which in 0..KINDS.len(),
        changes in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 1..8),
        cut in proptest::option::of(any::<proptest::sample::Index>()),
    ) {
        let mut body = encode_all_fields(KINDS[which]);
        for (at, byte) in changes {
            let at = at.index(body.len());
            body[at] = byte;
        }
        if let Some(cut) = cut {
            body.truncate(cut.index(body.len()));
        }
        let _ = decode(&body);
    }

    #[test]
    fn text_comes_through(key in "[a-z.]{1,20}", value in ".*") {
        let raw = field(2, entry(&key, &value));
        let object = decode(&envelope("v1", "ConfigMap", &raw)).unwrap();
        prop_assert_eq!(&object["data"][key.as_str()], &json!(value));
    }
}
