//! Binds pods to the digests of a release's images, so that no registry and no reused tag can change what they run.

use crate::channel::SignedImage;
use coracle_object::json_fields::{FieldsMut, text};
use coracle_oci::Reference;
use serde_json::Value;

/// The image that a manifest means by `name`.
pub fn find<'a>(images: &'a [SignedImage], name: &str) -> Option<&'a SignedImage> {
    let by_name = |name: &str| {
        let full_name = Reference::parse(name).ok()?.store_key();
        images.iter().find(|image| image.name == full_name)
    };
    // podman puts an image that it builds with a short name below `localhost/`.
    by_name(name).or_else(|| by_name(&format!("localhost/{name}")))
}

pub fn is_built_in(object: &Value) -> bool {
    coracle_schema::kind(text(object, "/apiVersion"), text(object, "/kind")).is_some()
}

/// Binds containers and image volumes at any depth, also in custom resources. Returns all names as they were written.
pub fn bind(object: &mut Value, images: &[SignedImage]) -> Vec<String> {
    let mut binder = Binder {
        images,
        is_built_in: is_built_in(object),
        names: Vec::new(),
    };
    if text(object, "/kind") != "CustomResourceDefinition" {
        binder.walk(object, "");
    }
    binder.names
}

struct Binder<'a> {
    images: &'a [SignedImage],
    is_built_in: bool,
    names: Vec<String>,
}

impl Binder<'_> {
    /// `key` is the field that holds `value`, or its list.
    fn walk(&mut self, value: &mut Value, key: &str) {
        match key {
            "containers" | "initContainers" => self.bind_field(value, "image", "imagePullPolicy"),
            "image" => self.bind_field(value, "reference", "pullPolicy"),
            _ => {}
        }

        match value {
            Value::Array(items) => {
                for item in items {
                    self.walk(item, key);
                }
            }
            Value::Object(fields) => {
                for (key, field) in fields {
                    self.walk(field, key);
                }
            }
            _ => {}
        }
    }

    fn bind_field(&mut self, owner: &mut Value, name_field: &str, policy_field: &str) {
        let Some(name) = owner.get(name_field).and_then(Value::as_str) else {
            return;
        };
        self.names.push(name.to_owned());
        let Some(image) = find(self.images, name) else {
            return;
        };

        owner.set(name_field, image.reference());
        // No registry has this digest, and `Never` would rule out the other nodes. A custom resource may lack the field.
        if self.is_built_in || owner.get(policy_field).is_some() {
            owner.set(policy_field, "IfNotPresent");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_spelling_of_a_name_is_bound() {
        let images =
            ["docker.io/library/shop:1", "localhost/till:latest"].map(|name| SignedImage {
                name: name.to_owned(),
                digest: format!("sha256:{}", "0".repeat(64)),
                platforms: Vec::new(),
            });
        let cron_job = |name: &str, policy: &str| {
            let pod = json!({
                "initContainers": [{"image": name, "imagePullPolicy": policy}],
                "volumes": [{"image": {"reference": name, "pullPolicy": policy}}],
            });
            let job = json!({"spec": {"template": {"spec": pod}}});
            json!({"apiVersion": "batch/v1", "kind": "CronJob", "spec": {"jobTemplate": job}})
        };

        for (name, index) in [
            ("shop:1", 0),
            ("docker.io/shop:1", 0),
            ("library/shop:1", 0),
            ("till", 1),
            ("localhost/till", 1),
        ] {
            let mut object = cron_job(name, "Always");
            assert_eq!(bind(&mut object, &images), [name; 2]);
            bind(&mut object, &images);
            assert_eq!(object, cron_job(&images[index].reference(), "IfNotPresent"));
        }
        for name in ["shop:2", "example.com/shop:1", "docker.io/till"] {
            assert_eq!(find(&images, name), None);
        }
    }
}
