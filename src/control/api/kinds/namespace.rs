//! Namespaces.

use super::fields::{keep_status, set_default, set_or_remove};
use super::{FieldError, Strategy, metadata};
use coracle_object::json_fields::{FieldsMut, list, map, text};
use coracle_object::{names, vni};
use serde_json::{Value, json};

pub struct Namespace;

impl Strategy for Namespace {
    /// Adds the label `kubernetes.io/metadata.name`, so that selectors can match namespaces by name.
    fn default(&self, object: &mut Value) {
        if let Some(status) = object.get_mut("status") {
            super::fields::set_default_text(status, "phase", "Active");
        }
        let name = text(object, "/metadata/name").to_owned();
        if let Some(metadata) = object.get_mut("metadata").filter(|_| !name.is_empty()) {
            set_default(metadata, "labels", json!({}));
            set_or_remove(
                metadata.field_mut("labels"),
                "kubernetes.io/metadata.name",
                name.into(),
            );
        }
    }

    fn prepare_create(&self, object: &mut Value) {
        set_default(object, "spec", json!({}));
        let mut finalizers = list(object, "/spec/finalizers").to_vec();
        if !finalizers.contains(&Value::from("kubernetes")) {
            finalizers.push("kubernetes".into());
        }
        set_or_remove(object.field_mut("spec"), "finalizers", finalizers.into());
        set_or_remove(object, "status", json!({"phase": "Active"}));
    }

    /// `spec.finalizers` can only change through the `finalize` subresource.
    fn prepare_update(&self, old: &Value, object: &mut Value) {
        set_or_remove(object, "spec", old["spec"].clone());
        keep_status(old, object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate(object, names::check_label);
        for (index, finalizer) in list(object, "/spec/finalizers").iter().enumerate() {
            let finalizer = finalizer.as_str().unwrap_or_default();
            if let Err(rule) = names::check_qualified(finalizer) {
                errors.push(FieldError::invalid(
                    format!("spec.finalizers[{index}]"),
                    &finalizer.into(),
                    rule,
                ));
            }
        }
        errors.extend(metadata::validate_finalizers(object, "/spec/finalizers"));
        if let Some(value) = map(object, "/metadata/annotations").get(vni::ANNOTATION)
            && let Err(rule) = vni::parse(value.as_str().unwrap_or_default())
        {
            let field = format!("metadata.annotations[{}]", vni::ANNOTATION);
            errors.push(FieldError::invalid(field, value, rule));
        }
        errors
    }

    fn validate_status(&self, object: &Value) -> Vec<FieldError> {
        super::status::namespace(object)
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_update(old, object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_namespace() {
        let mut namespace = json!({"metadata": {"name": "a"}, "status": {"phase": "x"}});
        Namespace.default(&mut namespace);
        Namespace.prepare_create(&mut namespace);
        assert_eq!(
            namespace,
            json!({"metadata": {"name": "a", "labels": {"kubernetes.io/metadata.name": "a"}}, "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"}})
        );
        assert_eq!(Namespace.validate(&namespace), []);
        namespace["metadata"]["annotations"] = json!({vni::ANNOTATION: "0"});
        assert_eq!(
            Namespace.validate(&namespace)[0].field,
            "metadata.annotations[coracle.dev/vni]"
        );
        assert_eq!(
            Namespace.validate(&json!({"metadata": {"name": "a.b"}}))[0].field,
            "metadata.name"
        );
    }
}
