//! Describes Ingresses, and the endpoints of Services.

use super::RelatedObjects;
use super::page::{Page, annotations, or_none, scalar};
use coracle_object::json_fields::{at, integer, list, present, text};
use serde_json::Value;

/// Number of endpoints to list; the others are only counted.
const LISTED_MAX: usize = 3;

/// The ready endpoints of a Service's port in its EndpointSlices.
pub fn endpoints<'a>(slices: impl Iterator<Item = &'a Value>, port_name: &str) -> String {
    let mut found = Vec::new();
    let mut has_slices = false;
    for slice in slices {
        has_slices = true;
        let ports = list(slice, "/ports");
        let numbers: Vec<Option<i64>> = if ports.is_empty() {
            // A headless Service may have no ports.
            vec![None]
        } else {
            let named = ports.iter().filter(|port| text(port, "/name") == port_name);
            named.map(|port| Some(integer(port, "/port"))).collect()
        };
        for number in numbers {
            let ready = list(slice, "/endpoints")
                .iter()
                .filter(|endpoint| at(endpoint, "/conditions/ready") != Some(&Value::Bool(false)));
            found.extend(ready.map(|endpoint| {
                let address = scalar(at(endpoint, "/addresses/0").unwrap_or_default());
                match number {
                    None => address,
                    Some(port) if address.contains(':') => format!("[{address}]:{port}"),
                    Some(port) => format!("{address}:{port}"),
                }
            }));
        }
    }
    if !has_slices {
        return "<none>".to_owned();
    }
    let more = found.len().saturating_sub(LISTED_MAX);
    found.truncate(LISTED_MAX);
    let named = found.join(",");
    if more > 0 {
        format!("{named} + {more} more...")
    } else {
        named
    }
}

pub fn write(page: &mut Page, ingress: &Value, related: &RelatedObjects) {
    page.field(0, "Name", text(ingress, "/metadata/name"));
    page.field(
        0,
        "Labels",
        &super::page::entries(ingress, "/metadata/labels"),
    );
    page.field(0, "Namespace", text(ingress, "/metadata/namespace"));
    let mut addresses: Vec<&str> = list(ingress, "/status/loadBalancer/ingress")
        .iter()
        .map(|ingress| match text(ingress, "/ip") {
            "" => text(ingress, "/hostname"),
            address => address,
        })
        .collect();
    addresses.sort_unstable();
    addresses.dedup();
    page.field(0, "Address", &addresses.join(","));
    let class = text(ingress, "/spec/ingressClassName");
    page.field(0, "Ingress Class", or_none(class));
    let default = match at(ingress, "/spec/defaultBackend").unwrap_or_default() {
        Value::Null => "<default>".to_owned(),
        default => backend(default, related),
    };
    page.field(0, "Default backend", &default);
    let tls = list(ingress, "/spec/tls");
    if !tls.is_empty() {
        page.line(0, "TLS:");
    }
    for one in tls {
        let hosts: Vec<String> = list(one, "/hosts").iter().map(scalar).collect();
        let hosts = hosts.join(",");
        page.line(
            1,
            &match text(one, "/secretName") {
                "" => format!("SNI routes {hosts}"),
                secret => format!("{secret} terminates {hosts}"),
            },
        );
    }
    page.line(0, "Rules:");
    page.row(1, ["Host", "Path", "Backends"]);
    page.row(1, ["----", "----", "--------"]);
    let rules = list(ingress, "/spec/rules").iter();
    let mut is_empty = true;
    for rule in rules.filter(|rule| present(rule, "/http")) {
        is_empty = false;
        let host = match text(rule, "/host") {
            "" => "*",
            host => host,
        };
        page.row(1, [host, ""]);
        for path in list(rule, "/http/paths") {
            let to = backend(&path["backend"], related);
            page.row(2, ["", &format!("{} ", text(path, "/path")), &to]);
        }
    }
    if is_empty {
        page.row(1, ["*", "*", &default]);
    }
    page.field(
        0,
        "Annotations",
        &annotations(ingress, "/metadata/annotations"),
    );
}

/// The names of the Services that an Ingress routes to.
pub fn backend_services(ingress: &Value) -> impl Iterator<Item = &str> {
    let rules = list(ingress, "/spec/rules").iter();
    let paths = rules.flat_map(|rule| list(rule, "/http/paths"));
    let names = paths.map(|path| text(path, "/backend/service/name"));
    names
        .chain([text(ingress, "/spec/defaultBackend/service/name")])
        .filter(|name| !name.is_empty())
}

/// `web:80 (10.42.0.7:8080)`
fn backend(backend: &Value, related: &RelatedObjects) -> String {
    if present(backend, "/resource") {
        let resource = &backend["resource"];
        return format!(
            "APIGroup: {}, Kind: {}, Name: {}",
            or_none(text(resource, "/apiGroup")),
            text(resource, "/kind"),
            text(resource, "/name")
        );
    }
    let (name, port) = (
        text(backend, "/service/name"),
        at(backend, "/service/port").unwrap_or_default(),
    );
    let number = integer(port, "/number");
    let port_name = if number == 0 {
        text(port, "/name").to_owned()
    } else {
        number.to_string()
    };
    let named = |object: &&Value| text(object, "/metadata/name") == name;
    let Some(service) = related.services.iter().find(named) else {
        return format!("{name}:{port_name} (<error: services \"{name}\" not found>)");
    };
    let port = list(service, "/spec/ports").iter().find(|port| {
        integer(port, "/port") == number || (number == 0 && text(port, "/name") == port_name)
    });
    let port = port.map_or("", |port| text(port, "/name"));
    let slices = related.endpoint_slices.iter();
    let own = slices
        .filter(|slice| at(slice, "/metadata/labels").unwrap_or_default()[SERVICE_NAME] == name);
    format!("{name}:{port_name} ({})", endpoints(own, port))
}

/// Label of an EndpointSlice. <https://kubernetes.io/docs/reference/labels-annotations-taints/#kubernetesioservice-name>
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";
