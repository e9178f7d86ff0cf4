use super::*;
use crate::built_in;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

fn check(api_version: &str, kind: &str, mut object: Value) -> (Problems, Value) {
    let Some(kind) = built_in::kind(api_version, kind) else {
        panic!("no kind {kind}");
    };
    let problems = normalize(kind, &mut object);
    (problems, object)
}

/// The pod with this container, in canonical form.
fn container(container: Value) -> Value {
    let pod = json!({"spec": {"containers": [container]}});
    let (problems, mut pod) = check("v1", "Pod", pod);
    assert_eq!(problems, Problems::default());
    pod["spec"]["containers"][0].take()
}

#[test]
fn finds_wrong_types_and_unknown_fields() {
    let pod = |container: Value| json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": {"containers": [container]}});
    let (wrong, _) = check("v1", "Pod", pod(json!({"ports": [{"containerPort": "x"}]})));
    let problem = "invalid value: a string, expected an int32";
    assert_eq!(
        wrong.wrong_type,
        Some((
            "spec.containers[0].ports[0].containerPort".into(),
            problem.into()
        ))
    );
    let (unknown, cleaned) = check("v1", "Pod", pod(json!({"imagee": "x", "image": null})));
    assert_eq!(unknown.unknown, ["spec.containers[0].imagee"]);
    assert_eq!(cleaned["spec"]["containers"][0].get("imagee"), None);
    let table = [
        ("ConfigMap", json!({"data": {"a": 1}}), "data.a"),
        (
            "ConfigMap",
            json!({"binaryData": {"a": "?"}}),
            "binaryData.a",
        ),
        (
            "ConfigMap",
            json!({"metadata": {"labels": []}}),
            "metadata.labels",
        ),
        (
            "ConfigMap",
            json!({"metadata": {"creationTimestamp": "now"}}),
            "metadata.creationTimestamp",
        ),
        ("ConfigMap", json!({"kind": 1}), "kind"),
        (
            "Pod",
            json!({"spec": {"priority": 3_000_000_000_u32}}),
            "spec.priority",
        ),
        ("Pod", json!({"spec": {"priority": 1.5}}), "spec.priority"),
        (
            "Pod",
            json!({"spec": {"overhead": {"memory": "1GB"}}}),
            "spec.overhead.memory",
        ),
        ("ConfigMap", json!(3), ""),
    ];
    for (kind, object, path) in table {
        let wrong = check("v1", kind, object.clone()).0.wrong_type;
        assert_eq!(
            wrong.map(|(path, _)| path).as_deref(),
            Some(path),
            "{object}"
        );
    }
}

#[test]
fn empty_values_vanish_or_stay_as_in_go() {
    let given = json!({
        "name": "a", "image": "", "command": [], "args": ["b", null], "tty": false, "ports": null,
        "env": [{"name": "A", "value": ""}], "securityContext": {"privileged": false, "capabilities": {"add": []}},
        "resources": {"limits": {}},
    });
    let want = json!({
        "name": "a", "args": ["b", ""], "env": [{"name": "A"}], "resources": {},
        "securityContext": {"capabilities": {}, "privileged": false},
    });
    assert_eq!(container(given), want);
    let (_, role) = check(
        "rbac.authorization.k8s.io/v1",
        "Role",
        json!({"metadata": {"annotations": {"a": null}}}),
    );
    assert_eq!(
        role,
        json!({"metadata": {"annotations": {"a": ""}}, "rules": null})
    );
    let claim = json!({"spec": {"ephemeral": null, "volumeClaimTemplates": [{}]}});
    let (_, set) = check("apps/v1", "StatefulSet", claim);
    let template = json!({"metadata": {}, "spec": {"resources": {}}, "status": {}});
    assert_eq!(set["spec"]["volumeClaimTemplates"], json!([template]));
    assert_eq!(
        set["spec"]["template"],
        json!({"metadata": {}, "spec": {"containers": null}})
    );
}

#[test]
fn values_are_canonical() {
    let lease = |time: &str| {
        let lease = json!({"spec": {"renewTime": time}});
        let (problems, mut lease) = check("coordination.k8s.io/v1", "Lease", lease);
        (
            problems.wrong_type.is_none(),
            lease["spec"]["renewTime"].take(),
        )
    };
    let utc = json!("2024-01-01T00:00:00.123456Z");
    assert_eq!(lease("2024-01-01T02:00:00.123456+02:00"), (true, utc));
    for time in ["2024-01-01T00:00:00Z", "2024-01-01T00:00:00.123Z", "now"] {
        assert!(!lease(time).0, "{time}");
    }
    let limits =
        json!({"resources": {"limits": {"memory": "2048Ki", "cpu": 0.5}, "requests": {"cpu": 1}}});
    assert_eq!(
        container(limits)["resources"],
        json!({"limits": {"cpu": "500m", "memory": "2Mi"}, "requests": {"cpu": "1"}})
    );
    for (given, want) in [
        ("1e3", "1e3"),
        ("1500e-3", "1500e-3"),
        ("1E", "1E"),
        ("10E2", "1e3"),
    ] {
        let limits = json!({"resources": {"limits": {"memory": given}}});
        assert_eq!(container(limits)["resources"]["limits"]["memory"], want);
    }
}

