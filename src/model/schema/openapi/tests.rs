use super::protobuf::encode;
use super::*;

/// The schema of one type. Only metadata keeps its descriptions.
fn schema(version: Version, api_version: &str, name: &str) -> Value {
    let mut definitions = Definitions::new(version);
    definitions.reference(api_version, name);
    let wanted = definition_name(api_version, name);
    let mut schemas = definitions.schemas();
    let mut schema = schemas.find(|(name, _)| *name == wanted).unwrap().1;
    let properties = schema
        .get_mut("properties")
        .and_then(Value::as_object_mut)
        .filter(|_| name != "ObjectMeta");
    for property in properties.into_iter().flat_map(|all| all.values_mut()) {
        property.as_object_mut().unwrap().remove("description");
    }
    schema
}

/// A definition with everything that it refers to.
fn schemas(version: Version, api_version: &str, name: &str) -> BTreeMap<String, Value> {
    let mut definitions = Definitions::new(version);
    definitions.reference(api_version, name);
    definitions.schemas().collect()
}

#[test]
fn container_port() {
    let protocol = json!({"type": "string", "enum": ["SCTP", "TCP", "UDP"], "default": "TCP"});
    let mut expected = json!({
        "type": "object",
        "required": ["containerPort"],
        "properties": {
            "containerPort": {"type": "integer", "format": "int32", "default": 0},
            "hostIP": {"type": "string"},
            "hostPort": {"type": "integer", "format": "int32"},
            "name": {"type": "string"},
            "protocol": protocol,
        },
    });
    assert_eq!(schema(Version::V3, "v1", "ContainerPort"), expected);
    for name in ["containerPort", "protocol"] {
        let property = expected["properties"][name].as_object_mut().unwrap();
        property.remove("default");
    }
    assert_eq!(schema(Version::V2, "v1", "ContainerPort"), expected);
}

#[test]
fn deployment() {
    let part = |name: &str| json!({"allOf": [{"$ref": format!("#/components/schemas/{name}")}], "default": {}});
    let mut expected = json!({
        "type": "object",
        "required": ["spec"],
        "properties": {
            "apiVersion": {"type": "string"},
            "kind": {"type": "string"},
            "metadata": part("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"),
            "spec": part("io.k8s.api.apps.v1.DeploymentSpec"),
            "status": part("io.k8s.api.apps.v1.DeploymentStatus"),
        },
        "x-kubernetes-group-version-kind": [{"group": "apps", "version": "v1", "kind": "Deployment"}],
    });
    let deployment = schema(Version::V3, "apps/v1", "Deployment");
    assert_eq!(deployment, expected);
    for (name, definition) in [
        (
            "metadata",
            "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta",
        ),
        ("spec", "io.k8s.api.apps.v1.DeploymentSpec"),
        ("status", "io.k8s.api.apps.v1.DeploymentStatus"),
    ] {
        expected["properties"][name] = json!({"$ref": format!("#/definitions/{definition}")});
    }
    assert_eq!(schema(Version::V2, "apps/v1", "Deployment"), expected);
    let spec = schema(Version::V2, "apps/v1", "DeploymentSpec");
    let strategy = json!({
        "$ref": "#/definitions/io.k8s.api.apps.v1.DeploymentStrategy",
        "x-kubernetes-patch-strategy": "retainKeys",
    });
    assert_eq!(spec["properties"]["strategy"], strategy);
}

