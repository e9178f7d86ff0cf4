//! The definition of the kind `Site`, and the roles that reach sites.
//!
//! It is a custom resource, so a cluster that is no hub pays nothing for it, and servers of earlier versions serve it.

use crate::rollout::STATE_CONFIG_MAP;
use coracle_api::sites::{Access, GROUP, PLURAL};
use coracle_client::{Client, ClientError};
use http::Method;
use serde_json::{Value, json};

const APPLY: &str = "application/apply-patch+yaml";
const DEFINITION: &str = include_str!("definition.yaml");

pub const VIEWER_ROLE: &str = "coracle:site-viewer";
pub const ADMIN_ROLE: &str = "coracle:site-admin";

/// Creates or updates the definition and the roles. It writes nothing if they are current. The kind is served a moment
/// later.
pub async fn install(client: &Client) -> Result<(), ClientError> {
    let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{PLURAL}.{GROUP}");
    apply(client, &path, DEFINITION.to_owned()).await?;

    let view = Access::View.verb();
    for (name, verbs) in [
        (VIEWER_ROLE, vec![view]),
        (ADMIN_ROLE, vec![view, Access::Administer.verb()]),
    ] {
        let path = format!("/apis/rbac.authorization.k8s.io/v1/clusterroles/{name}");
        apply(client, &path, role(name, &verbs).to_string()).await?;
    }
    Ok(())
}

async fn apply(client: &Client, path: &str, object: String) -> Result<(), ClientError> {
    let request = http::Request::builder()
        .method(Method::PATCH)
        .uri(format!("{path}?fieldManager=coracle-hub&force=true"))
        .header(http::header::CONTENT_TYPE, APPLY)
        .body(object.into())
        .map_err(|error| ClientError::Request(error.to_string()))?;
    client.request(request).await.map(drop)
}

fn role(name: &str, verbs: &[&str]) -> Value {
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": name},
        "rules": [
            {"apiGroups": [GROUP], "resources": [PLURAL], "verbs": ["get", "list", "watch"]},
            {"apiGroups": [GROUP], "resources": ["sites/proxy"], "verbs": verbs},
            {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [STATE_CONFIG_MAP], "verbs": ["get"]},
            {"nonResourceURLs": ["/coracle/sites"], "verbs": ["get"]},
        ],
    })
}
