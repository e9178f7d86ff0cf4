//! The objects that 0.4.0 serves and this version would not.

use super::name_of;
use super::objects::Objects;
use coracle_dns_rules::Effect;
use coracle_ingress_rules::annotations::{ServiceOptions, translate};
use coracle_ingress_rules::classes::serving_class;
use coracle_ingress_rules::route::Route;
use coracle_ingress_rules::upstream::{BackendProtocol, BackendTls, Port};
use coracle_object::host_port::host_ports;
use coracle_object::json_fields::{Fields, boolean, integer, list, text};
use coracle_object::pod::is_finished;
use coracle_records::compose::SERVICE;
use coracle_records::held_ports::IngressPorts;
use k8s_openapi::api::core::v1::PodSpec;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;

const TRANSPORT_DEFINITION: &str =
    "customresourcedefinitions.apiextensions.k8s.io/serverstransports.traefik.io";

/// `held` has the ports of the node's ingress, if it runs one.
pub fn find(
    objects: &dyn Objects,
    node: &str,
    held: &IngressPorts,
) -> Result<BTreeSet<String>, anyhow::Error> {
    let mut blockers = BTreeSet::new();
    blockers.extend(of_dns(&objects.read(coracle_dns_rules::STORE_KEY)?));

    if *held != IngressPorts::default() {
        for pod in objects.scan("pods/") {
            blockers.extend(of_pod(&pod?, node, held));
        }
        blockers.extend(of_ingresses(objects)?);
    }
    Ok(blockers)
}

fn of_dns(config_map: &Value) -> Vec<String> {
    let issues = coracle_dns_rules::read(config_map).issues.into_iter();
    let name = name_of(config_map);
    issues
        .filter(|issue| issue.effect == Effect::NamesFail)
        .map(|issue| format!("ConfigMap {name}: correct or remove {issue}"))
        .collect()
}

/// It would keep running, but no successor could start.
fn of_pod(pod: &Value, node: &str, held: &IngressPorts) -> Option<String> {
    // `compose start` replaces a stopped pod.
    let has_ended = is_finished(text(pod, "/status/phase"))
        && pod.field(["metadata", "labels", SERVICE]).is_null();
    if has_ended || text(pod, "/spec/nodeName") != node || boolean(pod, "/spec/hostNetwork") {
        return None;
    }

    let ports = host_ports(&PodSpec::deserialize(pod.field("spec")).ok()?);
    let mut ports = ports.iter();
    let taken = ports.find(|own| held.holds_host_port((&own.protocol, own.port), &own.address))?;
    Some(format!(
        "Pod {} could not be replaced, because the ingress keeps hostPort {}: use another port, or start {node} without --ingress",
        name_of(pod),
        taken.port
    ))
}

fn of_ingresses(objects: &dyn Objects) -> Result<Vec<String>, anyhow::Error> {
    let classes: Vec<Value> = objects
        .scan("ingressclasses.networking.k8s.io/")
        .collect::<Result<_, _>>()?;
    let has_transports = !objects.read(TRANSPORT_DEFINITION)?.is_null();

    let mut blockers = Vec::new();
    for ingress in objects.scan("ingresses.networking.k8s.io/") {
        let ingress = ingress?;
        let Some(class) = serving_class(&ingress, classes.iter()) else {
            continue;
        };
        let service = |name: &str| {
            let namespace = text(&ingress, "/metadata/namespace");
            objects.read(&format!("services/{namespace}/{name}"))
        };
        blockers.extend(of_ingress(&ingress, class, has_transports, service)?);
    }
    Ok(blockers)
}

fn of_ingress(
    ingress: &Value,
    class: &Value,
    has_transports: bool,
    read_service: impl Fn(&str) -> Result<Value, anyhow::Error>,
) -> Result<Vec<String>, anyhow::Error> {
    let name = name_of(ingress);
    let translation = translate(ingress, class);
    let findings = &translation.findings;
    let mut blockers = Vec::new();
    match findings.refusal() {
        Some(why) if findings.lacks_only_features() => {
            let advice = findings.advice();
            blockers.push(format!(
                "Ingress {name} would answer 403, because {why}; {advice}"
            ));
        }
        // 0.4.0 has closed it too.
        Some(_) => return Ok(blockers),
        None => {}
    }

    for route in &translation.routes.routes {
        let service = read_service(&route.backend.service)?;
        let options = ServiceOptions::of(&service);
        if let Some(why) = &options.refusal {
            blockers.push(format!(
                "Service {} would answer 403, because {why}; remove that annotation, or replace it with one on the Ingress",
                name_of(&service)
            ));
        }
        if route.policy.redirect.is_none()
            && uses_tls(route, &options, &service)
            && begins_to_verify(route, &options, has_transports)
        {
            blockers.push(format!(
                "Ingress {name} may answer 502, because it would verify its backend's certificate; set \
                 nginx.ingress.kubernetes.io/proxy-ssl-verify on it to on or off"
            ));
        }
    }
    Ok(blockers)
}