#[test]
fn object_meta() {
    let meta = schema(Version::V3, META, "ObjectMeta");
    let time = json!({"allOf": [{"$ref": "#/components/schemas/io.k8s.apimachinery.pkg.apis.meta.v1.Time"}]});
    let owners = json!({
        "type": "array",
        "items": {"$ref": "#/components/schemas/io.k8s.apimachinery.pkg.apis.meta.v1.OwnerReference"},
        "x-kubernetes-list-map-keys": ["uid"],
        "x-kubernetes-list-type": "map",
        "x-kubernetes-patch-merge-key": "uid",
        "x-kubernetes-patch-strategy": "merge",
    });
    let finalizers = json!({
        "type": "array",
        "items": {"type": "string"},
        "x-kubernetes-list-type": "set",
        "x-kubernetes-patch-strategy": "merge",
    });
    let labels = json!({"type": "object", "additionalProperties": {"type": "string"}});
    for (name, mut expected) in [
        ("creationTimestamp", time),
        ("generation", json!({"type": "integer", "format": "int64"})),
        ("labels", labels),
        ("finalizers", finalizers),
        ("ownerReferences", owners),
    ] {
        expected["description"] = description(name).unwrap().into();
        assert_eq!(meta["properties"][name], expected, "{name}");
    }
    // Metadata is part of an object, not one itself.
    for absent in ["required", "x-kubernetes-group-version-kind"] {
        assert_eq!(meta.get(absent), None, "{absent}");
    }
    assert_eq!(meta["properties"].as_object().unwrap().len(), 15);
    let entry = schema(Version::V2, META, "ManagedFieldsEntry");
    let fields = json!({"$ref": "#/definitions/io.k8s.apimachinery.pkg.apis.meta.v1.FieldsV1"});
    assert_eq!(entry["properties"]["fieldsV1"], fields);
}

#[test]
fn pod_spec() {
    let spec = schema(Version::V3, "v1", "PodSpec");
    assert_eq!(spec["required"], json!(["containers"]));
    let items =
        |name: &str| json!({"$ref": format!("#/components/schemas/io.k8s.api.core.v1.{name}")});
    let volumes = json!({
        "type": "array",
        "items": items("Volume"),
        "x-kubernetes-list-map-keys": ["name"],
        "x-kubernetes-list-type": "map",
        "x-kubernetes-patch-merge-key": "name",
        "x-kubernetes-patch-strategy": "merge,retainKeys",
    });
    let tolerations = json!({
        "type": "array",
        "items": items("Toleration"),
        "x-kubernetes-list-type": "atomic",
    });
    let node_selector = json!({
        "type": "object",
        "additionalProperties": {"type": "string"},
        "x-kubernetes-map-type": "atomic",
    });
    let overhead = json!({
        "type": "object",
        "additionalProperties": {"$ref": "#/components/schemas/io.k8s.apimachinery.pkg.api.resource.Quantity"},
    });
    for (name, expected) in [
        ("volumes", volumes),
        ("tolerations", tolerations),
        ("nodeSelector", node_selector),
        ("overhead", overhead),
        ("affinity", json!({"allOf": [items("Affinity")]})),
        ("hostNetwork", json!({"type": "boolean"})),
        (
            "restartPolicy",
            json!({"type": "string", "enum": ["Always", "Never", "OnFailure"]}),
        ),
    ] {
        assert_eq!(spec["properties"][name], expected, "{name}");
    }
}

#[test]
fn service_spec() {
    let spec = schema(Version::V2, "v1", "ServiceSpec");
    let ports = json!({
        "type": "array",
        "items": {"$ref": "#/definitions/io.k8s.api.core.v1.ServicePort"},
        "x-kubernetes-list-map-keys": ["port", "protocol"],
        "x-kubernetes-list-type": "map",
        "x-kubernetes-patch-merge-key": "port",
        "x-kubernetes-patch-strategy": "merge",
    });
    assert_eq!(spec["properties"]["ports"], ports);
    let types = json!(["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"]);
    assert_eq!(spec["properties"]["type"]["enum"], types);
    assert_eq!(spec.get("required"), None);
}

#[test]
fn quantities_and_ports_may_be_numbers() {
    let quantity = "io.k8s.apimachinery.pkg.api.resource.Quantity";
    let port = "io.k8s.apimachinery.pkg.util.intstr.IntOrString";
    let all = schemas(Version::V3, "v1", "Pod");
    assert_eq!(
        all[quantity],
        json!({"oneOf": [{"type": "string"}, {"type": "number"}]})
    );
    assert_eq!(
        all[port],
        json!({"format": "int-or-string", "oneOf": [{"type": "integer"}, {"type": "string"}]})
    );
    let all = schemas(Version::V2, "v1", "Pod");
    assert_eq!(all[quantity], json!({"type": "string"}));
    assert_eq!(
        all[port],
        json!({"type": "string", "format": "int-or-string"})
    );
}

