use crate::testing::{compiled, definition, lines, widget};
use crate::{Definition, Version};
use serde_json::{Value, json};

/// The errors of an update of `spec`.
fn update(version: &Version, old: &Value, new: &Value) -> Vec<String> {
    let (old, new) = (widget(old.clone()), widget(new.clone()));
    lines(&version.validate(&new, Some(&old)))
}

#[test]
fn metadata_of_the_wrong_type_is_refused() {
    let template = json!({"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true});
    let definition = compiled(&json!({"type": "object", "properties": {"template": template}}));
    let definition = definition.unwrap();
    let prune = |mut object: Value| definition.versions[0].prune(&mut object).wrong_type;
    let problem =
        "json: cannot unmarshal number into Go struct field ObjectMeta.labels of type string";
    let mut object = widget(json!({}));
    object["metadata"]["labels"] = json!({"a": 1});
    assert_eq!(prune(object), Some((String::new(), problem.to_owned())));
    let template = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"labels": {"a": 1}}});
    let (field, text) = prune(widget(json!({"template": template}))).unwrap();
    assert_eq!(field, "spec.template.metadata");
    let shown = r#"map[string]interface {}{"labels":map[string]interface {}{"a":1}}"#;
    assert_eq!(text, format!("Invalid value: {shown}: {problem}"));
}

#[test]
fn wrong_values_may_stay_unchanged() {
    let definition = compiled(&json!({"type": "object", "properties": {
        "size": {"type": "integer", "maximum": 5},
        "name": {"type": "string"},
        "even": {"type": "integer", "x-kubernetes-validations": [{"rule": "self % 2 == 0", "message": "must be even"}]},
    }}))
    .unwrap();
    let version = &definition.versions[0];
    let old = json!({"size": 9, "name": "a", "even": 1});
    let errors = update(version, &old, &json!({"size": 9, "name": "b", "even": 1}));
    assert_eq!(errors, [""; 0]);
    let want = [
        "spec.size: Invalid value: 8: spec.size in body should be less than or equal to 5",
        "spec.even: Invalid value: \"integer\": must be even",
    ];
    let errors = update(version, &old, &json!({"size": 8, "name": "a", "even": 3}));
    assert_eq!(errors, want);
}

#[test]
fn transition_rules_compare_with_the_old_value() {
    let fixed = json!([{"rule": "self == oldSelf", "message": "place is fixed"}]);
    let grows = json!([{"rule": "self >= oldSelf", "message": "size only grows"}]);
    let definition = compiled(&json!({"type": "object", "properties": {
        "place": {"type": "string", "x-kubernetes-validations": fixed},
        "size": {"type": "integer", "x-kubernetes-validations": grows},
    }}))
    .unwrap();
    let version = &definition.versions[0];
    let object = widget(json!({"place": "here", "size": 5}));
    assert_eq!(version.validate(&object, None), []);
    for (old, new, want) in [
        (
            json!({"size": 5}),
            json!({"size": 4}),
            &["spec.size: Invalid value: \"integer\": size only grows"][..],
        ),
        (
            json!({"place": "here"}),
            json!({"place": "there"}),
            &["spec.place: Invalid value: \"string\": place is fixed"],
        ),
        (json!({"size": 5}), json!({"size": 6, "place": "here"}), &[]),
        (json!({"place": "here"}), json!({}), &[]),
    ] {
        assert_eq!(update(version, &old, &new), want);
    }
}

#[test]
fn status_and_scale_are_checked() {
    let mut json =
        definition(&json!({"type": "object", "properties": {"replicas": {"type": "integer"}}}));
    let version = &mut json["spec"]["versions"][0];
    version["subresources"] = json!({"status": {}, "scale": {
        "specReplicasPath": ".spec.replicas",
        "statusReplicasPath": ".status.replicas",
        "labelSelectorPath": ".status.selector",
    }});
    let properties = json!({"ready": {"type": "boolean"}, "replicas": {"type": "integer"}});
    version["schema"]["openAPIV3Schema"]["properties"]["status"] =
        json!({"type": "object", "properties": properties});
    let definition = Definition::compile(&json).unwrap();
    let version = &definition.versions[0];
    let old = widget(json!({"replicas": -1}));
    assert_eq!(
        lines(&version.validate(&old, None)),
        [".spec.replicas: Invalid value: -1: should be a non-negative integer"]
    );
    let mut new = old.clone();
    new["status"] = json!({"ready": "soon", "replicas": -2, "selector": 3});
    assert_eq!(
        lines(&version.validate_status(&new, &old)),
        [
            r#"ready: Invalid value: "string": ready in body must be of type boolean: "string""#,
            ".status.replicas: Invalid value: -2: should be a non-negative integer",
            r#".status.selector: Invalid value: "": .status.selector accessor error: 3 is of the type int64, expected string"#,
        ]
    );
}
