//! Finds out from API discovery which kinds can be listed and deleted.
//! <https://kubernetes.io/docs/concepts/overview/kubernetes-api/#discovery-api>

use crate::{Client, ClientError};
use coracle_object::json_fields::{boolean, list, text};
use coracle_object::storage_version;
use http::Method;
use serde_json::Value;
use std::collections::BTreeMap;

/// Groups that serve core/v1 Events in another form. They are left out so that each object counts once.
const DUPLICATE_GROUPS: &[&str] = &["events.k8s.io"];

/// The APIServices of extension servers. Those of the API's own groups have the label.
pub const EXTENSION_SERVERS: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
pub const EXTENSION_SERVERS_SELECTOR: &str = "!kube-aggregator.kubernetes.io/automanaged";

/// The resources that the API serves.
#[derive(Debug, Default)]
pub struct Discovery {
    /// Each listable and deletable kind once, in the version in which it is stored if that is served, and otherwise in
    /// the preferred one.
    pub resources: Vec<Resource>,
    /// Group versions whose kinds are unknown, and why. Usually their extension server does not answer.
    pub failures: BTreeMap<String, String>,
}

/// Asks for all groups. Only the loss of `/apis` or the core group is an error.
pub async fn discover(client: &Client) -> Result<Discovery, ClientError> {
    let groups = client.send_value(Method::GET, "/apis", None).await?;
    let core = client.send_value(Method::GET, "/api/v1", None).await?;
    let mut discovery = Discovery::default();
    add_resources(&mut discovery.resources, resources_of("", "v1", &core));
    let servers = format!("{EXTENSION_SERVERS}?labelSelector={EXTENSION_SERVERS_SELECTOR}");
    let servers = client.send_value(Method::GET, &servers, None).await?;
    for group in list(&groups, "/groups") {
        let name = text(group, "/name");
        if DUPLICATE_GROUPS.contains(&name) {
            continue;
        }
        let preferred = text(group, "/preferredVersion/version");
        let others = list(group, "/versions").iter();
        let others = others.map(|version| text(version, "/version"));
        let others = others.filter(|version| *version != preferred);
        for version in std::iter::once(preferred).chain(others) {
            let path = format!("/apis/{name}/{version}");
            match client.send_value(Method::GET, &path, None).await {
                Ok(answer) => {
                    let mut found = resources_of(name, version, &answer);
                    let object = format!("{version}.{name}");
                    let mut servers = list(&servers, "/items").iter();
                    let is_aggregated =
                        servers.any(|server| text(server, "/metadata/name") == object);
                    for resource in &mut found {
                        resource.is_aggregated = is_aggregated;
                    }
                    add_resources(&mut discovery.resources, found);
                }
                Err(error) => {
                    let group_version = format!("{name}/{version}");
                    discovery.failures.insert(group_version, error.to_string());
                }
            }
        }
    }
    Ok(discovery)
}

/// Adds the kinds of one version. Kinds already found in a preferred version get this one if they are stored in it.
fn add_resources(resources: &mut Vec<Resource>, of_version: Vec<Resource>) {
    for new in of_version {
        let mut existing = resources.iter_mut();
        match existing.find(|known| known.is_same_kind(&new)) {
            Some(existing) => {
                let served = std::mem::take(&mut existing.served_versions);
                let served = served.into_iter().chain(new.served_versions.clone());
                let served = served.collect();
                if new.is_stored_version {
                    *existing = new;
                }
                existing.served_versions = served;
            }
            None => resources.push(new),
        }
    }
}

/// The kinds of one `APIResourceList`.
fn resources_of(group: &str, version: &str, answer: &Value) -> Vec<Resource> {
    let has = |resource: &Value, verb: &str| list(resource, "/verbs").iter().any(|v| v == verb);
    let api_version = if group.is_empty() {
        version.to_owned()
    } else {
        format!("{group}/{version}")
    };
    list(answer, "/resources")
        .iter()
        .filter(|r| has(r, "list") && has(r, "delete") && !text(r, "/name").contains('/'))
        .map(|r| Resource {
            api_version: api_version.clone(),
            is_stored_version: text(r, "/storageVersionHash")
                == storage_version::hash(group, version, text(r, "/kind")),
            served_versions: vec![api_version.clone()],
            group: group.to_owned(),
            version: version.to_owned(),
            plural: text(r, "/name").to_owned(),
            kind: text(r, "/kind").to_owned(),
            namespaced: boolean(r, "/namespaced"),
            is_aggregated: false,
        })
        .collect()
}

/// A kind that can be listed and deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resource {
    /// The version for requests: the one in which objects are stored, or else the preferred one.
    pub api_version: String,
    /// Whether that is the stored one. Others may need a webhook that converts objects.
    pub is_stored_version: bool,
    /// Every `apiVersion` that serves the kind.
    pub served_versions: Vec<String>,
    pub group: String,
    pub version: String,
    pub plural: String,
    pub kind: String,
    pub namespaced: bool,
    /// An extension server has its objects.
    pub is_aggregated: bool,
}

impl Resource {
    /// Whether both are the same kind, perhaps in different versions.
    pub fn is_same_kind(&self, other: &Resource) -> bool {
        self.plural == other.plural && self.group == other.group
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_deletable_kinds_are_returned() {
        let answer = json!({"resources": [
            {"name": "pods", "kind": "Pod", "namespaced": true, "verbs": ["list", "delete"]},
            {"name": "pods/status", "kind": "Pod", "namespaced": true, "verbs": ["list", "delete"]},
            {"name": "bindings", "kind": "Binding", "namespaced": true, "verbs": ["create"]},
            {"name": "nodes", "kind": "Node", "namespaced": false, "verbs": ["list", "delete"]}
        ]});
        let found = resources_of("", "v1", &answer);
        let names: Vec<_> = found
            .iter()
            .map(|r| (r.plural.as_str(), r.namespaced))
            .collect();
        assert_eq!(names, [("pods", true), ("nodes", false)]);
        assert_eq!(
            resources_of("apps", "v1", &answer)[0].api_version,
            "apps/v1"
        );
        assert!(resources_of("", "v1", &Value::Null).is_empty());
    }

    #[test]
    fn a_kind_with_two_versions_is_returned_once() {
        let mut answer = json!({"resources": [{"name": "horizontalpodautoscalers",
            "kind": "HorizontalPodAutoscaler", "namespaced": true, "verbs": ["list", "delete"]}]});
        let mut resources = Vec::new();
        for version in ["v2", "v1"] {
            add_resources(
                &mut resources,
                resources_of("autoscaling", version, &answer),
            );
        }
        let [one] = resources.as_slice() else {
            panic!("{resources:?}");
        };
        assert_eq!(one.api_version, "autoscaling/v2");
        assert_eq!(one.served_versions, ["autoscaling/v2", "autoscaling/v1"]);
        assert!(!one.is_stored_version);

        let hash = storage_version::hash("autoscaling", "v1", "HorizontalPodAutoscaler");
        answer["resources"][0]["storageVersionHash"] = hash.into();
        add_resources(&mut resources, resources_of("autoscaling", "v1", &answer));
        assert_eq!(resources[0].api_version, "autoscaling/v1");
        assert!(resources[0].is_stored_version);
    }
}