fn uses_tls(route: &Route, options: &ServiceOptions, service: &Value) -> bool {
    if let Some(protocol) = options.protocol.or(route.upstream.protocol) {
        return matches!(protocol, BackendProtocol::Https | BackendProtocol::Grpcs);
    }
    list(service, "/spec/ports").iter().any(|port| {
        let is_used = match &route.backend.port {
            Port::Number(number) => integer(port, "/port") == i64::from(*number),
            Port::Name(name) => text(port, "/name") == &**name,
        };
        let protocol = text(port, "/appProtocol").to_ascii_lowercase();
        is_used && matches!(protocol.as_str(), "https" | "grpcs" | "kubernetes.io/wss")
    })
}

/// 0.4.0 verifies nothing by default, and ignores a ServersTransport if the cluster lacks that kind.
fn begins_to_verify(route: &Route, options: &ServiceOptions, has_transports: bool) -> bool {
    match route.upstream.tls.as_deref() {
        Some(BackendTls::Annotations {
            verifies: Some(_), ..
        }) => false,
        _ if options.transport.is_some() => !has_transports,
        Some(BackendTls::Annotations {
            verifies_by_default,
            ..
        }) => *verifies_by_default,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_records::annotations::RUNS_INGRESS;
    use serde_json::json;

    fn annotations(pairs: &str) -> Value {
        let pairs = pairs
            .replace("NGINX", "nginx.ingress.kubernetes.io")
            .replace("TRAEFIK", "traefik.ingress.kubernetes.io");
        pairs
            .split(' ')
            .filter_map(|pair| pair.split_once('='))
            .collect()
    }

    #[test]
    #[rustfmt::skip]
    fn only_routes_that_would_stop_block_the_upgrade() {
        let transport = "TRAEFIK/service.serversscheme=https TRAEFIK/service.serverstransport=a-b@kubernetescrd";
        for (class, port, own, of_service, expected) in [
            ("nginx", 80, "", "", ""),
            ("nginx", 80, "NGINX/custom-headers=a/b", "", "Ingress a/web would answer 403"),
            ("nginx", 80, "NGINX/custom-headers=a/b NGINX/server-snippet=x", "", ""),
            ("nginx", 80, "", "haproxy.org/allow-list=192.0.2.1", "Service a/web would answer 403"),
            ("nginx", 80, "", transport, "Ingress a/web may answer 502"),
            ("nginx", 80, "NGINX/proxy-ssl-verify=off", transport, ""),
            ("nginx", 8443, "", "", ""),
            ("traefik", 80, "", "", ""),
            ("traefik", 443, "", "", "Ingress a/web may answer 502"),
            ("traefik", 8443, "", "", "Ingress a/web may answer 502"),
            ("traefik", 443, "NGINX/proxy-ssl-verify=on", "", ""),
        ] {
            let metadata = |pairs| json!({"namespace": "a", "name": "web", "annotations": annotations(pairs)});
            let ingress = json!({"metadata": metadata(own),
                "spec": {"ingressClassName": class, "defaultBackend": {"service": {"name": "web", "port": {"number": port}}}}});
            let service = json!({"metadata": metadata(of_service), "spec": {"ports": [{"port": 8443, "appProtocol": "https"}]}});

            let blockers = of_ingress(&ingress, &Value::Null, false, |_| Ok(service.clone())).unwrap().concat();
            assert_eq!(blockers.split(',').next(), Some(expected), "{class} {port} {own} {of_service}");
        }
    }

    #[test]
    fn a_host_port_of_the_ingress_blocks_the_upgrade() {
        let held =
            IngressPorts::of_json(&json!({"metadata": {"annotations": {RUNS_INGRESS: "true"}}}));
        for (node, port, blocks) in [("pi", 80, true), ("pi", 81, false), ("other", 80, false)] {
            let container =
                json!({"name": "c", "ports": [{"containerPort": 80, "hostPort": port}]});
            let pod = json!({"spec": {"nodeName": node, "containers": [container]}});
            assert_eq!(of_pod(&pod, "pi", &held).is_some(), blocks, "{node} {port}");
        }
    }

    #[test]
    fn failing_names_block_the_upgrade() {
        for (text, count) in [("forward . pihole.dns.svc", 1), ("log", 0)] {
            assert_eq!(of_dns(&json!({"data": {"a.override": text}})).len(), count);
        }
    }
}
