//! Any definition and any object: bounded time and memory, and no panic.

use crate::testing::{compiled, definition, lines, widget};
use crate::{Definition, check_definition, default_definition, next_status, prepare_definition};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use serde_json::{Map, Value, json};

fn json_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        (-2..9i64).prop_map(Value::from),
        select(vec![
            "",
            "a",
            "x y",
            "^a",
            "v1",
            "self == 1",
            "é__",
            ".é['😀"
        ])
        .prop_map(Value::from),
        Just(json!(1.5)),
    ];
    leaf.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::from),
            object(select(vec!["a", "b", "c", "metadata", "kind"]), inner),
        ]
    })
}

fn object(
    names: impl Strategy<Value = &'static str>,
    values: impl Strategy<Value = Value>,
) -> impl Strategy<Value = Value> {
    let fields = vec((names, values), 0..4);
    fields.prop_map(|fields| {
        fields
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect::<Map<_, _>>()
            .into()
    })
}

/// Schemas that mostly make sense.
fn schema() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        select(vec!["string", "integer", "number", "boolean", "object"])
            .prop_map(|name| json!({"type": name})),
        Just(json!({"x-kubernetes-int-or-string": true})),
        Just(json!({"x-kubernetes-preserve-unknown-fields": true})),
    ];
    leaf.prop_recursive(4, 24, 4, |inner| {
        let properties = object(select(vec!["a", "b", "c", "metadata"]), inner.clone());
        let list_types = select(vec!["atomic", "set", "map"]);
        prop_oneof![
            3 => properties.prop_map(|properties| json!({"type": "object", "properties": properties})),
            1 => inner.clone().prop_map(|of| json!({"type": "object", "additionalProperties": of})),
            1 => (inner.clone(), list_types).prop_map(|(of, list_type)| json!({"type": "array", "items": of, "x-kubernetes-list-type": list_type, "x-kubernetes-list-map-keys": ["a"]})),
            2 => (inner, keyword(), json_value()).prop_map(|(mut schema, keyword, value)| {
                schema[keyword] = value;
                schema
            }),
        ]
    })
}

fn keyword() -> impl Strategy<Value = &'static str> {
    select(vec![
        "type",
        "properties",
        "additionalProperties",
        "items",
        "default",
        "enum",
        "format",
        "pattern",
        "required",
        "nullable",
        "minimum",
        "maximum",
        "minLength",
        "maxLength",
        "minItems",
        "maxItems",
        "multipleOf",
        "oneOf",
        "anyOf",
        "allOf",
        "not",
        "x-kubernetes-embedded-resource",
        "x-kubernetes-preserve-unknown-fields",
        "x-kubernetes-validations",
        "x-kubernetes-list-type",
        "x-kubernetes-list-map-keys",
    ])
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 512, ..ProptestConfig::default() })]

    #[test]
    fn objects_become_stable(schema in schema(), spec in json_value()) {
        let definition = definition(&schema);
        let errors = check_definition(&definition, None);
        let Ok(compiled) = Definition::compile(&definition) else {
            prop_assert!(!errors.is_empty());
            return Ok(());
        };
        let version = &compiled.versions[0];
        let mut object = widget(spec);
        let old = object.clone();
        if version.prune(&mut object).wrong_type.is_some() {
            return Ok(());
        }
        prop_assert_eq!(version.prune(&mut object).unknown, Vec::<String>::new());
        version.default(&mut object);
        let once = object.clone();
        version.default(&mut object);
        prop_assert_eq!(&object, &once);
        version.validate(&object, Some(&old));
        version.validate_status(&object, &old);
    }

    #[test]
    fn definitions_never_panic(
        mut definition in Just(definition(&json!({"type": "object"}))),
        pointer in select(vec![
            "", "/metadata", "/spec", "/spec/names", "/spec/names/plural", "/spec/versions", "/spec/versions/0",
            "/spec/versions/0/schema", "/spec/versions/0/schema/openAPIV3Schema", "/spec/conversion", "/status",
        ]),
        value in json_value(),
    ) {
        let old = definition.clone();
        *definition.pointer_mut(pointer).unwrap() = value;
        default_definition(&mut definition);
        prepare_definition(&mut definition, Some(&old));
        check_definition(&definition, Some(&old));
        next_status(&definition, &[&old], "now");
        if let Ok(compiled) = Definition::compile(&definition) {
            for version in &compiled.versions {
                version.validate(&old, None);
            }
        }
    }
}

/// Threads of the API server have 2 MiB of stack.
fn on_small_stack(test: fn()) {
    let thread = std::thread::Builder::new().stack_size(2 << 20);
    thread.spawn(test).unwrap().join().unwrap();
}

