//! Classifies the kubelet's requests for the replica. Pure functions.

use coracle_client::object_versions;
use coracle_kubelet::spec::volumes::BundleQuery;
use coracle_store::Key;
use http::{Method, Uri};

/// Collections that the replica stores as they are listed and watched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicatedCollection {
    /// This node's pods: the kubelet lists only these.
    Pods,
    /// All Services.
    Services,
    /// All EndpointSlices, for the Service proxy.
    EndpointSlices,
    /// All NetworkPolicies.
    NetworkPolicies,
    /// All Namespaces, with their labels and pod networks.
    Namespaces,
}

impl ReplicatedCollection {
    pub fn plural(self) -> &'static str {
        match self {
            ReplicatedCollection::Pods => "pods",
            ReplicatedCollection::Services => "services",
            ReplicatedCollection::EndpointSlices => "endpointslices",
            ReplicatedCollection::NetworkPolicies => "networkpolicies",
            ReplicatedCollection::Namespaces => "namespaces",
        }
    }

    /// The prefix of its objects' keys.
    pub fn prefix(self) -> &'static str {
        match self {
            ReplicatedCollection::Pods => "pods/",
            ReplicatedCollection::Services => "services/",
            ReplicatedCollection::EndpointSlices => "endpointslices/",
            ReplicatedCollection::NetworkPolicies => "networkpolicies/",
            ReplicatedCollection::Namespaces => "namespaces/",
        }
    }

    /// `None`: for kinds without a namespace.
    pub fn key(self, namespace: Option<&str>, name: &str) -> Key {
        match namespace {
            Some(namespace) => Key(format!("{}{namespace}/{name}", self.prefix())),
            None => Key(format!("{}{name}", self.prefix())),
        }
    }
}

