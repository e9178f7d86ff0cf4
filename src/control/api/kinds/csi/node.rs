//! CSINodes: the storage drivers on a node. The object has the node's name.

use super::validate_driver_name;
use crate::kinds::errors::{Errors, IMMUTABLE};
use crate::kinds::fields::{set_default, set_or_remove};
use crate::kinds::{FieldError, Strategy, metadata};
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_object::names;
use serde_json::{Value, json};
use std::collections::HashSet;

/// Upstream's `csiNodeIDMaxLength`.
const NODE_ID_BYTES_MAX: usize = 256;

pub struct CsiNode;

impl Strategy for CsiNode {
    fn default(&self, object: &mut Value) {
        set_default(object, "spec", json!({}));
        set_default(object.field_mut("spec"), "drivers", json!([]));
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        let mut seen = HashSet::new();
        for (index, driver) in list(object, "/spec/drivers").iter().enumerate() {
            let at = format!("spec.drivers[{index}]");
            let name = text(driver, "/name");
            validate_driver_name(name, format!("{at}.name"), &mut errors);
            validate_node_id(text(driver, "/nodeID"), format!("{at}.nodeID"), &mut errors);
            let count = driver.field(["allocatable", "count"]);
            if !count.is_null() {
                let field = format!("{at}.allocatable.count");
                errors.check_range(field, count, 0..=i64::MAX);
            }
            if !seen.insert(name) {
                errors.push(FieldError::duplicate(format!("{at}.name"), &name.into()));
            }
            let mut keys = HashSet::new();
            for key in list(driver, "/topologyKeys") {
                let name = key.as_str().unwrap_or_default();
                if !keys.insert(name) {
                    errors.push(FieldError::duplicate(&at, key));
                }
                errors.check_rule(&at, name, names::check_qualified);
            }
        }
        errors.list
    }

    /// A driver's entry is immutable until it is removed, except for its volume limit.
    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        let lasting = |driver: &Value| {
            let mut driver = driver.clone();
            set_or_remove(&mut driver, "allocatable", Value::Null);
            driver
        };
        for before in list(old, "/spec/drivers") {
            let drivers = list(object, "/spec/drivers").iter();
            for now in drivers.filter(|now| now["name"] == before["name"]) {
                if lasting(before) != lasting(now) {
                    errors.push(FieldError::invalid("spec.drivers", now, IMMUTABLE));
                }
            }
        }
        errors
    }
}

fn validate_node_id(id: &str, field: String, errors: &mut Errors) {
    if id.is_empty() {
        errors.push(FieldError::required(field, ""));
    } else if id.len() > NODE_ID_BYTES_MAX {
        let detail = format!("must be {NODE_ID_BYTES_MAX} characters or less");
        errors.push(FieldError::invalid(field, &id.into(), detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drivers_of_a_node() {
        let node =
            |drivers: Value| json!({"metadata": {"name": "a"}, "spec": {"drivers": drivers}});
        let good = json!({"name": "disks.example.com", "nodeID": "1", "topologyKeys": ["example.com/zone"]});
        for (drivers, want) in [
            (json!([]), ""),
            (json!([good]), ""),
            (json!([good, good]), "spec.drivers[1].name"),
            (
                json!([{"name": "a_b"}]),
                "spec.drivers[0].name spec.drivers[0].nodeID",
            ),
            (
                json!([{"name": "a", "nodeID": "1", "topologyKeys": ["z", "z"], "allocatable": {"count": -1}}]),
                "spec.drivers[0].allocatable.count spec.drivers[0]",
            ),
        ] {
            let errors = CsiNode.validate(&node(drivers.clone()));
            let found: Vec<String> = errors.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{drivers}");
        }
        let mut roomier = good.clone();
        roomier["allocatable"] = json!({"count": 5});
        let old = node(json!([good]));
        assert_eq!(CsiNode.validate_update(&old, &node(json!([roomier]))), []);
        roomier["nodeID"] = "2".into();
        let errors = CsiNode.validate_update(&old, &node(json!([roomier])));
        assert_eq!(errors[0].field, "spec.drivers");
    }
}
