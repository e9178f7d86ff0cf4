//! Finds the pods of a release's objects, and marks them with checksums. No I/O.

use crate::channel::SignedImage;
use coracle_diagnosis::problem::ObjectName;
use coracle_manifests::manifest::ObjectId;
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_oci::Reference;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A checksum of the release's ConfigMaps and Secrets that the pods use. It restarts the pods when those change.
/// - On: Pod template
/// - Set by: A release; editor
/// - Section: Names that Coracle sets
const CONFIG_CHECKSUM: &str = "coracle.dev/config-checksum";
/// A checksum of the whole spec. A release replaces the object when it differs, and never repeats a Job that has
/// completed with it.
/// - On: Job, Pod
/// - Set by: A release; editor
/// - Section: Names that Coracle sets
const SPEC_CHECKSUM: &str = "coracle.dev/spec-checksum";
const CHECKSUM_DIGITS: usize = 32;

/// The fields by which volumes, projections and variables name an object, with its kind.
const REFERENCES: [(&str, [&str; 2]); 7] = [
    ("ConfigMap", ["configMap", "name"]),
    ("ConfigMap", ["configMapRef", "name"]),
    ("ConfigMap", ["configMapKeyRef", "name"]),
    ("Secret", ["secret", "secretName"]),
    ("Secret", ["secret", "name"]),
    ("Secret", ["secretRef", "name"]),
    ("Secret", ["secretKeyRef", "name"]),
];

pub fn checksum(value: &Value) -> String {
    let mut digits = coracle_manifests::checksum(std::slice::from_ref(value));
    digits.truncate(CHECKSUM_DIGITS);
    digits
}

pub fn template_pointer(object: &Value) -> Option<&'static str> {
    match (text(object, "/apiVersion"), text(object, "/kind")) {
        ("v1", "Pod") => Some(""),
        ("batch/v1", "CronJob") => Some("/spec/jobTemplate/spec/template"),
        ("batch/v1", "Job")
        | ("v1", "ReplicationController")
        | ("apps/v1", "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet") => {
            Some("/spec/template")
        }
        _ => None,
    }
}

/// The pod template of a workload, or a Pod itself.
pub fn template(object: &Value) -> Option<&Value> {
    object.pointer(template_pointer(object)?)
}

pub fn containers(template: &Value) -> impl Iterator<Item = &Value> {
    list(template, "/spec/initContainers")
        .iter()
        .chain(list(template, "/spec/containers"))
}

pub fn is_job(id: &ObjectId) -> bool {
    id.kind == "Job" && id.group() == "batch"
}

/// Only a release's Jobs and Pods have one.
pub fn spec_checksum(object: &Value) -> Option<&str> {
    object
        .field(["metadata", "annotations", SPEC_CHECKSUM])
        .as_str()
}

/// Recognises a Job that has no checksum, whatever defaults and digests were added to it.
pub fn job_outline(job: &Value, signed: &[SignedImage]) -> String {
    let outline = |container: &Value| {
        let image = text(container, "/image");
        let tagged = signed
            .iter()
            .find(|signed| signed.reference() == image)
            .map_or(image, |signed| &signed.name);
        let image = Reference::parse(tagged)
            .ok()
            .map(|name| name.display_name());
        let variables: Vec<_> = list(container, "/env")
            .iter()
            .map(|variable| [text(variable, "/name"), text(variable, "/value")])
            .collect();
        json!([
            image,
            list(container, "/command"),
            list(container, "/args"),
            variables
        ])
    };
    let containers: Vec<Value> = template(job)
        .into_iter()
        .flat_map(containers)
        .map(outline)
        .collect();
    checksum(&json!([name_of(&ObjectId::of(job)), containers]))
}

