//! Authorizes requests by RBAC and words the refusals.
//! <https://kubernetes.io/docs/reference/access-authn-authz/authorization/>

use super::rbac::rules::{Attributes, Resource};
use crate::server::request::Target;
use crate::status::{ApiError, ApiResult};
use crate::user::UNAUTHENTICATED;
use crate::{Api, User};
use coracle_object::json_fields::map;
use http::{Method, Uri};
use serde_json::json;
use std::borrow::Cow;

/// The user name of anonymous requests. They may do what `system:unauthenticated` is bound to: read health and version.
const ANONYMOUS: &str = "system:anonymous";

/// Subresources that change something although a WebSocket opens them with GET. A kubelet's paths have the same names.
const STREAMS: &[&str] = &["attach", "exec", "portforward"];

/// The user of a request without credentials.
pub(crate) fn anonymous() -> User {
    User {
        name: ANONYMOUS.to_owned(),
        groups: vec![UNAUTHENTICATED.to_owned()],
        ..User::default()
    }
}

impl Api {
    /// Rejects a request that `user` may not make (`None`: anonymous).
    pub(crate) fn authorize(&self, user: Option<&User>, attributes: &Attributes) -> ApiResult<()> {
        let authenticated = user.is_some();
        let user = &*named(user);
        let decision = self.decide(user, attributes)?;
        if decision.allowed {
            // A WebSocket's GET needs the same permission as a POST of the same stream (upstream since 1.35).
            if attributes.verb == "get" && opens_stream(attributes) {
                let create = Attributes {
                    verb: "create".to_owned(),
                    ..attributes.clone()
                };
                return self.authorize(Some(user), &create);
            }
            return Ok(());
        }
        if !authenticated {
            return Err(ApiError::unauthorized());
        }
        Err(forbidden(user, attributes, &decision.reason))
    }

    /// RBAC's decision, without a request to authorize.
    pub(crate) fn decide(
        &self,
        user: &User,
        attributes: &Attributes,
    ) -> ApiResult<super::rbac::policy::Decision> {
        if let Some(node) = super::node_limits::node_of(user) {
            let allowed = super::node_limits::allows(&self.inner.pod_index, node, attributes)?;
            if let Some(reason) = allowed.err() {
                return Ok(super::rbac::policy::Decision {
                    allowed: false,
                    reason,
                });
            }
        }
        Ok(self
            .inner
            .policy
            .with_policy(|policy| policy.decide(user, attributes))?)
    }
}

/// The user; for anonymous requests the one that stands for them.
pub(crate) fn named(user: Option<&User>) -> Cow<'_, User> {
    user.map_or_else(
        || {
            Cow::Owned(User {
                name: ANONYMOUS.to_owned(),
                groups: vec![UNAUTHENTICATED.to_owned()],
                ..User::default()
            })
        },
        Cow::Borrowed,
    )
}

/// Whether the request opens a stream into a pod, by the pod's own path or through its node's kubelet.
fn opens_stream(attributes: &Attributes) -> bool {
    let Some(resource) = &attributes.resource else {
        return false;
    };
    if resource.resource == "nodes" && resource.subresource == "proxy" {
        let Target::Resource(path) = Target::parse(&attributes.path) else {
            return false;
        };
        let endpoint = path
            .rest
            .split('/')
            .find(|part| !part.is_empty())
            .unwrap_or_default();
        return STREAMS
            .iter()
            .any(|stream| stream.eq_ignore_ascii_case(endpoint));
    }
    STREAMS.contains(&resource.subresource.as_str())
}

/// A 403 error in upstream's words.
pub(crate) fn forbidden(user: &User, attributes: &Attributes, reason: &str) -> ApiError {
    let (verb, who) = (&attributes.verb, &user.name);
    let why = if reason.is_empty() {
        String::new()
    } else {
        format!(": {reason}")
    };
    let Some(resource) = &attributes.resource else {
        let path = &attributes.path;
        return ApiError::forbidden(format!(
            "forbidden: User {who:?} cannot {verb} path {path:?}{why}"
        ));
    };
    let scope = if resource.namespace.is_empty() {
        "at the cluster scope".to_owned()
    } else {
        format!("in the namespace {:?}", resource.namespace)
    };
    let (plural, group, name) = (&resource.resource, &resource.group, &resource.name);
    let qualified = if group.is_empty() {
        plural.clone()
    } else {
        format!("{plural}.{group}")
    };
    let which = if name.is_empty() {
        String::new()
    } else {
        format!(" {name:?}")
    };
    let mut error = ApiError::forbidden(format!(
        "{qualified}{which} is forbidden: User {who:?} cannot {verb} resource {:?} in API group {group:?} {scope}{why}",
        resource.combined()
    ));
    *error.details = json!({"name": name, "group": group, "kind": plural});
    if let Some(details) = error.details.as_object_mut() {
        details.retain(|_, value| value != "");
    }
    error
}

