//! The schemas of custom resources.

use super::{entry, envelope, field, int, message};
use crate::protobuf::to_json::{DEPTH_MAX, VALUES_MAX};
use crate::protobuf::{DecodeError, DecodeErrorKind, decode};
use proptest::prelude::*;
use serde_json::{Value, json};

/// Decodes `schema` as part of a definition.
fn decode_schema(schema: &[u8]) -> Result<Value, DecodeError> {
    let raw = field(2, field(7, field(4, field(1, schema))));
    let mut object = decode(&envelope(
        "apiextensions.k8s.io/v1",
        "CustomResourceDefinition",
        &raw,
    ))?;
    Ok(object["spec"]["versions"][0]["schema"]["openAPIV3Schema"].take())
}

/// With some of the empty fields that Go writes.
fn string_schema() -> Vec<u8> {
    message(&[
        field(1, ""),
        field(2, ""),
        field(4, ""),
        field(5, "string"),
        int(10, 0),
        int(12, 0),
        int(37, 0),
    ])
}

#[test]
fn unions_become_one_of_their_alternatives() {
    let inner = string_schema();
    let string = json!({"type": "string"});
    let rule = field(44, message(&[field(1, "true"), field(2, "")]));
    for (encoded, expected) in [
        (field(24, field(1, &inner)), json!({"items": string})),
        (
            field(24, field(2, &inner).repeat(2)),
            json!({"items": [string, string]}),
        ),
        (field(24, field(1, "")), json!({"items": {}})),
        (field(24, ""), json!({})),
        (
            field(24, field(1, rule)),
            json!({"items": {"x-kubernetes-validations": [{"rule": "true"}]}}),
        ),
        (field(30, int(1, 0)), json!({"additionalProperties": false})),
        (field(33, int(1, 1)), json!({"additionalItems": true})),
        (
            field(30, message(&[int(1, 1), field(2, &inner)])),
            json!({"additionalProperties": string}),
        ),
        (
            message(&[
                field(32, entry("a", field(1, &inner))),
                field(32, entry("b", field(2, "a"))),
            ]),
            json!({"dependencies": {"a": string, "b": ["a"]}}),
        ),
    ] {
        assert_eq!(decode_schema(&encoded), Ok(expected));
    }
}

#[test]
fn whole_bounds_are_integers_and_explicit_zeros_stay() {
    let maximum = [&[9 << 3 | 1][..], &5.0_f64.to_le_bytes()].concat();
    assert_eq!(
        decode_schema(&message(&[maximum, int(14, 0), int(38, 0)])),
        Ok(json!({"maximum": 5, "minLength": 0, "x-kubernetes-preserve-unknown-fields": false}))
    );
}

#[test]
fn unions_count_towards_the_limits_and_unset_fields_do_not() {
    let problem = |schema: Vec<u8>| decode_schema(&schema).err().map(|error| error.problem);

    let deep = (0..DEPTH_MAX).fold(Vec::new(), |inner, _| field(24, field(1, inner)));
    assert_eq!(
        problem(deep),
        Some(DecodeErrorKind::TooDeep { max: DEPTH_MAX })
    );

    let wide = field(32, entry("a", field(2, "").repeat(VALUES_MAX)));
    assert_eq!(
        problem(wide),
        Some(DecodeErrorKind::TooMany { max: VALUES_MAX })
    );

    assert_eq!(
        problem(field(25, string_schema()).repeat(VALUES_MAX / 7)),
        None
    );
}

proptest! {
    #[test]
    fn nested_lists_maps_and_objects_come_through(levels in proptest::collection::vec(0..3, 0..20)) {
        let mut encoded = string_schema();
        let mut expected = json!({"type": "string"});
        for level in levels {
            (encoded, expected) = match level {
                0 => (field(24, field(1, encoded)), json!({"items": expected})),
                1 => (field(30, field(2, encoded)), json!({"additionalProperties": expected})),
                _ => (field(29, entry("items", encoded)), json!({"properties": {"items": expected}})),
            };
        }
        prop_assert_eq!(decode_schema(&encoded), Ok(expected));
    }
}
