//! The objects that must exist before the API accepts another one.

use coracle_client::back_off::BackOff;
use coracle_client::{Client, ClientError, object_path};
use coracle_kubectl::discovery::Resource;
use coracle_kubectl::object_ref::ObjectRef;
use coracle_manifests::manifest::ObjectId;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{boolean, list, text};
use http::Method;
use serde_json::Value;

const DEFINITION: &str = "CustomResourceDefinition";
/// These kinds are applied first, in this order.
const KINDS: [&str; 7] = [
    "Namespace",
    DEFINITION,
    "PriorityClass",
    "RuntimeClass",
    "ServiceAccount",
    "ClusterRole",
    "Role",
];
/// Together 3 to 6 seconds, for what usually takes some milliseconds.
const READY_ATTEMPTS: usize = 6;

/// Objects of a lower rank are applied earlier.
pub fn rank(kind: &str) -> usize {
    let position = KINDS.iter().position(|first| *first == kind);
    position.unwrap_or(KINDS.len())
}

/// The prerequisites that a dry run would have written so far.
#[derive(Default)]
pub struct Pending {
    created: Vec<ObjectId>,
    /// New or changed definitions, with what they would serve.
    definitions: Vec<(ObjectId, Vec<Resource>)>,
}

impl Pending {
    pub fn add(&mut self, object: &Value, is_new: bool) {
        let id = ObjectId::of(object);
        if id.kind == DEFINITION {
            self.definitions.push((id, served_by(object)));
        } else if is_new && KINDS.contains(&id.kind.as_str()) {
            self.created.push(id);
        }
    }

    pub fn created(&self, kind: &str, namespace: &str, name: &str) -> Option<&ObjectId> {
        self.created.iter().find(|id| {
            let is_visible = id.namespace.is_empty() || id.namespace == namespace;
            id.kind == kind && id.name == name && is_visible
        })
    }

    /// The definition of the object's kind, and the resource that it would serve.
    pub fn definition_of(&self, object: &Value) -> Option<(&ObjectId, &Resource)> {
        let serves = |resource: &&Resource| {
            resource.kind == text(object, "/kind")
                && resource.api_version() == text(object, "/apiVersion")
        };
        let mut definitions = self.definitions.iter();
        definitions.find_map(|(id, resources)| Some((id, resources.iter().find(serves)?)))
    }

    /// The pending object whose absence may be the cause of this refusal of `object`.
    pub fn excuse(&self, object: &Value, error: &ClientError) -> Option<&ObjectId> {
        let namespace = text(object, "/metadata/namespace");
        let named = |kind, pointer| self.created(kind, namespace, text(object, pointer));

        match (text(object, "/kind"), error.code()?) {
            _ if names_namespace(error) => named("Namespace", "/metadata/namespace"),
            ("Pod", 403) => named("Namespace", "/metadata/namespace")
                .or_else(|| named("ServiceAccount", "/spec/serviceAccountName"))
                .or_else(|| named("ServiceAccount", "/spec/serviceAccount"))
                .or_else(|| named("PriorityClass", "/spec/priorityClassName"))
                .or_else(|| named("RuntimeClass", "/spec/runtimeClassName")),
            ("RoleBinding" | "ClusterRoleBinding", 403 | 404) => {
                named(text(object, "/roleRef/kind"), "/roleRef/name")
            }
            (_, 400 | 422) => self.definition_of(object).map(|(id, _)| id),
            _ => None,
        }
    }
}

fn served_by(definition: &Value) -> Vec<Resource> {
    let versions = list(definition, "/spec/versions").iter();
    let resource = |version: &Value| Resource {
        group: text(definition, "/spec/group").to_owned(),
        version: text(version, "/name").to_owned(),
        kind: text(definition, "/spec/names/kind").to_owned(),
        namespaced: text(definition, "/spec/scope") == "Namespaced",
        ..Resource::default()
    };
    versions
        .filter(|version| boolean(version, "/served"))
        .map(resource)
        .collect()
}

/// Whether the API has refused `object` because its namespace does not exist.
pub async fn lacks_namespace(client: &Client, object: &Value, error: &ClientError) -> bool {
    if text(object, "/kind") != "Pod" || error.code() != Some(403) {
        return names_namespace(error);
    }

    // The API misses a pod's account before it misses the namespace.
    let name = text(object, "/metadata/namespace");
    let path = object_path("", "v1", "namespaces", None, Some(name), None);
    let namespace = client.send_value(Method::GET, &path, None).await;
    namespace.is_err_and(|error| error.is_not_found())
}

fn names_namespace(error: &ClientError) -> bool {
    let ClientError::Status { code: 404, status } = error else {
        return false;
    };
    let details = status.details.as_ref();
    details.is_some_and(|details| details.kind.as_deref() == Some("namespaces"))
}

/// Waits until a definition is established, or a namespace has the account for its pods. If that does not happen, the
/// objects that need it get the API's error.
pub async fn await_ready(client: &Client, written: &ObjectRef) {
    let (path, is_ready): (String, fn(&Value) -> bool) = match written.resource.kind.as_str() {
        DEFINITION => (written.path(None), |definition| {
            has_condition(definition, "Established")
        }),
        "Namespace" => {
            let (namespace, name) = (Some(written.name.as_str()), Some("default"));
            let account = object_path("", "v1", "serviceaccounts", namespace, name, None);
            (account, |_| true)
        }
        _ => return,
    };

    let mut back_off = BackOff::default();
    for _ in 0..READY_ATTEMPTS {
        match client.send_value(Method::GET, &path, None).await {
            Ok(object) if is_ready(&object) => return,
            Err(error) if !error.is_not_found() && !error.is_transient() => return,
            _ => tokio::time::sleep(back_off.next_pause()).await,
        }
    }
}
