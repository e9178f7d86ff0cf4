//! VolumeAttachments: requests to attach a volume to a node. The driver reports the result in the status.

use super::validate_driver_name;
use crate::kinds::errors::Errors;
use crate::kinds::fields::{keep_all_but_status, keep_metadata, set_or_remove};
use crate::kinds::{FieldError, Strategy, metadata};
use coracle_object::json_fields::{present, text};
use coracle_object::names;
use serde_json::{Value, json};

const ONE_SOURCE: &str = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";

pub struct VolumeAttachment;

impl Strategy for VolumeAttachment {
    fn prepare_create(&self, object: &mut Value) {
        set_or_remove(object, "status", json!({"attached": false}));
    }

    fn prepare_status_update(&self, old: &Value, object: &mut Value) {
        keep_all_but_status(old, object);
        for field in ["labels", "annotations", "finalizers", "ownerReferences"] {
            keep_metadata(old, object, field);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        let spec = &object["spec"];
        validate_driver_name(text(spec, "/attacher"), "spec.attacher".into(), &mut errors);
        let name = text(spec, "/source/persistentVolumeName");
        match (
            present(spec, "/source/inlineVolumeSpec"),
            present(spec, "/source/persistentVolumeName"),
        ) {
            (false, false) => errors.push(FieldError::required("spec.source", ONE_SOURCE)),
            (true, true) => errors.push(FieldError::forbidden("spec.source", ONE_SOURCE)),
            (false, true) if name.is_empty() => errors.push(FieldError::required(
                "spec.source.persistentVolumeName",
                "must specify non empty persistentVolumeName",
            )),
            (false, true) => errors.check_rule(
                "spec.source.persistentVolumeName",
                name,
                names::check_subdomain,
            ),
            // The driver validates an inline volume.
            (true, false) => {}
        }
        let node = text(spec, "/nodeName");
        errors.check_rule("spec.nodeName", node, names::check_subdomain);
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_fixed_spec(old, object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attachments() {
        for (source, want) in [
            (json!({"persistentVolumeName": "pv"}), ""),
            (
                json!({"inlineVolumeSpec": {"csi": {"driver": "d", "volumeHandle": "1"}}}),
                "",
            ),
            (json!({}), "spec.source"),
            (
                json!({"persistentVolumeName": "pv", "inlineVolumeSpec": {}}),
                "spec.source",
            ),
            (
                json!({"persistentVolumeName": ""}),
                "spec.source.persistentVolumeName",
            ),
        ] {
            let mut object = json!({"metadata": {"name": "a"}, "status": {"attached": true},
                "spec": {"attacher": "disks.example.com", "nodeName": "n", "source": source}});
            VolumeAttachment.prepare_create(&mut object);
            assert_eq!(object["status"], json!({"attached": false}));
            let errors = VolumeAttachment.validate(&object);
            let found: Vec<String> = errors.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{source}");
            let mut moved = object.clone();
            moved["spec"]["nodeName"] = "m".into();
            let errors = VolumeAttachment.validate_update(&object, &moved);
            assert_eq!(errors[0].field, "spec");
            moved["metadata"]["labels"] = json!({"a": "b"});
            moved["status"] = json!({"attached": true});
            VolumeAttachment.prepare_status_update(&object, &mut moved);
            assert_eq!(moved["metadata"], object["metadata"]);
            assert_eq!(moved["spec"], object["spec"]);
            assert_eq!(moved["status"]["attached"], true);
        }
    }
}
