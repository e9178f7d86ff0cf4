//! The workload that a problem of a pod belongs to.

use super::ObjectName;
use coracle_object::json_fields::{boolean, list, text};
use serde_json::Value;

pub fn controller(object: &Value) -> Option<&Value> {
    let mut owners = list(object, "/metadata/ownerReferences").iter();
    owners.find(|owner| boolean(owner, "/controller"))
}

/// The object that users know: the Deployment instead of its ReplicaSet, or the pod itself.
pub fn workload_of(pod: &Value) -> ObjectName {
    let namespace = text(pod, "/metadata/namespace");
    let Some(owner) = controller(pod) else {
        return ObjectName::new("Pod", namespace, text(pod, "/metadata/name"));
    };
    let owner = (text(owner, "/kind"), text(owner, "/name"));
    let hash = text(pod, "/metadata/labels/pod-template-hash");
    let (kind, name) = coracle_object::pod::workload(owner, hash);
    ObjectName::new(kind, namespace, name)
}