/// Whether the admin API has each step of this request authorized for the user.
fn acts_as_user(path: &str) -> bool {
    let name = path.strip_prefix("/coracle/").unwrap_or_default();
    matches!(
        name.split('/').next(),
        Some("operations" | "apply" | "history")
    )
}

/// The namespace or pod whose status the admin API is asked for.
fn judged_object(path: &str) -> Option<Target> {
    let rest = path.strip_prefix("/coracle/status/namespaces/")?;
    Some(Target::parse(&format!("/api/v1/namespaces/{rest}")))
}

/// The attributes of a request that authorization checks.
/// <https://kubernetes.io/docs/reference/access-authn-authz/authorization/#determine-the-request-verb>
pub(crate) fn attributes(method: &Method, target: &Target, uri: &Uri) -> Attributes {
    // Each write of a batch is authorized too.
    if let Target::Batch(namespace) = target {
        return Attributes {
            verb: "patch".to_owned(),
            resource: Some(Resource {
                group: "apps".to_owned(),
                namespace: namespace.clone(),
                resource: "deployments".to_owned(),
                ..Resource::default()
            }),
            path: uri.path().to_owned(),
        };
    }

    // These act as the user, so whoever may ask for the own rights gets that far.
    if *target == Target::Admin && acts_as_user(uri.path()) {
        return Attributes {
            verb: "create".to_owned(),
            resource: Some(Resource {
                group: "authorization.k8s.io".to_owned(),
                resource: "selfsubjectaccessreviews".to_owned(),
                ..Resource::default()
            }),
            path: uri.path().to_owned(),
        };
    }

    // Whoever may read the object may ask for its status, which is collected with the user's own rights.
    let judged = judged_object(uri.path());
    let Target::Resource(path) = judged.as_ref().unwrap_or(target) else {
        return Attributes::path(&method.as_str().to_lowercase(), uri.path());
    };
    let mut name = path.name.clone().unwrap_or_default();
    let mut verb = match (method.as_str(), path.name.is_some()) {
        ("GET" | "HEAD", true) => "get",
        ("GET" | "HEAD", false) => "list",
        ("POST", _) => "create",
        ("PUT", _) => "update",
        ("PATCH", _) => "patch",
        ("DELETE", true) => "delete",
        ("DELETE", false) => "deletecollection",
        _ => "",
    };
    if path.name.is_none() {
        for (key, value) in form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()) {
            match &*key {
                "watch" if verb == "list" && coracle_object::url::is_true(&value) => {
                    verb = "watch";
                }
                // A list restricted to one name can be allowed by that name.
                "fieldSelector" if matches!(verb, "list" | "watch" | "deletecollection") => {
                    selected_name(&value)
                        .unwrap_or_default()
                        .clone_into(&mut name);
                }
                _ => {}
            }
        }
    }
    // A namespace object counts as inside itself, so that a Role in the namespace can allow reading it.
    let namespace = match &path.namespace {
        Some(namespace) => namespace.clone(),
        None if path.group.is_empty() && path.resource == "namespaces" => name.clone(),
        None => String::new(),
    };
    Attributes {
        verb: verb.to_owned(),
        resource: Some(Resource {
            group: path.group.clone(),
            namespace,
            resource: path.resource.clone(),
            subresource: path.subresource.clone().unwrap_or_default(),
            name,
        }),
        path: uri.path().to_owned(),
    }
}

fn selected_name(selector: &str) -> Option<&str> {
    selector.split(',').find_map(|term| {
        let (field, value) = term.split_once('=')?;
        (field.trim() == "metadata.name").then(|| value.trim_start_matches('=').trim())
    })
}

