//! Finds objects that cannot exist side by side. No I/O.

use super::node_ports;
use coracle_channel::pod_specs::{containers, name_of, template};
use coracle_manifests::manifest::ObjectId;
use coracle_object::json_fields::{boolean, integer, list, map, text};
use serde_json::Value;
use std::path::Path;

/// Something that only one pod should use at a time.
#[derive(PartialEq)]
enum Exclusive<'a> {
    /// Any port, because pods in the host's network need not declare theirs.
    HostNetwork,
    HostPort(i64),
    HostPath(&'a Path),
    Device(&'a str),
    /// As `namespace/name`.
    Claim(String),
    /// The claims of a StatefulSet.
    ClaimPrefix(String),
}

impl Exclusive<'_> {
    fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Exclusive::HostNetwork, Exclusive::HostPort(_)) => true,
            (Exclusive::HostPath(own), Exclusive::HostPath(other)) => other.starts_with(own),
            (Exclusive::ClaimPrefix(prefix), Exclusive::Claim(name)) => name.starts_with(prefix),
            _ => self == other,
        }
    }
}

fn exclusives(workload: &Value) -> Vec<Exclusive<'_>> {
    let Some(pod) = template(workload) else {
        return Vec::new();
    };
    let own = name_of(&ObjectId::of(workload));
    let mut found =
        Vec::from_iter(boolean(pod, "/spec/hostNetwork").then_some(Exclusive::HostNetwork));

    for volume in list(pod, "/spec/volumes") {
        let path = text(volume, "/hostPath/path");
        found.extend((!path.is_empty()).then(|| Exclusive::HostPath(Path::new(path))));
        let claim = text(volume, "/persistentVolumeClaim/claimName");
        found.extend(
            (!claim.is_empty()).then(|| Exclusive::Claim(format!("{}/{claim}", own.namespace))),
        );
    }
    for claim in list(workload, "/spec/volumeClaimTemplates") {
        let name = text(claim, "/metadata/name");
        found.push(Exclusive::ClaimPrefix(format!(
            "{}/{name}-{}-",
            own.namespace, own.name
        )));
    }

    for container in containers(pod) {
        let ports = list(container, "/ports")
            .iter()
            .map(|port| integer(port, "/hostPort"));
        found.extend(ports.filter(|port| *port != 0).map(Exclusive::HostPort));
        let resources = map(container, "/resources/limits").keys();
        found.extend(
            resources
                .filter(|name| name.contains('/'))
                .map(|name| Exclusive::Device(name)),
        );
        if boolean(container, "/securityContext/privileged") {
            found.push(Exclusive::HostPath(Path::new("/dev")));
        }
    }
    found
}

/// Whether the pods of two workloads share a claim, or a port, path or device of the host.
pub fn of_workloads(first: &Value, second: &Value) -> bool {
    let others = exclusives(second);
    exclusives(first).iter().any(|own| {
        others
            .iter()
            .any(|other| own.covers(other) || other.covers(own))
    })
}

/// Whether both are Services that ask for the same address.
pub fn of_services(first: &Value, second: &Value) -> bool {
    let address = text(first, "/spec/clusterIP");
    let is_balancer = |service: &Value| text(service, "/spec/type") == "LoadBalancer";
    let shares_port = list(first, "/spec/ports").iter().any(|own| {
        list(second, "/spec/ports")
            .iter()
            .any(|other| own.get("port") == other.get("port"))
    });

    node_ports::of(first).any(|own| node_ports::of(second).any(|other| own == other))
        || !matches!(address, "" | "None") && address == text(second, "/spec/clusterIP")
        || is_balancer(first) && is_balancer(second) && shares_port
}
