//! `coracle expose`: creates a Service for a workload, pod or service.

use super::derived_object::DerivedArgs;
use super::new_object::{int_or_string, new_object, parse_labels, with_overrides};
use crate::Outcome;
use crate::connect::ClientArgs;
use crate::select::SelectedObject;
use anyhow::Context;
use coracle_object::json_fields::{FieldsMut, at, list, map, text};
use serde_json::{Value, json};

/// Longest name of a Service (RFC 1035); longer names of sources are cut.
const NAME_BYTES_MAX: usize = 63;

#[derive(Debug, clap::Args)]
pub struct ExposeArgs {
    #[command(flatten)]
    derived: DerivedArgs,
    #[command(flatten)]
    shape: ServiceArgs,
    /// JSON to merge into the generated service.
    #[arg(long, value_name = "JSON")]
    overrides: Option<String>,
}

#[derive(Debug, Clone, Default, clap::Args)]
struct ServiceArgs {
    /// Name of the service; default: the source's name.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Port of the service; default: the source's ports.
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Number or name of the container's port; default: same as the service's port.
    #[arg(long, value_name = "PORT")]
    target_port: Option<String>,
    /// TCP, UDP or SCTP; default: the protocol of the source's port, or TCP.
    #[arg(long, value_name = "PROTOCOL")]
    protocol: Option<String>,
    /// Type: `ClusterIP`, `NodePort`, `LoadBalancer` or `ExternalName`.
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Labels of the pods; default: the source's selector.
    #[arg(long, value_name = "LABELS")]
    selector: Option<String>,
    /// Labels of the service; default: the source's labels.
    #[arg(short = 'l', long, value_name = "LABELS")]
    labels: Option<String>,
    /// Additional external IP address that is routed to a node.
    #[arg(long, value_name = "ADDRESS")]
    external_ip: Option<String>,
    /// IP address of the load balancer.
    #[arg(long, value_name = "ADDRESS")]
    load_balancer_ip: Option<String>,
    /// Session affinity: None or `ClientIP`.
    #[arg(long, value_name = "HOW")]
    session_affinity: Option<String>,
    /// Cluster IP address; None: a headless service.
    #[arg(long, value_name = "ADDRESS")]
    cluster_ip: Option<String>,
}

pub async fn run(args: ExposeArgs, client: ClientArgs) -> Outcome {
    let make = |chosen: &SelectedObject| {
        let service = service(chosen, &args.shape)?;
        match &args.overrides {
            Some(patch) => with_overrides(service, patch),
            None => Ok(service),
        }
    };
    args.derived.create(client, "exposed", make).await
}

fn service(chosen: &SelectedObject, shape: &ServiceArgs) -> Result<Value, anyhow::Error> {
    let object = &chosen.object;
    anyhow::ensure!(
        matches!(
            (
                chosen.reference.resource.group.as_str(),
                chosen.reference.resource.kind.as_str()
            ),
            ("", "Pod" | "Service" | "ReplicationController")
                | ("apps", "Deployment" | "ReplicaSet")
        ),
        "cannot expose a {}",
        if chosen.reference.resource.group.is_empty() {
            chosen.reference.resource.kind.clone()
        } else {
            format!(
                "{}.{}",
                chosen.reference.resource.kind, chosen.reference.resource.group
            )
        }
    );
    let selector = match &shape.selector {
        Some(text) => parse_labels(text)?,
        None => selector(&chosen.reference.resource.kind, object)
            .context("couldn't retrieve selectors via --selector flag or introspection")?,
    };
    let mut short = chosen.reference.name.clone();
    short.truncate(short.floor_char_boundary(NAME_BYTES_MAX));
    let name = shape.name.as_ref().unwrap_or(&short);
    let mut service = new_object("v1", "Service", name);
    let labels = match &shape.labels {
        Some(text) => parse_labels(text)?,
        None => Value::Object(map(object, "/metadata/labels").clone()),
    };
    if labels.as_object().is_some_and(|labels| !labels.is_empty()) {
        service.set(["metadata", "labels"], labels);
    }
    let mut spec = json!({"selector": selector});
    let mut ports = ports(&chosen.reference.resource.kind, object, shape);
    anyhow::ensure!(
        !ports.is_empty() || shape.cluster_ip.as_deref() == Some("None"),
        "couldn't find port via --port flag or introspection"
    );
    if let Some(target) = &shape.target_port {
        for port in &mut ports {
            port.set("targetPort", int_or_string(target));
        }
    }
    if !ports.is_empty() {
        spec.set("ports", ports);
    }
    if let Some(address) = &shape.external_ip {
        spec.set("externalIPs", json!([address]));
    }
    if let Some(affinity) = &shape.session_affinity {
        anyhow::ensure!(
            matches!(affinity.as_str(), "None" | "ClientIP"),
            "unknown session affinity: {affinity}"
        );
        spec.set("sessionAffinity", json!(affinity));
    }
    for (field, value) in [("type", &shape.kind), ("clusterIP", &shape.cluster_ip)] {
        if let Some(value) = value {
            spec.set(field, json!(value));
        }
    }
    if let Some(address) = &shape.load_balancer_ip {
        anyhow::ensure!(
            shape.kind.as_deref() == Some("LoadBalancer"),
            "--load-balancer-ip requires --type=LoadBalancer"
        );
        spec.set("loadBalancerIP", json!(address));
    }
    service.set("spec", spec);
    service.set("status", json!({"loadBalancer": {}}));
    Ok(service)
}