/// Objects that are stored when they are requested by name.
const REFERENCED_PATHS: &[&str] = &[
    "configmaps",
    "nodes",
    "persistentvolumeclaims",
    "persistentvolumes",
    "secrets",
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicaRequest {
    /// The first or only page of a collection. `any`: an old state is acceptable.
    List {
        of: ReplicatedCollection,
        any: bool,
    },
    /// A further page.
    More(ReplicatedCollection),
    /// `from_here`: continues a list that the replica answered.
    Watch {
        of: ReplicatedCollection,
        from_here: bool,
    },
    One(Key),
    /// A service account token.
    Token {
        namespace: String,
        account: String,
    },
    NewEvent {
        namespace: String,
    },
    ChangedEvent(Key),
    /// The versions of the objects that this node's pods refer to.
    Versions,
    /// The node's heartbeat.
    Heartbeat,
    /// A request that does not concern the replica.
    Other,
}

/// The resource version of lists from the replica. Servers start at 1.
pub const REPLICA_VERSION: &str = "0";

/// Paths of stored collections outside the core group.
const OTHER_GROUPS: [(&str, ReplicatedCollection); 2] = [
    (
        "/apis/discovery.k8s.io/v1/endpointslices",
        ReplicatedCollection::EndpointSlices,
    ),
    (
        "/apis/networking.k8s.io/v1/networkpolicies",
        ReplicatedCollection::NetworkPolicies,
    ),
];

/// The path of nodes' heartbeat leases.
const HEARTBEATS: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

/// RuntimeClasses are stored when requested by name, like [`REFERENCED_PATHS`].
const RUNTIME_CLASSES: &str = "/apis/node.k8s.io/v1/runtimeclasses/";

/// ClusterTrustBundles too, and the lists that volumes with a selector request.
const TRUST_BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";

impl ReplicaRequest {
    pub fn of(method: &Method, uri: &Uri) -> ReplicaRequest {
        if method == Method::GET
            && let Some(name) = uri.path().strip_prefix(RUNTIME_CLASSES)
        {
            return ReplicaRequest::One(runtime_class(name));
        }
        if method == Method::GET
            && let Some(query) = uri.path().strip_prefix(TRUST_BUNDLES)
        {
            return trust_bundle_request(query, uri);
        }
        let mut elsewhere = OTHER_GROUPS.iter();
        if method == Method::GET
            && let Some((_, of)) = elsewhere.find(|(path, _)| *path == uri.path())
        {
            return collection(*of, uri);
        }
        if uri.path().starts_with(HEARTBEATS) {
            return ReplicaRequest::Heartbeat;
        }
        if object_versions::PATH.split('?').next() == Some(uri.path()) {
            return ReplicaRequest::Versions;
        }
        let Some(path) = uri.path().strip_prefix("/api/v1/") else {
            return ReplicaRequest::Other;
        };
        let parts: Vec<&str> = path.split('/').collect();
        match (method.as_str(), parts.as_slice()) {
            ("GET", ["pods"]) => collection(ReplicatedCollection::Pods, uri),
            ("GET", ["services"]) => collection(ReplicatedCollection::Services, uri),
            ("GET", ["namespaces"]) => collection(ReplicatedCollection::Namespaces, uri),
            ("GET", [plural, name]) if REFERENCED_PATHS.contains(plural) => {
                ReplicaRequest::One(Key(format!("{plural}/{name}")))
            }
            ("GET", ["namespaces", space, plural, name]) if REFERENCED_PATHS.contains(plural) => {
                ReplicaRequest::One(Key(format!("{plural}/{space}/{name}")))
            }
            ("POST", ["namespaces", space, "serviceaccounts", account, "token"]) => {
                ReplicaRequest::Token {
                    namespace: (*space).to_owned(),
                    account: (*account).to_owned(),
                }
            }
            ("POST", ["namespaces", space, "events"]) => ReplicaRequest::NewEvent {
                namespace: (*space).to_owned(),
            },
            ("PATCH", ["namespaces", space, "events", name]) => {
                ReplicaRequest::ChangedEvent(Key(format!("events/{space}/{name}")))
            }
            _ => ReplicaRequest::Other,
        }
    }
}

/// The key of a RuntimeClass.
pub fn runtime_class(name: &str) -> Key {
    Key(format!("runtimeclasses.node.k8s.io/{name}"))
}

/// The key of a ClusterTrustBundle, or of the list of those that match.
pub fn trust_bundles(query: &BundleQuery) -> Key {
    let name = match query {
        BundleQuery::Name(name) => name.clone(),
        BundleQuery::Matching { fields, labels } => format!(".matching/{fields}/{labels}"),
    };
    Key(format!("clustertrustbundles.certificates.k8s.io/{name}"))
}

/// `name`: the path behind the collection's, with a slash.
fn trust_bundle_request(name: &str, uri: &Uri) -> ReplicaRequest {
    let selector = |name: &str| query_value(uri, name).unwrap_or_default();
    let query = match name.strip_prefix('/') {
        Some(name) => BundleQuery::Name(name.to_owned()),
        None if query_value(uri, "continue").is_some() => return ReplicaRequest::Other,
        None => BundleQuery::Matching {
            fields: selector("fieldSelector"),
            labels: selector("labelSelector"),
        },
    };
    ReplicaRequest::One(trust_bundles(&query))
}

fn query_value(uri: &Uri, name: &str) -> Option<String> {
    form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes())
        .find(|(key, _)| key == name)
        .map(|(_, value)| value.into_owned())
}

