//! Finds the published ports and routes of live objects, and where HTTP is known to be spoken. No I/O.

use crate::site::gateway_routes::target;
use coracle_channel::pod_specs::name_of;
use coracle_diagnosis::cluster::is_ignored;
use coracle_diagnosis::problem::ObjectName;
use coracle_ingress_rules::gateway::Kind;
use coracle_manifests::manifest::ObjectId;
use coracle_object::json_fields::{Fields, integer, list, text};
use serde_json::Value;
use std::net::SocketAddr;

const HTTP_PORT: i64 = 80;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entrance {
    /// Such as "port 8080 in shop". It outlives a renamed object.
    pub name: String,
    pub object: ObjectName,
    pub way: Way,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Way {
    Port {
        address: SocketAddr,
        is_http: bool,
    },
    Route {
        host: String,
        path: String,
    },
    /// The widest rule of a route of Gateway API. `owner` is the proxy's name for it.
    GatewayRoute {
        namespace: String,
        owner: String,
    },
}

fn is_tcp(port: &Value) -> bool {
    matches!(text(port, "/protocol"), "" | "TCP")
}

fn address(ip: &str, port: i64) -> Option<SocketAddr> {
    Some(SocketAddr::new(ip.parse().ok()?, port.try_into().ok()?))
}

fn is_named_http(port: &Value) -> bool {
    let name = text(port, "/name");
    text(port, "/appProtocol").eq_ignore_ascii_case("http")
        || name == "http"
        || name.starts_with("http-")
}

/// `target` is a port's number or name. Other protocols may take a request for an attack, or print it.
fn speaks_http(pod: &Value, target: &Value) -> bool {
    list(pod, "/spec/containers").iter().any(|container| {
        let mut ports = list(container, "/ports").iter();
        let declared =
            ports.find(|port| [port.field("name"), port.field("containerPort")].contains(&target));
        let declared = declared.unwrap_or(&Value::Null);
        let number = target
            .as_i64()
            .unwrap_or(integer(declared, "/containerPort"));

        let is_probed = ["readinessProbe", "livenessProbe", "startupProbe"]
            .into_iter()
            .any(|probe| {
                let request = container.field([probe, "httpGet"]);
                let port = request.field("port");
                let is_same =
                    !port.is_null() && (*port == number || port == declared.field("name"));
                let words = list(container.field(probe), "/exec/command").iter();
                let has_url = |word: &str| {
                    ["localhost", "127.0.0.1"]
                        .iter()
                        .any(|host| has_url(word, host, number))
                };
                is_same && request.field("scheme") != "HTTPS"
                    || words.filter_map(Value::as_str).any(has_url)
            });
        number == HTTP_PORT || is_named_http(declared) || is_probed
    })
}

/// A Compose health check is a command, such as `curl -f http://localhost:8080/health`.
fn has_url(command: &str, host: &str, port: i64) -> bool {
    let url = format!("http://{host}:{port}");
    let mut rests = command.split(&url).skip(1);
    rests.any(|rest| !rest.starts_with(|letter: char| letter.is_ascii_digit()))
}

/// `pods`: those that it selects. Without any it is switched off on purpose, or `coracle status` finds the fault.
pub fn of_service(service: &Value, pods: &[Value]) -> Vec<Entrance> {
    if is_ignored(service) || pods.is_empty() {
        return Vec::new();
    }
    let object = name_of(&ObjectId::of(service));
    let ports = list(service, "/spec/ports")
        .iter()
        .filter(|port| is_tcp(port));
    let entrances = ports.filter_map(|port| {
        let published = match text(service, "/spec/type") {
            "LoadBalancer" => integer(port, "/port"),
            "NodePort" => integer(port, "/nodePort"),
            _ => return None,
        };
        let is_http = is_named_http(port)
            || pods
                .iter()
                .all(|pod| speaks_http(pod, port.field("targetPort")));
        let address = address(text(service, "/spec/clusterIP"), integer(port, "/port"))?;
        Some(Entrance {
            name: format!("port {published} in {}", object.namespace),
            object: object.clone(),
            way: Way::Port { address, is_http },
        })
    });
    entrances.collect()
}

/// The host ports of a workload's pod.
pub fn of_pod(workload: &Value, pod: &Value) -> Vec<Entrance> {
    let object = name_of(&ObjectId::of(workload));
    let containers = list(pod, "/spec/containers").iter();
    let ports = containers.flat_map(|container| list(container, "/ports"));
    let published = ports
        .filter(|port| is_tcp(port) && integer(port, "/hostPort") > 0 && !is_ignored(workload));
    let entrances = published.filter_map(|port| {
        let address = address(text(pod, "/status/podIP"), integer(port, "/containerPort"))?;
        let is_http = speaks_http(pod, port.field("containerPort"));
        Some(Entrance {
            name: format!(
                "port {} in {}",
                integer(port, "/hostPort"),
                object.namespace
            ),
            object: object.clone(),
            way: Way::Port { address, is_http },
        })
    });
    entrances.collect()
}

pub fn of_ingress(ingress: &Value) -> Vec<Entrance> {
    if is_ignored(ingress) {
        return Vec::new();
    }
    let rules = list(ingress, "/spec/rules").iter();
    let mut routes: Vec<(&str, &str)> = rules
        .flat_map(|rule| {
            list(rule, "/http/paths")
                .iter()
                .map(|path| (text(rule, "/host"), text(path, "/path")))
        })
        .collect();
    if routes.is_empty() {
        routes.push(("", "/"));
    }

    let entrance = |(host, path): (&str, &str)| Entrance {
        name: format!("the route {host}{path}"),
        object: name_of(&ObjectId::of(ingress)),
        way: Way::Route {
            host: if host.is_empty() {
                "localhost".to_owned()
            } else {
                host.replace('*', "www")
            },
            path: format!("/{}", path.trim_start_matches('/')),
        },
    };
    routes.into_iter().map(entrance).collect()
}

/// The shortest path with a backend, which the proxy tries.
fn widest_path(route: &Value) -> &str {
    let rules = list(route, "/spec/rules").iter();
    let forwarding = rules.filter(|rule| !list(rule, "/backendRefs").is_empty());
    let paths = forwarding.flat_map(|rule| list(rule, "/matches"));
    let paths = paths.map(|one| one.field(["path", "value"]).as_str().unwrap_or("/"));
    paths.min_by_key(|path| path.len()).unwrap_or("/")
}

/// They have the names that an Ingress gives them, so a route must answer where its predecessor has.
pub fn of_gateway_route(kind: Kind, route: &Value) -> Vec<Entrance> {
    if is_ignored(route) {
        return Vec::new();
    }
    let path = widest_path(route);
    let title = if kind == Kind::GrpcRoute {
        "the gRPC route"
    } else {
        "the route"
    };

    let of_host = |host: &Value| format!("{title} {}{path}", text(host, ""));
    let of_parent = |parent: &Value| {
        let gateway = target(route, parent, "Gateway");
        let listener = parent.field("sectionName").as_str();
        let listener = listener.map_or_default(|name| format!("listener {name} of "));
        format!(
            "{title} {path} at {listener}{} {}/{}",
            gateway.kind, gateway.namespace, gateway.name
        )
    };
    let names: Vec<String> = match list(route, "/spec/hostnames") {
        [] => list(route, "/spec/parentRefs")
            .iter()
            .map(of_parent)
            .collect(),
        hosts => hosts.iter().map(of_host).collect(),
    };

    let object = name_of(&ObjectId::of(route));
    let entrance = |name| Entrance {
        name,
        object: object.clone(),
        way: Way::GatewayRoute {
            namespace: object.namespace.clone(),
            owner: kind.owner(&object.name),
        },
    };
    names.into_iter().map(entrance).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    #[rustfmt::skip]
    fn a_route_has_the_entrances_of_the_ingress_that_it_replaces() {
        let ingress = json!({"spec": {"rules": [{"host": "a.test", "http": {"paths": [{"path": "/api"}]}}]}});
        let inherited = of_ingress(&ingress).remove(0).name;
        let rules = json!([
            {"matches": [{"path": {"value": "/"}}], "filters": [{"type": "RequestRedirect"}]},
            {"matches": [{"path": {"value": "/api/v2"}}, {"path": {"value": "/api"}}], "backendRefs": [{"name": "api"}]},
        ]);
        let parents = json!([{"name": "door", "namespace": "net", "sectionName": "tls"}]);

        for (kind, spec, name, owner) in [
            (Kind::HttpRoute, json!({"hostnames": ["a.test"], "rules": rules, "parentRefs": parents}), inherited.as_str(), "httproute/web"),
            (Kind::HttpRoute, json!({"rules": rules, "parentRefs": parents}), "the route /api at listener tls of Gateway net/door", "httproute/web"),
            (Kind::GrpcRoute, json!({"hostnames": ["a.test"]}), "the gRPC route a.test/", "grpcroute/web"),
        ] {
            let mut route = json!({"kind": kind.name(), "metadata": {"namespace": "shop", "name": "web"}, "spec": spec});
            let found: Vec<_> = of_gateway_route(kind, &route).into_iter().map(|one| (one.name, one.way)).collect();
            assert_eq!(found, [(name.to_owned(), Way::GatewayRoute { namespace: "shop".into(), owner: owner.into() })]);

            route["metadata"]["annotations"] = json!({"coracle.dev/ignore-health": "true"});
            assert_eq!(of_gateway_route(kind, &route), []);
        }
    }

    #[test]
    fn http_is_sent_only_where_it_is_known() {
        let command =
            |line: &str| json!({"readinessProbe": {"exec": {"command": ["sh", "-c", line]}}});
        for (port, container, expected) in [
            (json!({"targetPort": 5432}), json!({}), false),
            (json!({"targetPort": 80}), json!({}), true),
            (
                json!({"targetPort": 81, "appProtocol": "http"}),
                json!({}),
                true,
            ),
            (json!({"targetPort": 81, "name": "https"}), json!({}), false),
            (
                json!({"targetPort": "web"}),
                json!({"ports": [{"name": "web", "containerPort": 80}]}),
                true,
            ),
            (
                json!({"targetPort": 81}),
                json!({"livenessProbe": {"httpGet": {"port": 81}}}),
                true,
            ),
            (
                json!({"targetPort": 81}),
                json!({"livenessProbe": {"httpGet": {"port": 82}}}),
                false,
            ),
            (
                json!({"targetPort": 81}),
                json!({"livenessProbe": {"httpGet": {"port": 81, "scheme": "HTTPS"}}}),
                false,
            ),
            (
                json!({"targetPort": 81}),
                command("curl -f http://localhost:81/up"),
                true,
            ),
            (
                json!({"targetPort": 81}),
                command("curl -f http://localhost:8100"),
                false,
            ),
        ] {
            let service = json!({"spec": {"type": "LoadBalancer", "clusterIP": "10.43.0.9", "ports": [port]}});
            let found = of_service(&service, &[json!({"spec": {"containers": [container]}})]);
            assert!(
                matches!(found[0].way, Way::Port { is_http, .. } if is_http == expected),
                "{port} {container}"
            );
        }
    }
}