/// The labels that select the pods of an object.
fn selector(kind: &str, object: &Value) -> Result<Value, anyhow::Error> {
    let (path, nothing) = match kind {
        "Pod" => (
            "/metadata/labels",
            "the pod has no labels and cannot be exposed",
        ),
        "Service" => ("/spec/selector", "the service has no pod selector set"),
        "ReplicationController" => (
            "/spec/selector",
            "the replication controller has no selector set",
        ),
        "Deployment" => (
            "/spec/selector/matchLabels",
            "invalid deployment: no selectors, therefore cannot be exposed",
        ),
        _ => (
            "/spec/selector/matchLabels",
            "invalid replicaset: no selectors, therefore cannot be exposed",
        ),
    };
    anyhow::ensure!(
        list(object, "/spec/selector/matchExpressions").is_empty(),
        "couldn't convert expressions - {} to map-based selector format",
        at(object, "/spec/selector/matchExpressions").unwrap_or_default()
    );
    let labels = map(object, path);
    anyhow::ensure!(!labels.is_empty(), "{nothing}");
    Ok(Value::Object(labels.clone()))
}

/// The object's port numbers, each with one or more protocols.
fn declared_ports(kind: &str, object: &Value) -> Vec<(u64, Vec<String>)> {
    let containers = match kind {
        "Pod" => "/spec/containers",
        _ => "/spec/template/spec/containers",
    };
    let all: Vec<(&Value, &str)> = if kind == "Service" {
        list(object, "/spec/ports")
            .iter()
            .map(|port| (port, "/port"))
            .collect()
    } else {
        list(object, containers)
            .iter()
            .flat_map(|container| list(container, "/ports"))
            .map(|port| (port, "/containerPort"))
            .collect()
    };
    let mut found: Vec<(u64, Vec<String>)> = Vec::new();
    for (port, field) in all {
        let Some(number) = port.pointer(field).and_then(Value::as_u64) else {
            continue;
        };
        let protocol = match text(port, "/protocol") {
            "" => "TCP".to_owned(),
            protocol => protocol.to_owned(),
        };
        match found.iter_mut().find(|(existing, _)| *existing == number) {
            Some((_, protocols)) if protocols.contains(&protocol) => {}
            Some((_, protocols)) => protocols.push(protocol),
            None => found.push((number, vec![protocol])),
        }
    }
    found
}

fn ports(kind: &str, object: &Value, shape: &ServiceArgs) -> Vec<Value> {
    let declared = declared_ports(kind, object);
    let numbers: Vec<u64> = match shape.port {
        Some(port) => vec![u64::from(port)],
        None => declared.iter().map(|(port, _)| *port).collect(),
    };
    let several = numbers.len() > 1;
    let mut ports = Vec::new();
    for (index, number) in numbers.into_iter().enumerate() {
        let found = declared.iter().find(|(port, _)| *port == number);
        let protocols = match (&shape.protocol, found) {
            (Some(protocol), _) => vec![protocol.clone()],
            (None, Some((_, protocols))) => protocols.clone(),
            (None, None) => vec!["TCP".to_owned()],
        };
        for protocol in &protocols {
            let mut port = json!({"port": number, "protocol": protocol, "targetPort": number});
            if protocols.len() > 1 {
                port.set(
                    "name",
                    json!(format!("port-{}-{}", index + 1, protocol.to_lowercase())),
                );
            } else if several {
                port.set("name", json!(format!("port-{}", index + 1)));
            }
            ports.push(port);
        }
    }
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_taken_over_with_their_protocols() {
        let pod = json!({"spec": {"containers": [{"ports": [
            {"containerPort": 53}, {"containerPort": 53, "protocol": "UDP"}, {"containerPort": 80}
        ]}]}});
        let generated = ports("Pod", &pod, &ServiceArgs::default());
        let names: Vec<&str> = generated.iter().map(|port| text(port, "/name")).collect();
        assert_eq!(names, ["port-1-tcp", "port-1-udp", "port-2"]);
        let shape = ServiceArgs {
            port: Some(80),
            ..ServiceArgs::default()
        };
        let made = ports("Pod", &pod, &shape);
        assert_eq!(
            made,
            [json!({"port": 80, "protocol": "TCP", "targetPort": 80})]
        );
    }

    #[test]
    fn selectors() {
        let deployment = json!({"spec": {"selector": {"matchLabels": {"a": "b"}}}});
        assert_eq!(
            selector("Deployment", &deployment).unwrap(),
            json!({"a": "b"})
        );
        assert!(selector("Pod", &json!({})).is_err());
        let expressions =
            json!({"spec": {"selector": {"matchLabels": {"a": "b"}, "matchExpressions": [{}]}}});
        assert!(selector("ReplicaSet", &expressions).is_err());
    }
}
