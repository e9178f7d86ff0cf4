//! Orders the writes of one change, so that a guard can move between a route, its Gateway and their class.
//!
//! Gateways and classes are written before routes, with their old guards beside the new ones. They lose the old ones
//! when all routes are written or removed.

use crate::manifest::ObjectId;
use crate::objects::{ObjectError, Objects};
use crate::order::{gives_guards, is_route};
use coracle_object::json_fields::{Fields, FieldsMut, map};
use serde_json::Value;

/// The annotations with which a Gateway guards its routes have this, in the dialects of nginx and Traefik.
const GUARD_DOMAIN: &str = ".ingress.kubernetes.io/";

/// The annotations of `before` that may be guards, and that `after` lacks or changes.
pub fn lost_guards<'a>(before: &'a Value, after: &Value) -> Vec<(&'a String, &'a Value)> {
    let is_lost = |(key, value): &(&String, &Value)| {
        key.contains(GUARD_DOMAIN)
            && after.field(["metadata", "annotations", key.as_str()]) != *value
    };
    let annotations = map(before, "/metadata/annotations").iter();
    annotations.filter(is_lost).collect()
}

#[derive(Default)]
pub struct GuardHandover {
    /// The Gateways and classes that still have their old guards, in their final form.
    postponed: Vec<Value>,
    /// The first Gateway or class that could not be written, and whether that is final.
    failed_parent: Option<(ObjectId, bool)>,
    has_failed_route: bool,
}

impl GuardHandover {
    /// Returns what to write for `object` now. The objects must come in the order of [`crate::sort_objects`].
    pub async fn first_write(
        &mut self,
        api: &mut Objects<'_>,
        mut object: Value,
    ) -> Result<Value, ObjectError> {
        let id = ObjectId::of(&object);
        if is_route(&id)
            && let Some((parent, is_final)) = &self.failed_parent
        {
            return Err(ObjectError {
                is_final: *is_final,
                ..ObjectError::waiting(&id, &format!("waits for {parent}, which may guard it"))
            });
        }
        if !gives_guards(&id) {
            return Ok(object);
        }

        let live = api.get(&id).await;
        let live = live.map_err(|error| ObjectError::new(&id, &error))?;
        let live = live.unwrap_or_default();
        let lost = lost_guards(&live, &object);
        if !lost.is_empty() {
            self.postponed.push(object.clone());
        }
        for (key, value) in lost {
            object.set(["metadata", "annotations", key.as_str()], value.clone());
        }
        Ok(object)
    }

    /// Records that an object could not be written or removed.
    pub fn failed(&mut self, id: &ObjectId, error: &ObjectError) {
        self.has_failed_route |= is_route(id);
        if gives_guards(id) && self.failed_parent.is_none() {
            self.failed_parent = Some((id.clone(), error.is_final));
        }
    }

    /// The objects that need a second write.
    pub fn postponed(&self) -> &[Value] {
        &self.postponed
    }

    /// The writes that take the old guards away. There are none while an object that may take them over has failed.
    pub fn last_writes(self) -> Vec<Value> {
        if self.has_failed_route || self.failed_parent.is_some() {
            return Vec::new();
        }
        self.postponed
    }
}