#[test]
fn values_with_spaces_and_zero_defaults() {
    let request = schema(
        Version::V3,
        "certificates.k8s.io/v1",
        "CertificateSigningRequestSpec",
    );
    let usages = request["properties"]["usages"]["items"]["enum"]
        .as_array()
        .unwrap();
    assert!(usages.len() == 23 && usages.contains(&"digital signature".into()));
    let host_path = schema(Version::V3, "v1", "HostPathVolumeSource");
    assert_eq!(host_path["properties"]["type"]["enum"][0], "");
    let reference = schema(Version::V3, "v1", "LocalObjectReference");
    assert_eq!(
        reference["properties"]["name"],
        json!({"type": "string", "default": ""})
    );
}

#[test]
fn lists_and_kinds_without_description() {
    let list = schema(Version::V2, "v1", "PodList");
    assert_eq!(
        list["properties"]["items"]["items"]["$ref"],
        "#/definitions/io.k8s.api.core.v1.Pod"
    );
    assert_eq!(
        list["x-kubernetes-group-version-kind"][0]["kind"],
        "PodList"
    );
    let metrics = schema(Version::V3, "metrics.k8s.io/v1beta1", "NodeMetrics");
    assert_eq!(metrics["x-kubernetes-preserve-unknown-fields"], true);
}

#[test]
fn all_references_are_defined() {
    for version in [Version::V2, Version::V3] {
        for (api_version, name) in [
            ("v1", "PodList"),
            ("apps/v1", "StatefulSetList"),
            ("metrics.k8s.io/v1beta1", "PodMetricsList"),
            (META, "DeleteOptions"),
        ] {
            let all = schemas(version, api_version, name);
            let text = json!(all).to_string();
            let references = text.split("\"$ref\":\"").skip(1);
            let mut found = 0;
            for reference in references {
                let target = reference.split('"').next().unwrap();
                let target = target.rsplit('/').next().unwrap();
                assert!(all.contains_key(target), "{name}: {target}");
                found += 1;
            }
            assert!(found > 0, "{name}");
        }
    }
}

#[test]
fn protobuf_has_upstreams_field_numbers() {
    let schema = json!({"type": "string", "x-a": ["b"]});
    let encoded = encode(&json!({"swagger": "2.0", "definitions": {"A": schema}}));
    let expected = [
        b"\x0a\x032.0".as_slice(),
        // `definitions` with one `NamedSchema`
        b"\x4a\x23\x0a\x21\x0a\x01A\x12\x1c",
        // `type`
        b"\xb2\x01\x08\x0a\x06string",
        // `vendor_extension`
        b"\xfa\x01\x0e\x0a\x03x-a\x12\x07\x12\x05[\"b\"]",
    ];
    assert_eq!(encoded, expected.concat());
}

/// Custom resources have more fields than built-in types.
#[test]
fn protobuf_has_numbers_and_descriptions() {
    let schema =
        json!({"description": "d", "maximum": 1.5, "maxLength": 300, "additionalProperties": true});
    let encoded = encode(&json!({"definitions": {"A": schema}}));
    let expected = [
        b"\x4a\x1b\x0a\x19\x0a\x01A\x12\x14".as_slice(),
        b"\x22\x01d",
        b"\x39\0\0\0\0\0\0\xf8\x3f",
        b"\x58\xac\x02",
        b"\xaa\x01\x02\x10\x01",
    ];
    assert_eq!(encoded, expected.concat());
}

/// All strings in a value, except in extensions, whose text protobuf has as a whole.
fn strings(value: &Value, into: &mut Vec<String>) {
    match value {
        Value::String(text) => into.push(text.clone()),
        Value::Array(items) => items.iter().for_each(|item| strings(item, into)),
        Value::Object(fields) => {
            for (name, value) in fields {
                if name.starts_with("x-") {
                    into.push(value.to_string());
                } else {
                    strings(value, into);
                }
            }
        }
        _ => {}
    }
}

#[test]
fn protobuf_has_everything_in_a_schema() {
    for (name, schema) in schemas(Version::V2, "apps/v1", "StatefulSetList") {
        let mut expected = Vec::new();
        strings(&schema, &mut expected);
        let encoded = encode(&json!({"definitions": {name: schema}}));
        for text in expected.iter().filter(|text| !text.is_empty()) {
            let mut parts = encoded.windows(text.len());
            assert!(parts.any(|part| part == text.as_bytes()), "{text}");
        }
    }
}
