//! `replicas`: sets the number of replicas of workloads.

use crate::field_specs::REPLICATED_KINDS;
use crate::kustomization::Replica;
use crate::resource::Resource;
use anyhow::ensure;
use coracle_object::json_fields::{Fields, FieldsMut};
use serde_json::{Value, json};

pub fn apply(replicas: &[Replica], resources: &mut [Resource]) -> Result<(), anyhow::Error> {
    for replica in replicas {
        let mut found = false;
        for resource in resources.iter_mut() {
            let is_wanted = resource.is_known_as(|id| {
                id.name == replica.name && REPLICATED_KINDS.contains(&id.kind.as_str())
            });
            if !is_wanted {
                continue;
            }
            found = true;
            if resource.object.field("spec").is_null() {
                resource.object.set("spec", json!({}));
            }
            if let Value::Object(spec) = resource.object.field_mut("spec") {
                spec.insert("replicas".to_owned(), json!(replica.count));
            }
        }
        ensure!(
            found,
            "resource with name {} does not match a config with the following GVK [{}]",
            replica.name,
            REPLICATED_KINDS.join(" ")
        );
    }
    Ok(())
}
