//! PersistentVolumeClaims.

use super::errors::Errors;
use super::fields::{set_default, set_or_remove};
use super::persistent_volume::{
    CLASS_ADVICE, CLASS_ANNOTATION, add_finalizer, validate_access_modes, validate_common,
    validate_size,
};
use super::{FieldError, Strategy, common_warnings, metadata};
use coracle_object::json_fields::{Fields, FieldsMut, map, present, text};
use coracle_object::names;
use coracle_object::quantity::Quantity;
use coracle_object::selector::LabelSelector;
use coracle_object::storage::CLAIM_FINALIZER;
use serde_json::{Value, json};

const IMMUTABLE: &str = "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";

pub struct PersistentVolumeClaim;

impl Strategy for PersistentVolumeClaim {
    fn default(&self, object: &mut Value) {
        if let Some(spec) = object.get_mut("spec").filter(|spec| spec.is_object()) {
            set_default(spec, "volumeMode", "Filesystem");
        }
    }

    fn prepare_create(&self, object: &mut Value) {
        set_or_remove(object, "status", json!({"phase": "Pending"}));
        add_finalizer(object, CLAIM_FINALIZER);
        if let Some(spec) = object.get_mut("spec").filter(|spec| spec.is_object()) {
            complete_data_source(spec);
        }
    }

    fn prepare_update(&self, old: &Value, object: &mut Value) {
        super::fields::keep_status(old, object);
        if old.get("spec") != object.get("spec") {
            object
                .get_mut("spec")
                .into_iter()
                .for_each(complete_data_source);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        validate_spec(&object["spec"], "spec", &mut errors);
        errors.list
    }

    fn validate_status(&self, object: &Value) -> Vec<FieldError> {
        super::status::claim(object)
    }

    /// A missing class and volume may be set later, and bound claims may grow. Admission checks whether their class
    /// allows that.
    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        let mut allowed = object["spec"].clone();
        let before = &old["spec"];
        if before["storageClassName"].is_null() {
            set_or_remove(&mut allowed, "storageClassName", Value::Null);
        }
        if text(before, "/volumeName").is_empty() {
            set_or_remove(&mut allowed, "volumeName", before["volumeName"].clone());
        }
        let is_bound = text(old, "/status/phase") == "Bound";
        if is_bound {
            set_or_remove(
                &mut allowed,
                "volumeAttributesClassName",
                before["volumeAttributesClassName"].clone(),
            );
        }
        if is_bound && present(&allowed, STORAGE_REQUEST) {
            allowed.set(
                ["resources", "requests", "storage"],
                before.field(["resources", "requests", "storage"]).clone(),
            );
            check_new_size(old, object, &mut errors);
        }
        if allowed.as_object().map(without_nulls) != before.as_object().map(without_nulls) {
            errors.push(FieldError::forbidden("spec", IMMUTABLE));
        }
        errors
    }

    fn warnings(&self, _old: Option<&Value>, object: &Value) -> Vec<String> {
        let mut warnings = common_warnings::claim_storage(&object["spec"], "spec");
        if map(object, "/metadata/annotations").contains_key(CLASS_ANNOTATION) {
            let at = format!("metadata.annotations[{CLASS_ANNOTATION}]");
            warnings.insert(0, format!("{at}: {CLASS_ADVICE}"));
        }
        warnings
    }
}

/// The requested size, in a spec.
const STORAGE_REQUEST: &str = "/resources/requests/storage";

/// A claim may only shrink back after it could not grow, and never below its volume.
fn check_new_size(old: &Value, object: &Value, errors: &mut Vec<FieldError>) {
    let size = |value: &Value, at: &str| Quantity::parse(text(value, at)).map_or(0, |q| q.nano);
    let at = format!("/spec{STORAGE_REQUEST}");
    let (before, now) = (size(old, &at), size(object, &at));
    if now >= before {
        return;
    }
    let field = "spec.resources.requests.storage";
    // Upstream refuses the old size itself too. With ours, applying the old manifest takes a request back.
    let provisioner =
        map(old, "/metadata/annotations").get(coracle_object::storage::STORAGE_PROVISIONER);
    let is_replicated = provisioner.is_some_and(|name| name == coracle_replication::DRIVER);
    let capacity = size(old, "/status/capacity/storage");
    if now < capacity || now == capacity && !is_replicated {
        let detail = "field can not be less than status.capacity";
        errors.push(FieldError::forbidden(field, detail));
    }
}

/// Keeps the older and the newer field for the data that a volume starts with equal (upstream's `NormalizeDataSources`).
/// The older one only knows claims and snapshots.
fn complete_data_source(spec: &mut Value) {
    let older = &spec["dataSource"];
    let is_known = matches!(
        (text(older, "/apiGroup"), text(older, "/kind")),
        ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
    );
    if !is_known && spec["dataSourceRef"].is_null() {
        set_or_remove(spec, "dataSource", Value::Null);
    }
    let (older, newer) = (spec["dataSource"].clone(), spec["dataSourceRef"].clone());
    if newer.is_null() {
        set_or_remove(spec, "dataSourceRef", older);
    } else if older.is_null() && text(&newer, "/namespace").is_empty() {
        set_or_remove(spec, "dataSource", newer);
    }
}

/// Sorts fields and drops nulls, to compare specs.
fn without_nulls(
    fields: &serde_json::Map<String, Value>,
) -> std::collections::BTreeMap<&String, &Value> {
    fields
        .iter()
        .filter(|(_, value)| !value.is_null())
        .collect()
}

