//! Finds the Secrets that the HTTPS listeners of Gateways ask for, and the names of each.

use crate::settings::{Issuer, Settings};
use crate::store;
use crate::wanted::{Choice, Wanted};
use coracle_client::{Client, ClientError, ListParams, optional};
use coracle_ingress_rules::gateway::objects::{
    GatewayClass, GatewaySpec, ListenerSpec, Name, Reference, ReferenceGrant,
};
use coracle_ingress_rules::gateway::{CONTROLLER, Kind, grants, hostname};
use coracle_ingress_rules::tls_secret::covers;
use coracle_object::json_fields::{Fields, text};
use coracle_object::names::check_subdomain;
use coracle_object::selector::LabelSelector;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The kinds whose changes matter.
pub const KINDS: [Kind; 5] = [
    Kind::GatewayClass,
    Kind::Gateway,
    Kind::HttpRoute,
    Kind::GrpcRoute,
    Kind::ReferenceGrant,
];

/// Without its rules, because each pass reads all routes.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Route {
    metadata: RouteMetadata,
    spec: RouteSpec,
    status: RouteStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RouteMetadata {
    namespace: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RouteSpec {
    parent_refs: Vec<Reference>,
    hostnames: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RouteStatus {
    parents: Vec<ParentStatus>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ParentStatus {
    parent_ref: Reference,
    conditions: Vec<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

#[derive(Default)]
pub struct Gateways {
    objects: Vec<Value>,
    classes: Vec<GatewayClass>,
    grants: Vec<ReferenceGrant>,
    routes: Vec<(Kind, Route)>,
    /// Only their metadata.
    namespaces: Vec<Value>,
}

/// A kind without a definition has no objects.
async fn list<T: DeserializeOwned + Send>(
    client: &Client,
    kind: Kind,
) -> Result<Vec<T>, ClientError> {
    let listed = optional(
        client
            .list_at(&kind.collection(), &ListParams::default())
            .await,
    )?;
    Ok(listed.map_or_default(|(objects, _)| objects))
}

fn https_listeners(gateway: &Value) -> impl Iterator<Item = ListenerSpec> + use<> {
    let spec = GatewaySpec::deserialize(gateway.field("spec")).unwrap_or_default();
    spec.listeners.into_iter().filter(|listener| {
        listener.protocol == "HTTPS" && listener.tls.mode.as_deref() != Some("Passthrough")
    })
}

fn is_exact(host: &str) -> bool {
    !host.is_empty() && !host.starts_with('*')
}

/// Whether a certificate can have this wildcard. Clients refuse one as short as `*.lan`.
fn can_issue(wildcard: &str, settings: &Settings) -> bool {
    let is_provable = match settings.issuer_for(wildcard) {
        Some(Issuer::Acme) => settings.has_dns(),
        Some(Issuer::Local) => true,
        None => false,
    };
    is_provable && wildcard.matches('.').count() > 1
}

impl Gateways {
    /// Reads only the kinds that the listeners need.
    pub async fn read(client: &Client) -> Result<Gateways, ClientError> {
        let mut all = Gateways {
            objects: list(client, Kind::Gateway).await?,
            ..Gateways::default()
        };
        let listeners: Vec<ListenerSpec> = all.objects.iter().flat_map(https_listeners).collect();
        if listeners.is_empty() {
            return Ok(all);
        }
        all.classes = list(client, Kind::GatewayClass).await?;
        all.grants = list(client, Kind::ReferenceGrant).await?;

        if listeners.iter().all(|one| is_exact(&one.hostname)) {
            return Ok(all);
        }
        for kind in Kind::ROUTES {
            let routes = list(client, kind).await?.into_iter();
            all.routes.extend(routes.map(|route| (kind, route)));
        }
        if (listeners.iter()).any(|one| one.allowed_routes.namespaces.selector.is_some()) {
            let metadata_client = client.clone().with_metadata_only();
            all.namespaces = store::list(&metadata_client, "/api/v1/namespaces", None).await?;
        }
        Ok(all)
    }

    /// Adds to `all`, which is by `NAMESPACE/NAME`. A Gateway has no say in a Secret that it may not use.
    pub fn add_secrets(&self, settings: &Settings, all: &mut BTreeMap<String, Wanted>) {
        for gateway in &self.objects {
            let Some(choice) = Choice::of(gateway, self.is_ours(gateway)) else {
                continue;
            };
            let name = Name::new(
                text(gateway, "/metadata/namespace"),
                text(gateway, "/metadata/name"),
            );

            for listener in https_listeners(gateway) {
                let hosts = self.hosts(&name, &listener, settings);
                let references = listener.tls.certificate_refs.iter();
                for secret in references.filter_map(|one| self.secret(&name.namespace, one)) {
                    let wanted = all.entry(secret.to_string()).or_default();
                    wanted.add(choice, hosts.iter().copied());
                }
            }
        }
    }

    fn is_ours(&self, gateway: &Value) -> bool {
        self.classes.iter().any(|class| {
            class.metadata.name == text(gateway, "/spec/gatewayClassName")
                && class.spec.controller_name == CONTROLLER
        })
    }

    /// `namespace` is that of the Gateway.
    fn secret(&self, namespace: &str, reference: &Reference) -> Option<Name> {
        let secret = reference.target(namespace);
        let is_usable = reference.is_core("Secret")
            && check_subdomain(&secret.name).is_ok()
            && grants::permits(&self.grants, Kind::Gateway, namespace, "Secret", &secret);
        is_usable.then_some(secret)
    }

    fn hosts<'a>(
        &'a self,
        gateway: &Name,
        listener: &'a ListenerSpec,
        settings: &Settings,
    ) -> BTreeSet<&'a str> {
        let own = listener.hostname.as_str();
        if is_exact(own) {
            return [own].into();
        }

        let accepted = self.routes.iter().filter(|(kind, route)| {
            route.is_accepted(gateway, listener) && self.allows(gateway, listener, *kind, route)
        });
        let mut hosts: BTreeSet<&str> = accepted
            .flat_map(|(_, route)| hostname::served(own, &route.spec.hostnames))
            .collect();

        // A certificate's wildcard covers only one label. Without any host, the report names the wildcard.
        if can_issue(own, settings) || hosts.is_empty() {
            hosts.retain(|host| !covers(own, host));
            hosts.insert(own);
        }
        hosts.remove("");
        hosts
    }

    /// A route that names the whole Gateway counts as accepted as soon as one of its listeners takes it.
    fn allows(&self, gateway: &Name, listener: &ListenerSpec, kind: Kind, route: &Route) -> bool {
        let namespace = route.metadata.namespace.as_str();
        let matches = |selector: &LabelSelector| {
            let mut namespaces = self.namespaces.iter();
            namespaces
                .any(|one| text(one, "/metadata/name") == namespace && selector.matches_object(one))
        };
        listener
            .allowed_routes
            .admits(kind, namespace == gateway.namespace, matches)
    }
}

impl Route {
    /// The status may be that of an earlier generation. Otherwise each edit would take the route's hosts away for a moment,
    /// and cost an order.
    fn is_accepted(&self, gateway: &Name, listener: &ListenerSpec) -> bool {
        let names_listener = |parent: &Reference| {
            parent.is_gateway()
                && parent.target(&self.metadata.namespace) == *gateway
                && (parent.section_name.as_ref()).is_none_or(|name| *name == listener.name)
                && parent.port.is_none_or(|port| port == listener.port)
        };
        let accepts = |parent: &ParentStatus| {
            let mut conditions = parent.conditions.iter();
            names_listener(&parent.parent_ref)
                && conditions.any(|one| one.kind == "Accepted" && one.status == "True")
        };
        self.spec.parent_refs.iter().any(names_listener) && self.status.parents.iter().any(accepts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::settings;
    use crate::wanted::ANNOTATION;
    use coracle_ingress_rules::gateway::GROUP;
    use serde_json::json;

    fn parsed<T: DeserializeOwned>(object: &Value) -> T {
        T::deserialize(object).unwrap()
    }

    /// The Gateway `net/door` with one listener `tls`, whose Secret is `cert` unless `fields` say otherwise.
    fn cluster(fields: &Value) -> Gateways {
        let mut listener = json!({"name": "tls", "port": 443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "cert"}]}});
        for (key, value) in fields.as_object().unwrap() {
            listener[key] = value.clone();
        }
        let spec = json!({"gatewayClassName": "ours", "listeners": [listener]});
        let class = json!({"metadata": {"name": "ours"}, "spec": {"controllerName": CONTROLLER}});
        Gateways {
            objects: vec![json!({"metadata": {"namespace": "net", "name": "door"}, "spec": spec})],
            classes: vec![parsed(&class)],
            namespaces: vec![json!({"metadata": {"name": "shop", "labels": {"public": "yes"}}})],
            ..Gateways::default()
        }
    }

    fn route(namespace: &str, hosts: &str, parent: &Value, accepted: &str) -> (Kind, Route) {
        let hosts: Vec<&str> = hosts.split_whitespace().collect();
        let conditions = json!([{"type": "ResolvedRefs", "status": "True"}, {"type": "Accepted", "status": accepted}]);
        let route = json!({"metadata": {"namespace": namespace}, "spec": {"parentRefs": [parent], "hostnames": hosts},
            "status": {"parents": [{"parentRef": parent, "conditions": conditions}]}});
        (Kind::HttpRoute, parsed(&route))
    }

    /// Such as `net/cert: a.test b.test`.
    fn summary(cluster: &Gateways, parts: &str) -> String {
        let mut all = BTreeMap::new();
        cluster.add_secrets(&settings(parts), &mut all);
        let line = |(id, wanted): (String, Wanted)| {
            format!("{id}: {}", Vec::from_iter(wanted.hosts).join(" "))
        };
        all.into_iter().map(line).collect::<Vec<_>>().join("; ")
    }

    #[test]
    #[rustfmt::skip]
    fn routes_supply_the_names_that_a_listener_cannot() {
        for (parts, listener, hosts, expected) in [
            ("acme", "a.test", "b.test", "a.test"),
            ("acme", "", "a.test b.test", "a.test b.test"),
            ("acme", "", "", ""),
            ("acme", "*.a.test", "x.a.test b.test", "x.a.test"),
            ("acme", "*.a.test", "b.test", "*.a.test"),
            ("acme dns", "*.a.test", "x.a.test", "*.a.test"),
            ("acme dns", "*.a.test", "x.a.test x.y.a.test", "*.a.test x.y.a.test"),
            ("local", "*.home.lan", "nas.home.lan", "*.home.lan"),
            ("local", "*.lan", "nas.lan", "nas.lan"),
        ] {
            let mut cluster = cluster(&json!({"hostname": listener}));
            cluster.routes.push(route("net", hosts, &json!({"name": "door"}), "True"));
            assert_eq!(summary(&cluster, parts), format!("net/cert: {expected}"), "{parts} {listener} {hosts}");
        }
    }

    #[test]
    #[rustfmt::skip]
    fn only_a_route_of_this_listener_adds_names() {
        let all = || json!({"namespaces": {"from": "All"}});
        let selecting = |value: &str| json!({"namespaces": {"from": "Selector", "selector": {"matchLabels": {"public": value}}}});
        let door = || json!({"name": "door", "namespace": "net"});
        let door_with = |key: &str, value: Value| json!({"name": "door", "namespace": "net", key: value});

        for (case, allowed, parent, accepted, counts) in [
            ("accepted", all(), door(), "True", true),
            ("refused", all(), door(), "False", false),
            ("this listener", all(), door_with("sectionName", json!("tls")), "True", true),
            ("another listener", all(), door_with("sectionName", json!("http")), "True", false),
            ("another port", all(), door_with("port", json!(80)), "True", false),
            ("another kind of parent", all(), door_with("kind", json!("ListenerSet")), "True", false),
            ("a Gateway in its own namespace", all(), json!({"name": "door"}), "True", false),
            ("only another listener admits it", json!({}), door(), "True", false),
            ("selected", selecting("yes"), door(), "True", true),
            ("not selected", selecting("no"), door(), "True", false),
            ("another kind of route", json!({"namespaces": {"from": "All"}, "kinds": [{"kind": "GRPCRoute"}]}), door(), "True", false),
        ] {
            let mut cluster = cluster(&json!({"allowedRoutes": allowed}));
            cluster.routes.push(route("shop", "a.test", &parent, accepted));
            assert_eq!(summary(&cluster, "acme").contains("a.test"), counts, "{case}");

            cluster.routes[0].1.spec.parent_refs.clear();
            assert_eq!(summary(&cluster, "acme"), "net/cert: ", "{case}");
        }
    }

    #[test]
    #[rustfmt::skip]
    fn a_gateway_has_no_say_in_a_secret_without_a_grant() {
        let grant = |namespace: &str, kind: &str, from: &str, secret: &str| json!({"metadata": {"namespace": namespace},
            "spec": {"from": [{"group": GROUP, "kind": kind, "namespace": from}], "to": [{"group": "", "kind": "Secret", "name": secret}]}});
        let foreign = || json!({"name": "cert", "namespace": "shop"});

        for (reference, grant, expected) in [
            (foreign(), grant("shop", "Gateway", "net", "cert"), "shop/cert: a.test"),
            (foreign(), grant("shop", "Gateway", "net", "other"), ""),
            (foreign(), grant("shop", "Gateway", "other", "cert"), ""),
            (foreign(), grant("shop", "HTTPRoute", "net", "cert"), ""),
            (foreign(), grant("net", "Gateway", "net", "cert"), ""),
            (json!({"name": "../shop/cert"}), json!({}), ""),
            (json!({"name": "cert", "kind": "ConfigMap"}), json!({}), ""),
        ] {
            let mut cluster = cluster(&json!({"hostname": "a.test", "tls": {"certificateRefs": [reference]}}));
            cluster.grants.push(parsed(&grant));
            assert_eq!(summary(&cluster, "acme"), expected, "{reference} {grant}");
        }
    }

    #[test]
    #[rustfmt::skip]
    fn a_gateway_opts_in_and_out_as_an_ingress_does() {
        for (class, protocol, annotations, expected) in [
            ("ours", "HTTPS", json!({}), Some((false, false, false))),
            ("ours", "TLS", json!({}), None),
            ("theirs", "HTTPS", json!({}), None),
            ("theirs", "HTTPS", json!({ANNOTATION: "true"}), Some((true, false, false))),
            ("ours", "HTTPS", json!({ANNOTATION: "false"}), Some((false, true, false))),
            ("ours", "HTTPS", json!({"cert-manager.io/cluster-issuer": "public"}), Some((false, false, true))),
        ] {
            let mut cluster = cluster(&json!({"protocol": protocol}));
            cluster.objects[0]["spec"]["gatewayClassName"] = json!(class);
            cluster.objects[0]["metadata"]["annotations"] = annotations.clone();

            let mut all = BTreeMap::new();
            cluster.add_secrets(&settings("acme"), &mut all);
            let found = all.get("net/cert").map(|one| (one.is_demanded, one.is_declined, one.asks_cert_manager));
            assert_eq!(found, expected, "{class} {protocol} {annotations}");
        }
    }
}
