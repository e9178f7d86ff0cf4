//! Identifies an object on the server, and sends requests about it.

use super::connect::{Session, get, send};
use super::discovery::Resource;
use coracle_client::{ClientError, PatchType, object_path, read_value};
use coracle_object::json_fields::at;
use http::Method;
use serde_json::Value;

const JSON: &str = "application/json";

/// Identifies an object, which may not have been fetched or may not exist.
#[derive(Debug, Clone)]
pub struct ObjectRef {
    pub resource: Resource,
    pub namespace: String,
    pub name: String,
}

impl ObjectRef {
    /// The object of a list's item or of an answer.
    pub fn of(resource: &Resource, object: &Value) -> ObjectRef {
        let text = |field: &str| {
            let value = at(object, "/metadata").unwrap_or_default()[field].as_str();
            value.unwrap_or_default().to_owned()
        };
        ObjectRef {
            resource: resource.clone(),
            namespace: text("namespace"),
            name: text("name"),
        }
    }

    /// A pod in the session's namespace.
    pub fn pod(session: &Session, name: &str) -> ObjectRef {
        ObjectRef {
            resource: Resource {
                version: "v1".to_owned(),
                plural: "pods".to_owned(),
                singular: "pod".to_owned(),
                kind: "Pod".to_owned(),
                namespaced: true,
                ..Resource::default()
            },
            namespace: session.namespace.clone(),
            name: name.to_owned(),
        }
    }

    pub fn path(&self, subresource: Option<&str>) -> String {
        let namespace = self
            .resource
            .namespaced
            .then_some(self.namespace.as_str())
            .filter(|namespace| !namespace.is_empty());
        object_path(
            &self.resource.group,
            &self.resource.version,
            &self.resource.plural,
            namespace,
            Some(&self.name),
            subresource,
        )
    }

    /// `pod/web`, `deployment.apps/web`
    pub fn label(&self) -> String {
        format!("{}/{}", self.resource.label(), self.name)
    }

    pub async fn fetch(
        &self,
        session: &Session,
        subresource: Option<&str>,
    ) -> Result<Value, ClientError> {
        read_value(get(&session.client, &self.path(subresource), &[], JSON).await?).await
    }

    /// Sends a PATCH; returns the changed object.
    pub async fn patch(
        &self,
        session: &Session,
        subresource: Option<&str>,
        patch_type: PatchType,
        patch: &Value,
        query: &[(&str, String)],
    ) -> Result<Value, ClientError> {
        let path = self.path(subresource);
        let content = (patch_type.content_type(), patch);
        send(&session.client, Method::PATCH, &path, query, content).await
    }

    /// Sends a PUT; returns the changed object.
    pub async fn put(
        &self,
        session: &Session,
        subresource: Option<&str>,
        object: &Value,
        query: &[(&str, String)],
    ) -> Result<Value, ClientError> {
        let path = self.path(subresource);
        let content = (JSON, object);
        send(&session.client, Method::PUT, &path, query, content).await
    }
}
