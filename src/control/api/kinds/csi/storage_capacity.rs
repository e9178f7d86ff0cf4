//! CSIStorageCapacities: free capacity of a storage class in a part of the cluster.

use crate::kinds::errors::{Errors, IMMUTABLE};
use crate::kinds::{FieldError, Strategy, deprecated_labels, metadata, selector};
use coracle_object::json_fields::text;
use coracle_object::names;
use coracle_object::quantity::Quantity;
use serde_json::Value;

pub struct CsiStorageCapacity;

impl Strategy for CsiStorageCapacity {
    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        selector::validate(&object["nodeTopology"], "nodeTopology", &mut errors);
        let class = text(object, "/storageClassName");
        errors.check_rule("storageClassName", class, names::check_subdomain);
        let capacity = &object["capacity"];
        if Quantity::parse(text(object, "/capacity")).is_ok_and(|amount| amount.nano < 0) {
            let detail = "must be greater than or equal to 0";
            errors.push(FieldError::invalid("capacity", capacity, detail));
        }
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        for field in ["nodeTopology", "storageClassName"] {
            if old[field] != object[field] {
                errors.push(FieldError::invalid(field, &object[field], IMMUTABLE));
            }
        }
        errors
    }

    fn warnings(&self, _old: Option<&Value>, object: &Value) -> Vec<String> {
        deprecated_labels::in_selector(&object["nodeTopology"], "nodeTopology")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn capacities() {
        let capacity = |rest: Value| {
            let mut object = json!({"metadata": {"name": "a"}, "storageClassName": "fast"});
            json_patch::merge(&mut object, &rest);
            object
        };
        for (rest, want) in [
            (json!({}), ""),
            (json!({"nodeTopology": {}, "capacity": "1Gi"}), ""),
            (
                json!({"storageClassName": null, "capacity": "-1"}),
                "storageClassName capacity",
            ),
            (
                json!({"nodeTopology": {"matchLabels": {"a b": "c"}}}),
                "nodeTopology.matchLabels",
            ),
        ] {
            let errors = CsiStorageCapacity.validate(&capacity(rest.clone()));
            let found: Vec<String> = errors.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{rest}");
        }
        let new = capacity(json!({"storageClassName": "slow", "capacity": "2Gi"}));
        let errors = CsiStorageCapacity.validate_update(&capacity(json!({})), &new);
        let found: Vec<&str> = errors.iter().map(|e| e.field.as_str()).collect();
        assert_eq!(found, ["storageClassName"]);
    }
}
