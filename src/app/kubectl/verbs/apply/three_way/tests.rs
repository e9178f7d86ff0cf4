use super::*;

#[test]
fn patches_are_what_changed() {
    let container = |image: &str| json!({"name": "a", "image": image});
    // (description, last applied, modified, current, expected patch)
    let cases = [
        (
            "defaults of the server stay",
            json!({"spec": {"a": 1}}),
            json!({"spec": {"a": 1}}),
            json!({"spec": {"a": 1, "default": true}, "status": {"x": 1}}),
            json!({}),
        ),
        (
            "a changed field is set",
            json!({"spec": {"a": 1}}),
            json!({"spec": {"a": 2}}),
            json!({"spec": {"a": 1, "b": 1}}),
            json!({"spec": {"a": 2}}),
        ),
        (
            "a field gone from the manifest is removed",
            json!({"data": {"a": "1", "b": "2"}}),
            json!({"data": {"a": "1"}}),
            json!({"data": {"a": "1", "b": "2", "c": "3"}}),
            json!({"data": {"b": null}}),
        ),
        (
            "a field gone from both is left alone",
            json!({"data": {"b": "2"}}),
            json!({"data": {}}),
            json!({"data": {}}),
            json!({}),
        ),
        (
            "null asks for removal once",
            json!({}),
            json!({"spec": {"a": null, "b": null}}),
            json!({"spec": {"a": 1}}),
            json!({"spec": {"a": null}}),
        ),
        (
            "nulls in new values mean nothing",
            json!({}),
            json!({"spec": {"a": {"b": null, "c": 1}}}),
            json!({"spec": {}}),
            json!({"spec": {"a": {"c": 1}}}),
        ),
        (
            "containers merge by name",
            json!({"spec": {"containers": [container("x"), {"name": "old"}]}}),
            json!({"spec": {"containers": [container("y"), {"name": "new", "image": "n"}]}}),
            json!({"spec": {"containers": [{"name": "a", "image": "x", "imagePullPolicy": "Always"}, {"name": "old"}, {"name": "injected"}]}}),
            json!({"spec": {"containers": [{"name": "a", "image": "y"}, {"name": "new", "image": "n"}, {"$patch": "delete", "name": "old"}],
                "$setElementOrder/containers": [{"name": "a"}, {"name": "new"}]}}),
        ),
        (
            "a container's fields are removed too",
            json!({"spec": {"containers": [{"name": "a", "env": [{"name": "E", "value": "1"}], "tty": true}]}}),
            json!({"spec": {"containers": [{"name": "a", "env": []}]}}),
            json!({"spec": {"containers": [{"name": "a", "env": [{"name": "E", "value": "1"}], "tty": true}]}}),
            json!({"spec": {"containers": [{"env": [{"$patch": "delete", "name": "E"}], "tty": null, "name": "a"}],
                "$setElementOrder/containers": [{"name": "a"}]}}),
        ),
        (
            "commands are one value",
            json!({"spec": {"containers": [{"name": "a", "command": ["x", "y"]}]}}),
            json!({"spec": {"containers": [{"name": "a", "command": ["x"]}]}}),
            json!({"spec": {"containers": [{"name": "a", "command": ["x", "y"]}]}}),
            json!({"spec": {"containers": [{"command": ["x"], "name": "a"}],
                "$setElementOrder/containers": [{"name": "a"}]}}),
        ),
        (
            "finalizers are a set",
            json!({"metadata": {"finalizers": ["a", "b"]}}),
            json!({"metadata": {"finalizers": ["b", "c"]}}),
            json!({"metadata": {"finalizers": ["a", "b", "controller"]}}),
            json!({"metadata": {"finalizers": ["c"], "$deleteFromPrimitiveList/finalizers": ["a"]}}),
        ),
        (
            "a type that changed is set whole",
            json!({"spec": {"a": [1]}}),
            json!({"spec": {"a": {"b": 1}}}),
            json!({"spec": {"a": [1]}}),
            json!({"spec": {"a": {"b": 1}}}),
        ),
    ];
    for (case, last, modified, current, expected) in cases {
        assert_eq!(
            patch(
                Some(&last),
                &of("v1", "Pod", modified),
                &of("v1", "Pod", current)
            ),
            expected,
            "{case}"
        );
    }
}

fn of(api_version: &str, kind: &str, mut object: Value) -> Value {
    object["apiVersion"] = api_version.into();
    object["kind"] = kind.into();
    object
}

