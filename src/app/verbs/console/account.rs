//! The service accounts of the console's links, and their rights.

use super::NAMESPACE;
use coracle_client::{encode_segment, object_path};
use serde_json::{Value, json};

const GROUP: &str = "rbac.authorization.k8s.io";
/// The permissions that the role `view` lacks: nodes, volumes and the like, which are in no namespace, and Gateways with their routes.
const VIEWER: &str = "coracle:console";

/// What a link may do.
#[derive(Clone, Copy)]
pub struct Account<'a> {
    pub is_admin: bool,
    /// The only namespace that it has rights in.
    pub namespace: Option<&'a str>,
}

impl Account<'_> {
    /// `namespaceOfSession` in `console/pages/session.js` reads the namespace from it.
    pub fn name(self) -> String {
        match (self.namespace, self.is_admin) {
            (None, false) => "console".to_owned(),
            (None, true) => "console-admin".to_owned(),
            (Some(namespace), false) => format!("console-view-{namespace}"),
            (Some(namespace), true) => format!("console-edit-{namespace}"),
        }
    }

    pub fn describe_rights(self) -> String {
        let place = self
            .namespace
            .map_or_default(|namespace| format!(" in namespace {namespace}"));
        if self.is_admin {
            format!("It may change everything{place}")
        } else {
            format!("It may only read{place} (--admin: change everything{place})")
        }
    }

    /// Its rights and then the service account, with their paths.
    pub fn objects(self) -> Vec<(String, Value)> {
        let name = self.name();
        let mut all = match (self.namespace, self.is_admin) {
            (None, true) => vec![self.binding("coracle:console-admin", "cluster-admin")],
            (None, false) => vec![
                viewer_role(),
                self.binding(VIEWER, VIEWER),
                self.binding("coracle:console-view", "view"),
            ],
            (Some(_), true) => vec![
                self.binding("coracle:console-edit", "edit"),
                self.binding("coracle:console-edit-routes", "coracle:edit-routes"),
            ],
            (Some(_), false) => vec![
                self.binding("coracle:console-view", "view"),
                self.binding("coracle:console-view-routes", "coracle:view-routes"),
            ],
        };

        all.push((
            format!("/api/v1/namespaces/{NAMESPACE}/serviceaccounts/{}", encode_segment(&name)),
            json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name, "namespace": NAMESPACE}}),
        ));
        all
    }

    fn binding(self, name: &str, role: &str) -> (String, Value) {
        let (kind, plural) = match self.namespace {
            Some(_) => ("RoleBinding", "rolebindings"),
            None => ("ClusterRoleBinding", "clusterrolebindings"),
        };
        let object = json!({
            "apiVersion": format!("{GROUP}/v1"), "kind": kind, "metadata": {"name": name},
            "roleRef": {"apiGroup": GROUP, "kind": "ClusterRole", "name": role},
            "subjects": [{"kind": "ServiceAccount", "name": self.name(), "namespace": NAMESPACE}],
        });
        (
            object_path(GROUP, "v1", plural, self.namespace, Some(name), None),
            object,
        )
    }
}

fn viewer_role() -> (String, Value) {
    let read = json!(["get", "list", "watch"]);
    let rule = |group: &str, resources: &[&str]| json!({"apiGroups": [group], "resources": resources, "verbs": read});
    let role = json!({
        "apiVersion": format!("{GROUP}/v1"), "kind": "ClusterRole", "metadata": {"name": VIEWER},
        "rules": [
            rule("", &["nodes", "persistentvolumes"]),
            rule("storage.k8s.io", &["storageclasses", "volumeattachments"]),
            rule("apiextensions.k8s.io", &["customresourcedefinitions"]),
            rule("gateway.networking.k8s.io", &["gateways", "grpcroutes", "httproutes"]),
            rule("coracle.dev", &["sites"]),
            {"nonResourceURLs": ["/coracle/status", "/coracle/sites"], "verbs": ["get"]},
        ],
    });
    (
        object_path(GROUP, "v1", "clusterroles", None, Some(VIEWER), None),
        role,
    )
}
