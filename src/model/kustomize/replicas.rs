//! `replicas`: sets the number of replicas of workloads.

use crate::budget::Budget;
use crate::field_specs::REPLICATED_KINDS;
use crate::kustomization::Replica;
use crate::resource::Id;
use crate::resource_set::ResourceSet;
use anyhow::ensure;
use coracle_object::json_fields::{Fields, FieldsMut};
use serde_json::{Value, json};

pub fn apply(
    replicas: &[Replica],
    set: &mut ResourceSet,
    budget: &Budget,
) -> Result<(), anyhow::Error> {
    for replica in replicas {
        let is_wanted =
            |id: &Id| id.name == replica.name && REPLICATED_KINDS.contains(&id.kind.as_str());
        let found = set.find_named(&replica.name, budget, |resource| {
            Ok(resource.is_known_as(is_wanted))
        })?;
        ensure!(
            !found.is_empty(),
            "resource with name {} does not match a config with the following GVK [{}]",
            replica.name,
            REPLICATED_KINDS.join(" ")
        );

        for position in found {
            set.change(position, |resource| {
                if resource.object.field("spec").is_null() {
                    resource.object.set("spec", json!({}));
                }
                if let Value::Object(spec) = resource.object.field_mut("spec") {
                    spec.insert("replicas".to_owned(), json!(replica.count));
                }
                Ok(())
            })?;
        }
    }
    Ok(())
}