/// Validates the spec of a claim or of an ephemeral volume's template.
pub fn validate_spec(spec: &Value, at: &str, errors: &mut Errors) {
    validate_access_modes(spec, at, errors);
    let request = spec.field(["resources", "requests", "storage"]);
    let field = format!("{at}.resources[storage]");
    if request.is_null() {
        errors.push(FieldError::required(field, ""));
    } else {
        validate_size(request, field, errors);
    }
    if present(spec, "/selector")
        && let Err(problem) = LabelSelector::from_json(&spec["selector"])
    {
        let field = format!("{at}.selector");
        errors.push(FieldError::invalid(field, &spec["selector"], problem));
    }
    validate_common(spec, at, errors);
    for field in ["dataSource", "dataSourceRef"] {
        if present(spec, &format!("/{field}")) {
            validate_data_source(&spec[field], &format!("{at}.{field}"), errors);
        }
    }
    let (older, newer) = (&spec["dataSource"], &spec["dataSourceRef"]);
    if !older.is_null() && !newer.is_null() {
        if !text(newer, "/namespace").is_empty() {
            errors.push(FieldError::invalid_hidden(
                at,
                "may not be specified when dataSourceRef.namespace is specified",
            ));
        } else if ["/apiGroup", "/kind", "/name"]
            .iter()
            .any(|part| text(older, part) != text(newer, part))
        {
            errors.push(FieldError::invalid_hidden(at, "must match dataSourceRef"));
        }
    }
}

/// Upstream's `validateDataSource` and `validateDataSourceRef`.
fn validate_data_source(source: &Value, at: &str, errors: &mut Errors) {
    for part in ["name", "kind"] {
        if text(source, &format!("/{part}")).is_empty() {
            errors.push(FieldError::required(format!("{at}.{part}"), ""));
        }
    }
    let kind = text(source, "/kind");
    if text(source, "/apiGroup").is_empty() && !matches!(kind, "" | "PersistentVolumeClaim") {
        let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
        errors.push(FieldError::invalid(at, &kind.into(), detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(change: Value) -> Value {
        let mut object = json!({"metadata": {"name": "a"}, "spec": {"accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}}}});
        json_patch::merge(&mut object["spec"], &change);
        PersistentVolumeClaim.default(&mut object);
        object
    }

    #[test]
    fn fields() {
        for (change, want) in [
            (json!({}), ""),
            (json!({"accessModes": null}), "spec.accessModes"),
            (json!({"resources": null}), "spec.resources[storage]"),
            (
                json!({"resources": {"requests": {"storage": "-1"}}}),
                "spec.resources[storage]",
            ),
            (json!({"selector": {"matchLabels": {"a": "b"}}}), ""),
            (
                json!({"selector": {"matchExpressions": [{"key": "a", "operator": "Odd"}]}}),
                "spec.selector",
            ),
            (
                json!({"dataSource": {"kind": "PersistentVolumeClaim", "name": "b"}}),
                "",
            ),
            (
                json!({"dataSourceRef": {"kind": "Secret"}}),
                "spec.dataSourceRef.name spec.dataSourceRef",
            ),
            (json!({"volumeMode": "Block"}), ""),
            (json!({"volumeMode": "Tape"}), "spec.volumeMode"),
        ] {
            let errors = PersistentVolumeClaim.validate(&claim(change.clone()));
            let found: Vec<String> = errors.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{change}");
        }
    }

    #[test]
    fn bound_claims_change_their_size() {
        let sized = |size: &str| {
            let mut claim = claim(json!({"resources": {"requests": {"storage": size}}}));
            claim["status"] = json!({"phase": "Bound", "capacity": {"storage": "2Gi"}});
            claim
        };
        for (before, after, want) in [
            ("2Gi", "3Gi", ""),
            ("4Gi", "3Gi", ""),
            ("4Gi", "2Gi", "spec.resources.requests.storage"),
        ] {
            let errors = PersistentVolumeClaim.validate_update(&sized(before), &sized(after));
            let found: Vec<String> = errors.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{before} to {after}");
        }
    }

    #[test]
    fn both_fields_name_the_data_source() {
        let snapshot =
            json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "s"});
        let other = json!({"apiGroup": "example.com", "kind": "Backup", "name": "b"});
        for (spec, older, newer) in [
            (json!({"dataSource": snapshot}), &snapshot, &snapshot),
            (json!({"dataSourceRef": snapshot}), &snapshot, &snapshot),
            (json!({"dataSource": other}), &Value::Null, &Value::Null),
            (json!({"dataSourceRef": other}), &other, &other),
        ] {
            let mut object = claim(spec.clone());
            PersistentVolumeClaim.prepare_create(&mut object);
            assert_eq!(&object["spec"]["dataSource"], older, "{spec}");
            assert_eq!(&object["spec"]["dataSourceRef"], newer, "{spec}");
        }
    }

    #[test]
    fn mutable_fields() {
        for (before, after, want) in [
            (json!({}), json!({"storageClassName": "fast"}), ""),
            (
                json!({"storageClassName": ""}),
                json!({"storageClassName": "fast"}),
                "spec",
            ),
            (json!({}), json!({"volumeName": "pv"}), ""),
            (
                json!({"volumeName": "pv"}),
                json!({"volumeName": "other"}),
                "spec",
            ),
            (json!({}), json!({"accessModes": ["ReadOnlyMany"]}), "spec"),
            (
                json!({}),
                json!({"resources": {"requests": {"storage": "2Gi"}}}),
                "spec",
            ),
        ] {
            let errors =
                PersistentVolumeClaim.validate_update(&claim(before), &claim(after.clone()));
            let found: Vec<String> = errors.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{after}");
        }
    }
}