#[test]
fn deep_schemas_are_refused() {
    on_small_stack(|| {
        let nested = |depth| {
            (0..depth).fold(
                json!({"type": "string"}),
                |items, _| json!({"type": "array", "items": items}),
            )
        };
        let errors = check_definition(&definition(&nested(200)), None);
        let problem = "spec.versions: Forbidden: must not be nested more than 120 levels deep";
        assert_eq!(lines(&errors), [problem]);
        let deep = definition(&nested(100));
        assert_eq!(check_definition(&deep, None), []);
        let value = (0..100).fold(json!("a"), |value, _| json!([value]));
        let compiled = Definition::compile(&deep).unwrap();
        let mut object = widget(value);
        assert_eq!(compiled.versions[0].prune(&mut object).unknown, [""; 0]);
        assert_eq!(compiled.versions[0].validate(&object, None), []);
    });
}

#[test]
fn comparing_alternatives_is_bounded() {
    let branches: Vec<Value> = (0..2000)
        .map(|i| json!({"minimum": i, "maximum": i}))
        .collect();
    let schema = json!({"type": "array", "items": {"type": "integer", "anyOf": branches}});
    let compiled = compiled(&schema).unwrap();
    let errors = compiled.versions[0].validate(&widget(vec![1999; 100_000].into()), None);
    let problem = "it takes too long to compare the object with all alternatives of its schema";
    assert!(errors[0].message.ends_with(problem), "{errors:?}");
}

#[test]
fn costly_definitions_are_refused() {
    let with_fields = |count, field: &dyn Fn(usize) -> Value| {
        let fields: Map<_, _> = (0..count).map(|i| (format!("f{i}"), field(i))).collect();
        json!({"type": "object", "properties": fields})
    };
    let long_rule = json!({"rule": format!("{}true", "true&&".repeat(15_000))});
    let branches: Vec<Value> = (0..100)
        .map(|i| json!({"pattern": format!("(a{{30}}){{30}}{i}")}))
        .collect();
    for (schema, problem) in [
        (
            json!({"type": "string", "x-kubernetes-validations": vec![long_rule; 12]}),
            "steps for compiling",
        ),
        (
            json!({"type": "string", "pattern": "|".repeat(100_000)}),
            "expression too large",
        ),
        (
            with_fields(
                200,
                &|_| json!({"type": "string", "pattern": format!(r"\pL{{100}}(?{})", "i".repeat(16_000))}),
            ),
            "steps for compiling",
        ),
        (
            json!({"type": "string", "default": "a".repeat(1 << 20), "anyOf": branches}),
            "takes too long",
        ),
        (
            json!({"type": "integer", "enum": vec![0; 200_000]}),
            "more than 200000 JSON values",
        ),
        (
            with_fields(1001, &|_| json!({"x-kubernetes-embedded-resource": true})),
            "more than 1000 embedded",
        ),
        (
            json!({"type": "array", "x-kubernetes-list-map-keys": vec!["a"; 101]}),
            "more than 100 x-kubernetes-list-map-keys",
        ),
    ] {
        let errors = lines(&check_definition(&definition(&schema), None));
        assert!(
            errors.iter().any(|error| error.contains(problem)),
            "{problem}: {} errors",
            errors.len()
        );
    }
}

#[test]
fn a_stored_definition_above_a_limit_loads_and_can_be_deleted() {
    let mut stored = definition(&json!({"type": "string"}));
    let column = json!({"name": "A", "type": "string", "jsonPath": ".spec"});
    stored["spec"]["versions"][0]["additionalPrinterColumns"] = vec![column; 65].into();
    let problem =
        "spec.versions[0].additionalPrinterColumns: Too many: 65: must have at most 64 items";
    assert_eq!(lines(&check_definition(&stored, None)), [problem]);
    assert_eq!(
        Definition::compile(&stored).unwrap().versions[0]
            .columns
            .len(),
        64
    );
    let mut changed = stored.clone();
    changed["metadata"]["finalizers"] = json!([]);
    assert_eq!(check_definition(&changed, Some(&stored)), []);
    changed["spec"]["versions"][0]["served"] = false.into();
    assert_eq!(lines(&check_definition(&changed, Some(&stored))), [problem]);
}

#[test]
fn errors_about_large_values_are_bounded() {
    let branches: Vec<Value> = (0..20_000).map(|i| json!({"enum": [i]})).collect();
    let compiled = compiled(&json!({"type": "string", "anyOf": branches})).unwrap();
    let errors = compiled.versions[0].validate(&widget("a".repeat(20_000).into()), None);
    assert!(errors[0].message.contains("it takes too long"));
}
