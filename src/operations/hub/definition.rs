//! The definition of the kind `Site`, and the roles that reach sites.
//!
//! It is a custom resource, so a cluster that is no hub pays nothing for it.

use coracle_api::server::sites::Access;
use coracle_client::{Client, ClientError};
use coracle_hub_api::publishing::{CHANNEL, PAUSE, PUBLISHER_ROLE, RESUME};
use coracle_hub_api::rollout::STATE_CONFIG_MAP;
use coracle_records::site::{GROUP, PLURAL};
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

    let reach = |access: Access| json!({"apiGroups": [GROUP], "resources": ["sites/proxy"], "verbs": [access.verb()]});
    let steer = json!({"nonResourceURLs": [PAUSE, RESUME], "verbs": ["post"]});
    let publish = json!({"nonResourceURLs": [CHANNEL, format!("{CHANNEL}/*")], "verbs": ["get", "put", "post"]});
    for (name, rules) in [
        (VIEWER_ROLE, vec![reach(Access::View)]),
        (
            ADMIN_ROLE,
            vec![reach(Access::View), reach(Access::Administer), steer],
        ),
        (PUBLISHER_ROLE, vec![publish]),
    ] {
        let path = format!("/apis/rbac.authorization.k8s.io/v1/clusterroles/{name}");
        apply(client, &path, role(name, rules).to_string()).await?;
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

/// Each role also reads the sites and the rollouts.
fn role(name: &str, mut rules: Vec<Value>) -> Value {
    rules.extend([
        json!({"apiGroups": [GROUP], "resources": [PLURAL], "verbs": ["get", "list", "watch"]}),
        json!({"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [STATE_CONFIG_MAP], "verbs": ["get"]}),
        json!({"nonResourceURLs": ["/coracle/sites", CHANNEL], "verbs": ["get"]}),
    ]);
    json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": name}, "rules": rules})
}