fn references<'a>(
    template: &'a Value,
    namespace: &'a str,
) -> impl Iterator<Item = ObjectName> + 'a {
    let volumes = list(template, "/spec/volumes");
    let projections = volumes
        .iter()
        .flat_map(|volume| list(volume, "/projected/sources"));
    let variables = containers(template).flat_map(|container| {
        let single = list(container, "/env")
            .iter()
            .map(|variable| variable.field("valueFrom"));
        single.chain(list(container, "/envFrom"))
    });

    volumes
        .iter()
        .chain(projections)
        .chain(variables)
        .flat_map(move |source| {
            REFERENCES.into_iter().filter_map(move |(kind, path)| {
                Some(ObjectName::new(
                    kind,
                    namespace,
                    source.field(path).as_str()?,
                ))
            })
        })
}

/// Makes pods restart when their configuration changes. `salt` keeps readers of pods from guessing Secrets.
pub fn add_checksums(objects: &mut [Value], salt: &[u8]) {
    let configuration: BTreeMap<ObjectName, String> = objects
        .iter()
        .filter(|object| matches!(text(object, "/kind"), "ConfigMap" | "Secret"))
        .map(|object| {
            let content = ["data", "binaryData", "stringData"].map(|field| object.field(field));
            (
                name_of(&ObjectId::of(object)),
                checksum(&json!([salt, content])),
            )
        })
        .collect();

    for object in objects {
        let name = name_of(&ObjectId::of(object));
        let Some(template) =
            template_pointer(object).and_then(|pointer| object.pointer_mut(pointer))
        else {
            continue;
        };

        let used: Vec<&String> = references(template, &name.namespace)
            .filter_map(|name| configuration.get(&name))
            .collect();
        if !used.is_empty() {
            template.set(
                ["metadata", "annotations", CONFIG_CHECKSUM],
                checksum(&json!(used)),
            );
        }
        if matches!(name.kind.as_str(), "Job" | "Pod") {
            let whole = checksum(&json!([name, used, object.field("spec")]));
            object.set(["metadata", "annotations", SPEC_CHECKSUM], whole);
        }
    }
}

pub fn name_of(id: &ObjectId) -> ObjectName {
    name(&id.kind, &id.namespace, &id.name)
}

/// Objects are compared by these names, in which a missing namespace is `default`.
pub fn name(kind: &str, namespace: &str, name: &str) -> ObjectName {
    ObjectName::new(
        kind,
        if namespace.is_empty() {
            "default"
        } else {
            namespace
        },
        name,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_from_before_digests_is_recognised() {
        let signed = SignedImage {
            name: "docker.io/library/shop:1".to_owned(),
            digest: format!("sha256:{:064}", 0),
            platforms: Vec::new(),
        };
        let job = |image: &str| json!({"apiVersion": "batch/v1", "kind": "Job", "spec": {"template": {"spec": {"containers": [{"image": image}]}}}});

        let bound = job_outline(&job(&signed.reference()), &[signed]);
        assert_eq!(bound, job_outline(&job("shop:1"), &[]));
        assert_ne!(bound, job_outline(&job("shop:2"), &[]));
    }

    #[test]
    fn a_template_changes_with_the_configuration_that_it_uses() {
        let name = json!({"name": "a"});
        for (kind, spec, restarts) in [
            ("ConfigMap", json!({"volumes": [{"configMap": name}]}), true),
            ("Secret", json!({"volumes": [{"configMap": name}]}), false),
            (
                "Secret",
                json!({"volumes": [{"secret": {"secretName": "a"}}]}),
                true,
            ),
            (
                "Secret",
                json!({"volumes": [{"projected": {"sources": [{"secret": name}]}}]}),
                true,
            ),
            (
                "ConfigMap",
                json!({"initContainers": [{"envFrom": [{"configMapRef": name}]}]}),
                true,
            ),
            (
                "Secret",
                json!({"containers": [{"env": [{"valueFrom": {"secretKeyRef": name}}]}]}),
                true,
            ),
        ] {
            let [first, second] = ["1", "2"].map(|value| {
                let mut objects = [
                    json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"template": {"spec": spec}}}),
                    json!({"kind": kind, "metadata": {"name": "a", "namespace": "default"}, "data": {"k": value}}),
                ];
                add_checksums(&mut objects, b"salt");
                objects[0].clone()
            });
            assert_eq!(first != second, restarts, "{kind} {spec}");
        }
    }
}