/// Applying the patch with the server's own merge gives what the manifest says, also for fields with special merge
/// rules.
#[test]
fn patched_object_matches_manifest() {
    // (kind, last, modified, current, object after the patch)
    let cases = [
        (
            ("v1", "ServiceAccount"),
            json!({"imagePullSecrets": [{"name": "a"}]}),
            json!({"imagePullSecrets": [{"name": "a"}, {"name": "b"}]}),
            json!({"imagePullSecrets": [{"name": "a"}], "secrets": [{"name": "s"}]}),
            json!({"imagePullSecrets": [{"name": "a"}, {"name": "b"}], "secrets": [{"name": "s"}]}),
        ),
        (
            ("v1", "Pod"),
            json!({"spec": {"schedulingGates": [{"name": "a"}, {"name": "b"}]}}),
            json!({"spec": {"schedulingGates": [{"name": "b"}]}}),
            json!({"spec": {"schedulingGates": [{"name": "a"}, {"name": "b"}]}}),
            json!({"spec": {"schedulingGates": [{"name": "b"}]}}),
        ),
        (
            ("policy/v1", "PodDisruptionBudget"),
            json!({}),
            json!({"spec": {"selector": {"matchLabels": {"app": "b"}}}}),
            json!({"spec": {"selector": {"matchLabels": {"app": "a", "tier": "web"}}}}),
            json!({"spec": {"selector": {"matchLabels": {"app": "b"}}}}),
        ),
        (
            ("apps/v1", "Deployment"),
            json!({"spec": {"replicas": 1}}),
            json!({"spec": {"replicas": 1, "strategy": {"type": "Recreate"}}}),
            json!({"spec": {"replicas": 1, "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%"}}}}),
            json!({"spec": {"replicas": 1, "strategy": {"type": "Recreate"}}}),
        ),
        (
            ("v1", "Pod"),
            json!({}),
            json!({"spec": {"initContainers": [{"name": "b"}, {"name": "a"}]}}),
            json!({"spec": {"initContainers": [{"name": "a", "tty": true}, {"name": "b"}]}}),
            json!({"spec": {"initContainers": [{"name": "b"}, {"name": "a", "tty": true}]}}),
        ),
        (
            ("v1", "Service"),
            json!({}),
            json!({"spec": {"ports": [{"port": 80, "targetPort": 8080}]}}),
            json!({"spec": {"ports": [{"port": 80, "protocol": "TCP", "targetPort": 80}]}}),
            json!({"spec": {"ports": [{"port": 80, "protocol": "TCP", "targetPort": 8080}]}}),
        ),
        // Ports with the same merge key are replaced together.
        (
            ("v1", "Service"),
            json!({}),
            json!({"spec": {"ports": [{"port": 53, "protocol": "UDP"}, {"port": 53, "protocol": "TCP"}]}}),
            json!({"spec": {"ports": [{"port": 53, "protocol": "UDP"}]}}),
            json!({"spec": {"ports": [{"port": 53, "protocol": "UDP"}, {"port": 53, "protocol": "TCP"}]}}),
        ),
    ];
    for ((api_version, kind), last, modified, current, expected) in cases {
        let object = |value: Value| of(api_version, kind, value);
        let (modified, current, expected) = (object(modified), object(current), object(expected));
        let change = patch(Some(&last), &modified, &current);
        let media = patch_type(&modified).content_type();
        let after = coracle_schema::patch::apply(media, &current, change.to_string().as_bytes());
        assert_eq!(after, Ok(expected.clone()), "{change}");
        let again = patch(Some(&modified), &modified, &expected);
        assert!(is_empty(&again), "{modified} applied again: {again}");
    }
}

#[test]
fn without_strategic_merge_lists_are_values() {
    let boat = |value| of("boats.example.com/v1", "Boat", value);
    let modified = json!({"spec": {"containers": [{"name": "a"}]}});
    let current = boat(json!({"spec": {"containers": [{"name": "a", "x": 1}]}}));
    assert_eq!(patch(None, &boat(modified.clone()), &current), modified);
    assert!(is_empty(&patch(None, &current, &current)));
    assert_eq!(patch_type(&current), PatchType::Merge);
    assert_eq!(
        patch_type(&of("apps/v1", "Deployment", json!({}))),
        PatchType::StrategicMerge
    );
}

mod applied {
    //! A JSON merge patch made here, applied by the rules of RFC 7386, gives what the manifest says.
    use super::*;
    use proptest::prelude::*;

    fn tree() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            any::<u8>().prop_map(Value::from),
            "[a-c]{0,2}".prop_map(Value::from)
        ];
        let inner = leaf.prop_recursive(3, 24, 4, |inner| {
            prop::collection::btree_map("[a-d]", inner, 1..4)
                .prop_map(|map| Value::Object(map.into_iter().collect()))
        });
        prop::collection::btree_map("[a-d]", inner, 0..4)
            .prop_map(|map| Value::Object(map.into_iter().collect()))
    }

    fn covers(object: &Value, expected: &Value) -> bool {
        match (object, expected) {
            (Value::Object(object), Value::Object(wanted)) => wanted
                .iter()
                .all(|(key, value)| object.get(key).is_some_and(|have| covers(have, value))),
            (object, wanted) => object == wanted,
        }
    }

    proptest! {
        #[test]
        fn the_object_covers_the_manifest(last in tree(), modified in tree(), current in tree()) {
            let change = patch(Some(&last), &modified, &current);
            let mut object = current.clone();
            json_patch::merge(&mut object, &change);
            prop_assert!(covers(&object, &modified), "{change} on {current} gives {object}");
            prop_assert!(is_empty(&patch(Some(&modified), &modified, &object)));
        }
    }
}
