//! Writes of the Service, its slices and the Node, as data.

use coracle_client::{Client, ClientError, PatchType};
use coracle_object::json_fields::{FieldsMut, text};
use http::Method;
use serde_json::Value;

pub const NODES: &str = "/api/v1/nodes";
pub const SERVICES: &str = "/api/v1/namespaces/kube-system/services";
pub const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices";

#[derive(Debug)]
pub struct Write {
    pub collection: &'static str,
    /// A merge patch if it has a `resourceVersion`, or else a new object.
    pub body: Value,
}

impl Write {
    /// `None` if the object has the desired fields already.
    pub fn ensuring(
        collection: &'static str,
        existing: Option<&Value>,
        mut desired: Value,
    ) -> Option<Write> {
        if let Some(existing) = existing {
            if has_fields(existing, &desired) {
                return None;
            }
            desired.set(["metadata", "name"], text(existing, "/metadata/name"));
            desired.set(
                ["metadata", "resourceVersion"],
                text(existing, "/metadata/resourceVersion"),
            );
        } else {
            remove_nulls(&mut desired);
        }
        Some(Write {
            collection,
            body: desired,
        })
    }

    pub async fn send(&self, client: &Client) -> Result<(), ClientError> {
        if text(&self.body, "/metadata/resourceVersion").is_empty() {
            let content = Some(("application/json", &self.body));
            return client
                .send_value(Method::POST, self.collection, content)
                .await
                .map(drop);
        }

        let path = format!("{}/{}", self.collection, text(&self.body, "/metadata/name"));
        let content = Some((PatchType::Merge.content_type(), &self.body));
        client
            .send_value(Method::PATCH, &path, content)
            .await
            .map(drop)
    }
}

/// Ignores fields that only `existing` has, such as defaults. Null means absent.
pub fn has_fields(existing: &Value, desired: &Value) -> bool {
    match desired {
        Value::Object(fields) => fields
            .iter()
            .all(|(key, value)| has_fields(&existing[key], value)),
        Value::Array(items) => {
            let present = existing.as_array().map_or(&[][..], Vec::as_slice);
            present.len() == items.len()
                && present
                    .iter()
                    .zip(items)
                    .all(|(present, item)| has_fields(present, item))
        }
        _ => existing == desired,
    }
}

fn remove_nulls(value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|_, field| !field.is_null());
        fields.values_mut().for_each(remove_nulls);
    }
}
