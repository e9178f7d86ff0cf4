//! Gateway API's objects, from their text to the proxy's answers and their status.

mod filters;
mod matching;
mod protection;
mod statuses;

use crate::routes::tests::table;
use crate::routes::{GatewayTable, Refusal, Routes};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_ingress_rules::gateway::objects::Name;
use coracle_ingress_rules::gateway::rule::{GatewayPort, RequestHead};
use coracle_ingress_rules::gateway::{
    Cluster, ForeignPolicy, Kind, Resource, Service, resolve, service_name,
};
use coracle_ingress_rules::path::normalize;
use http::{HeaderMap, HeaderName, Uri};
use serde_json::{Value, json};
use std::sync::Arc;

const BASE: &str = "
    GatewayClass /coracle controllerName: coracle.dev/gateway
    Service n/web ports: [{name: http, port: 80}]
    Service n/other ports: [{name: http, port: 80}]
    Service far/web ports: [{name: http, port: 80}]";
const GATEWAY: &str = "Gateway n/door gatewayClassName: coracle, listeners: [{name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}]";
const ALLOW_LIST: &str = "NGINX/allowlist-source-range: 192.0.2.1";

/// Each line is `KIND NAMESPACE/NAME FIELDS`, with `@ ANNOTATIONS` after it. The oldest object comes first.
///
/// A route's `to: SERVICE` is a backend, and its parent is `n/door` unless it names one.
fn cluster(text: &str) -> Cluster {
    let yaml = |fields: &str| serde_saphyr::from_str::<Value>(&format!("{{{fields}}}")).unwrap();
    let text = format!("{BASE}\n{text}").replace("NGINX", "nginx.ingress.kubernetes.io");
    let text = ["web", "other"].iter().fold(text, |text, name| {
        text.replace(
            &format!("to: {name}"),
            &format!("backendRefs: [{{name: {name}, port: 80}}]"),
        )
    });

    let mut cluster = Cluster::default();
    for (age, line) in text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .enumerate()
    {
        let (line, annotations) = line.split_once(" @ ").unwrap_or((line, ""));
        let mut words = line.splitn(3, ' ');
        let kind = words.next().unwrap();
        let (namespace, name) = words.next().unwrap().split_once('/').unwrap();
        let mut object = json!({
            "metadata": {"namespace": namespace, "name": name, "labels": {"name": name}, "generation": 1,
                "creationTimestamp": format!("{age:04}"), "annotations": yaml(annotations)},
            "spec": yaml(words.next().unwrap_or_default()),
        });
        if kind.ends_with("Route") && object["spec"]["parentRefs"].is_null() {
            object["spec"]["parentRefs"] = json!([{"namespace": "n", "name": "door"}]);
        }
        add(&mut cluster, kind, &object);
    }
    cluster
}

fn add(cluster: &mut Cluster, kind: &str, object: &Value) {
    let name = Name::of(object);
    match kind {
        "Service" => drop(cluster.services.insert(name, Arc::new(Service::of(object)))),
        "Secret" => drop(cluster.secrets.insert(name, Arc::new(certificate()))),
        _ => {
            let resource = match Kind::ALL.into_iter().find(|own| own.name() == kind) {
                Some(kind) => Resource::parse(kind, object),
                None => Resource::ForeignPolicy(ForeignPolicy::parse(kind, object).unwrap()),
            };
            cluster.resources.push(Arc::new(resource));
        }
    }
}

fn certificate() -> Value {
    let generated = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
    let certificate = STANDARD.encode(generated.cert.pem());
    let key = STANDARD.encode(generated.signing_key.serialize_pem());
    json!({"data": {"tls.crt": certificate, "ca.crt": certificate, "tls.key": key}})
}

fn with_pool(mut cluster: Cluster) -> Cluster {
    cluster.network.pool = Some("192.0.2.0/28".to_owned());
    cluster
}

fn routes(cluster: &Cluster, ingresses: &[Value]) -> Routes {
    let mut routes = table(ingresses);
    let resolution = resolve(cluster);
    let gateways = GatewayTable::new(resolution.listeners, resolution.reservations);
    routes.gateways = Arc::new(gateways);
    routes
}

fn own_port(gateway: &str, number: u16) -> GatewayPort {
    GatewayPort {
        service: Some(service_name(&Name::new("n", gateway)).into()),
        number,
        is_tls: number == 443,
    }
}

fn find(routes: &Routes, request: &str) -> String {
    find_at(routes, &GatewayPort::shared(false), request)
}

/// `request` is `METHOD HOST/PATH NAME=VALUE…`. Returns the route's name, followed by a `!` for each object whose guards apply.
fn find_at(routes: &Routes, port: &GatewayPort, request: &str) -> String {
    let mut words = request.split(' ');
    let method = words.next().unwrap().parse().unwrap();
    let uri: Uri = format!("http://{}", words.next().unwrap()).parse().unwrap();
    let headers: HeaderMap = words
        .map(|word| word.split_once('=').unwrap())
        .map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap()))
        .collect();

    let head = RequestHead {
        method: &method,
        headers: &headers,
        query: uri.query(),
    };
    match routes
        .site_at(uri.host().unwrap(), port)
        .find_for(&normalize(uri.path()), Some(head))
    {
        Ok(found) => {
            let route = &found.entry.route;
            let name = route
                .owner
                .split_once('/')
                .map_or("ingress", |(_, name)| name);
            let name = if route.forwards() { name } else { "no backend" };
            [name, &"!".repeat(found.guards().count())].concat()
        }
        Err(Refusal::NoRule) => "none".to_owned(),
        Err(Refusal::Closed) => "closed".to_owned(),
        Err(Refusal::Ambiguous) => "ambiguous".to_owned(),
    }
}

/// The status that the first write gives the object, as JSON.
fn status(cluster: &Cluster, kind: Kind, name: &str) -> Value {
    let (namespace, name) = name.split_once('/').unwrap();
    let status = &resolve(cluster).statuses[&(kind, Name::new(namespace, name))];
    status.patch(&Value::Null, "now").unwrap_or_default()
}
