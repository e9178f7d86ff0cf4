//! `namespace`: moves all objects into one namespace.

use crate::field_path::{self, Missing};
use crate::resource::Resource;
use crate::resource_set::ResourceSet;
use anyhow::bail;
use serde_json::{Value, json};

pub fn apply(namespace: &str, set: &mut ResourceSet) -> Result<(), anyhow::Error> {
    if namespace.is_empty() {
        return Ok(());
    }
    for resource in set.all_mut() {
        resource.remember_id();
        if !resource.is_cluster_scoped() {
            resource.set_namespace(namespace);
        }
        change_other_fields(namespace, resource)?;
    }
    match set.duplicate() {
        Some(id) => bail!("namespace transformation produces ID conflict: {id}"),
        None => Ok(()),
    }
}

/// Fields besides `metadata.namespace` that name the namespace.
fn change_other_fields(namespace: &str, resource: &mut Resource) -> Result<(), anyhow::Error> {
    let (path, missing) = match (resource.group_version().0, resource.kind()) {
        ("", "Namespace") => {
            resource.set_name(namespace);
            return Ok(());
        }
        (_, "RoleBinding" | "ClusterRoleBinding") => {
            move_default_subjects(namespace, &mut resource.object);
            return Ok(());
        }
        ("apiregistration.k8s.io", "APIService") => ("spec/service/namespace", Missing::Create),
        ("apiextensions.k8s.io", "CustomResourceDefinition") => (
            "spec/conversion/webhook/clientConfig/service/namespace",
            Missing::Skip,
        ),
        _ => return Ok(()),
    };
    field_path::change(&mut resource.object, path, missing, &mut |value| {
        *value = json!(namespace);
        Ok(())
    })
}

/// Other service accounts get their namespace when the references are updated.
fn move_default_subjects(namespace: &str, binding: &mut Value) {
    let Some(Value::Array(subjects)) = binding.get_mut("subjects") else {
        return;
    };
    for subject in subjects.iter_mut().filter_map(Value::as_object_mut) {
        if subject.get("name").and_then(Value::as_str) == Some("default") {
            subject.insert("namespace".to_owned(), json!(namespace));
        }
    }
}