#[test]
fn added_values_are_bounded() {
    let statuses = vec![json!({}); 300_000];
    let pod = json!({"status": {"containerStatuses": statuses}});
    let (problems, _) = check("v1", "Pod", pod);
    assert!(problems.wrong_type.is_some());
}

#[test]
fn fields_have_the_order_of_upstream() {
    let secret = json!({"type": "Opaque", "data": {"b": "Yg==", "a": "YQ=="}, "metadata": {"namespace": "x", "name": "a"}, "apiVersion": "v1", "kind": "Secret"});
    let (_, secret) = check("v1", "Secret", secret);
    let text = r#"{"kind":"Secret","apiVersion":"v1","metadata":{"name":"a","namespace":"x"},"data":{"a":"YQ==","b":"Yg=="},"type":"Opaque"}"#;
    assert_eq!(secret.to_string(), text);
}

#[test]
fn a_canonical_object_stays_the_same() {
    for kind in ["Pod", "Service", "Node", "PersistentVolume", "Event"] {
        let (_, once) = check("v1", kind, json!({"spec": {"containers": [{}]}}));
        let (problems, twice) = check("v1", kind, once.clone());
        assert_eq!((problems.wrong_type, twice), (None, once), "{kind}");
    }
}

/// A value of a type. The choices decide which fields it has, and which values are null, empty or of the wrong type.
fn sample(of: Type<'_>, choices: &mut impl Iterator<Item = u8>) -> Value {
    let choice = choices.next().unwrap_or_default();
    if choice < 8 {
        return Value::Null;
    } else if choice == u8::MAX {
        return json!({"a": [1.5, "b"]});
    }
    let pick = |values: &[Value]| values[usize::from(choice) % values.len()].clone();
    match of.shape() {
        Shape::Struct(known) => {
            let mut object = Map::new();
            for field in known.fields() {
                if choices
                    .next()
                    .is_some_and(|choice| choice.is_multiple_of(2))
                {
                    object.insert(field.name().to_owned(), sample(field.value_type(), choices));
                }
            }
            Value::Object(object)
        }
        Shape::List(item, _) => (0..choice % 4).map(|_| sample(item, choices)).collect(),
        Shape::Map(inner) => (0..choice % 3)
            .map(|key| (format!("key{}", 3 - key), sample(inner, choices)))
            .collect(),
        Shape::Scalar(scalar) => match scalar {
            Scalar::Bool => choice.is_multiple_of(2).into(),
            Scalar::Int32 | Scalar::Int64 => pick(&[0.into(), 80.into(), (-1).into()]),
            Scalar::Float64 => pick(&[0.into(), 1.5.into()]),
            Scalar::String => pick(&["".into(), "a".into()]),
            Scalar::Bytes => pick(&["".into(), "YQ==".into()]),
            Scalar::Time => pick(&[
                "2024-01-01T00:00:00Z".into(),
                "2024-01-01T02:00:00.5+02:00".into(),
            ]),
            Scalar::MicroTime => "2024-01-01T02:00:00.123456+02:00".into(),
            Scalar::Quantity => pick(&["0".into(), 0.5.into(), "2048Ki".into(), "1e3".into()]),
            Scalar::IntOrString => pick(&[0.into(), 80.into(), "".into(), "http".into()]),
            Scalar::Strings => json!(["a"]),
            Scalar::Any => json!({"b": null, "a": []}),
        },
    }
}

/// JSON whose keys are often those of fields.
fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        ".{0,8}".prop_map(Value::from),
    ];
    leaf.prop_recursive(5, 64, 6, |inner| {
        let key = prop_oneof![
            Just("metadata"),
            Just("spec"),
            Just("template"),
            Just("containers"),
            Just("resources"),
            Just("limits"),
            Just("labels"),
            Just("kind"),
        ];
        let key = key.prop_map(str::to_owned);
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            proptest::collection::btree_map(key, inner, 0..6)
                .prop_map(|fields| fields.into_iter().collect()),
        ]
    })
}

/// Normalizes an object twice. The second time changes nothing, unless a value has the wrong type.
fn check_twice((api_version, kind): (&str, &str), object: Value) -> Result<(), TestCaseError> {
    let (problems, once) = check(api_version, kind, object);
    if problems.wrong_type.is_none() {
        let (problems, twice) = check(api_version, kind, once.clone());
        prop_assert_eq!(problems, Problems::default());
        prop_assert_eq!(twice.to_string(), once.to_string());
    }
    Ok(())
}

const KINDS: [(&str, &str); 7] = [
    ("v1", "Event"),
    ("v1", "Pod"),
    ("v1", "Service"),
    ("apps/v1", "ControllerRevision"),
    ("apps/v1", "StatefulSet"),
    ("authorization.k8s.io/v1", "SubjectAccessReview"),
    ("coordination.k8s.io/v1", "Lease"),
];

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_json_is_normalized_once(kind in proptest::sample::select(&KINDS), object in any_json()) {
        check_twice(kind, object)?;
    }

    #[test]
    fn objects_are_normalized_once(
        kind in proptest::sample::select(&KINDS),
        choices in proptest::collection::vec(any::<u8>(), 0..2000),
    ) {
        let Some(of) = built_in::kind(kind.0, kind.1) else {
            panic!("no kind {kind:?}");
        };
        check_twice(kind, sample(of, &mut choices.into_iter()))?;
    }
}