/// The `extra` field of a user in a review.
pub(crate) fn extra_of(
    spec: &serde_json::Value,
) -> std::collections::BTreeMap<String, Vec<String>> {
    map(spec, "/extra")
        .iter()
        .map(|(key, values)| {
            let values = values.as_array().into_iter().flatten();
            let values = values.filter_map(|value| value.as_str().map(str::to_owned));
            (key.clone(), values.collect())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(method: &str, uri: &str) -> Attributes {
        let uri: Uri = uri.parse().unwrap();
        attributes(&method.parse().unwrap(), &Target::parse(uri.path()), &uri)
    }

    #[test]
    fn attributes_match_upstream() {
        for (method, uri, verb, namespace, resource, name) in [
            ("GET", "/api/v1/pods", "list", "", "pods", ""),
            (
                "GET",
                "/coracle/status/namespaces/a",
                "get",
                "a",
                "namespaces",
                "a",
            ),
            (
                "GET",
                "/coracle/status/namespaces/a/pods/b",
                "get",
                "a",
                "pods",
                "b",
            ),
            ("GET", "/api/v1/pods?watch=true", "watch", "", "pods", ""),
            ("GET", "/api/v1/pods?watch=0", "list", "", "pods", ""),
            (
                "GET",
                "/api/v1/namespaces/a/pods/web",
                "get",
                "a",
                "pods",
                "web",
            ),
            (
                "GET",
                "/api/v1/namespaces/a/pods/web?watch=1",
                "get",
                "a",
                "pods",
                "web",
            ),
            (
                "GET",
                "/api/v1/namespaces/a/pods/web/log",
                "get",
                "a",
                "pods/log",
                "web",
            ),
            (
                "POST",
                "/api/v1/namespaces/a/pods",
                "create",
                "a",
                "pods",
                "",
            ),
            (
                "PUT",
                "/apis/apps/v1/namespaces/a/deployments/d",
                "update",
                "a",
                "deployments",
                "d",
            ),
            (
                "PATCH",
                "/api/v1/nodes/n/status",
                "patch",
                "",
                "nodes/status",
                "n",
            ),
            (
                "DELETE",
                "/api/v1/namespaces/a/pods",
                "deletecollection",
                "a",
                "pods",
                "",
            ),
            (
                "DELETE",
                "/api/v1/namespaces/a",
                "delete",
                "a",
                "namespaces",
                "a",
            ),
            ("GET", "/api/v1/namespaces", "list", "", "namespaces", ""),
            (
                "GET",
                "/api/v1/namespaces/a/configmaps?fieldSelector=metadata.name%3Dx&watch=true",
                "watch",
                "a",
                "configmaps",
                "x",
            ),
        ] {
            let attributes = of(method, uri);
            let found = attributes.resource.unwrap();
            assert_eq!(
                (
                    &*attributes.verb,
                    &*found.namespace,
                    &*found.combined(),
                    &*found.name
                ),
                (verb, namespace, resource, name),
                "{method} {uri}"
            );
        }
        let asked = of("POST", "/version");
        assert_eq!((&*asked.verb, &*asked.path), ("post", "/version"));
        assert!(asked.resource.is_none());
    }

    #[test]
    fn streams_through_a_nodes_proxy_are_found() {
        for (uri, streams) in [
            ("/api/v1/namespaces/a/pods/p/exec", true),
            ("/api/v1/namespaces/a/pods/p/log", false),
            ("/api/v1/nodes/n/proxy/exec/a/p/c?command=id", true),
            ("/api/v1/nodes/n:10250/proxy/portForward/a/p", true),
            ("/api/v1/nodes/n/proxy//%65xec/a/p/c", true),
            ("/api/v1/nodes/n/proxy/%2Fexec%2Fa/p/c", true),
            ("/api/v1/nodes/n/proxy/pods", false),
            ("/api/v1/nodes/n/proxy", false),
            ("/version", false),
        ] {
            assert_eq!(opens_stream(&of("GET", uri)), streams, "{uri}");
        }
    }

    #[test]
    fn refusals_have_upstreams_words() {
        let user = User {
            name: "jo".into(),
            ..User::default()
        };
        let message = |method: &str, uri: &str| forbidden(&user, &of(method, uri), "").message;
        assert_eq!(
            message("GET", "/api/v1/namespaces/a/pods"),
            "pods is forbidden: User \"jo\" cannot list resource \"pods\" in API group \"\" in the namespace \"a\""
        );
        assert_eq!(
            message("GET", "/apis/apps/v1/namespaces/a/deployments/d/status"),
            "deployments.apps \"d\" is forbidden: User \"jo\" cannot get resource \"deployments/status\" in API group \"apps\" in the namespace \"a\""
        );
        assert_eq!(
            message("GET", "/api/v1/nodes"),
            "nodes is forbidden: User \"jo\" cannot list resource \"nodes\" in API group \"\" at the cluster scope"
        );
        assert_eq!(
            message("GET", "/metrics"),
            "forbidden: User \"jo\" cannot get path \"/metrics\""
        );
    }
}