fn collection(of: ReplicatedCollection, uri: &Uri) -> ReplicaRequest {
    let value = |name: &str| query_value(uri, name);
    // Other nodes' pods are listed only for their addresses, which are useless while those nodes are unreachable.
    let others = |fields: String| fields.starts_with("spec.nodeName!=");
    if of == ReplicatedCollection::Pods && value("fieldSelector").is_some_and(others) {
        return ReplicaRequest::Other;
    }
    let version = value("resourceVersion");
    if value("watch").is_some() {
        let from_here = version.as_deref() == Some(REPLICA_VERSION);
        return ReplicaRequest::Watch { of, from_here };
    }
    if value("continue").is_some() {
        return ReplicaRequest::More(of);
    }
    let any = version.as_deref() == Some("0");
    ReplicaRequest::List { of, any }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_told_apart() {
        let one = |key: &str| ReplicaRequest::One(Key(key.to_owned()));
        let pods = ReplicatedCollection::Pods;
        let class = format!("{RUNTIME_CLASSES}runc");
        let mine = "/api/v1/pods?limit=500&fieldSelector=spec.nodeName%3Da";
        for (method, uri, ask) in [
            (
                "GET",
                mine.to_owned(),
                ReplicaRequest::List {
                    of: pods,
                    any: false,
                },
            ),
            (
                "GET",
                format!("{mine}&resourceVersion=0"),
                ReplicaRequest::List {
                    of: pods,
                    any: true,
                },
            ),
            (
                "GET",
                format!("{mine}&continue=x"),
                ReplicaRequest::More(pods),
            ),
            ("GET", class, one("runtimeclasses.node.k8s.io/runc")),
            (
                "GET",
                format!("{mine}&watch=1&resourceVersion=0"),
                ReplicaRequest::Watch {
                    of: pods,
                    from_here: true,
                },
            ),
            (
                "GET",
                format!("{mine}&watch=1&resourceVersion=7"),
                ReplicaRequest::Watch {
                    of: pods,
                    from_here: false,
                },
            ),
            (
                "GET",
                "/api/v1/services?limit=5".to_owned(),
                ReplicaRequest::List {
                    of: ReplicatedCollection::Services,
                    any: false,
                },
            ),
            (
                "GET",
                "/apis/discovery.k8s.io/v1/endpointslices?resourceVersion=0".to_owned(),
                ReplicaRequest::List {
                    of: ReplicatedCollection::EndpointSlices,
                    any: true,
                },
            ),
            (
                "GET",
                "/apis/networking.k8s.io/v1/networkpolicies?watch=1&resourceVersion=7".to_owned(),
                ReplicaRequest::Watch {
                    of: ReplicatedCollection::NetworkPolicies,
                    from_here: false,
                },
            ),
            (
                "GET",
                "/api/v1/pods?fieldSelector=spec.nodeName%21%3Da&resourceVersion=0".to_owned(),
                ReplicaRequest::Other,
            ),
            ("GET", "/api/v1/nodes/a".to_owned(), one("nodes/a")),
            (
                "GET",
                format!("{TRUST_BUNDLES}/a"),
                one("clustertrustbundles.certificates.k8s.io/a"),
            ),
            (
                "GET",
                format!(
                    "{TRUST_BUNDLES}?limit=500&labelSelector=a%3Db&fieldSelector=spec.signerName%3Dx.io%2Fy"
                ),
                one("clustertrustbundles.certificates.k8s.io/.matching/spec.signerName=x.io/y/a=b"),
            ),
            (
                "GET",
                "/api/v1/namespaces/n/secrets/s".to_owned(),
                one("secrets/n/s"),
            ),
            (
                "GET",
                "/api/v1/namespaces/n/secrets".to_owned(),
                ReplicaRequest::Other,
            ),
            (
                "GET",
                "/api/v1/namespaces/n/pods/a".to_owned(),
                ReplicaRequest::Other,
            ),
            (
                "DELETE",
                "/api/v1/namespaces/n/secrets/s".to_owned(),
                ReplicaRequest::Other,
            ),
            (
                "GET",
                "/apis/coordination.k8s.io/v1/namespaces/n/leases/a".to_owned(),
                ReplicaRequest::Other,
            ),
            (
                "PUT",
                "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/a".to_owned(),
                ReplicaRequest::Heartbeat,
            ),
            (
                "GET",
                object_versions::PATH.to_owned(),
                ReplicaRequest::Versions,
            ),
            (
                "POST",
                "/api/v1/namespaces/n/serviceaccounts/a/token".to_owned(),
                ReplicaRequest::Token {
                    namespace: "n".to_owned(),
                    account: "a".to_owned(),
                },
            ),
            (
                "POST",
                "/api/v1/namespaces/n/events".to_owned(),
                ReplicaRequest::NewEvent {
                    namespace: "n".to_owned(),
                },
            ),
            (
                "PATCH",
                "/api/v1/namespaces/n/events/e".to_owned(),
                ReplicaRequest::ChangedEvent(Key("events/n/e".to_owned())),
            ),
        ] {
            let method = method.parse().unwrap();
            assert_eq!(
                ReplicaRequest::of(&method, &uri.parse().unwrap()),
                ask,
                "{uri}"
            );
        }
    }
}
