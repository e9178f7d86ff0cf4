//! Host ports of pods.
//! <https://kubernetes.io/docs/concepts/configuration/overview/#services>

use super::pod::ContainerSpec;
use k8s_openapi::api::core::v1::{Container, PodSpec};

/// Stands for all addresses of the host.
const ALL_ADDRESSES: &str = "0.0.0.0";

/// A port that a pod uses on its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    pub port: i32,
    pub protocol: String,
    pub address: String,
}

impl HostPort {
    /// Whether port and protocol are equal and the addresses overlap.
    pub fn conflicts(&self, other: &HostPort) -> bool {
        self.port == other.port
            && self.protocol == other.protocol
            && (self.address == other.address
                || self.address == ALL_ADDRESSES
                || other.address == ALL_ADDRESSES)
    }
}

/// Host ports of containers and sidecars, but not of init containers that exit (upstream's `GetHostPorts`).
pub fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let sidecar = |c: &&Container| c.is_sidecar();
    let sidecars = spec.init_containers.iter().flatten().filter(sidecar);
    let containers = spec.containers.iter().chain(sidecars);
    let filled = |text: &Option<String>, other: &str| match text.as_deref() {
        None | Some("") => other.to_owned(),
        Some(text) => text.to_owned(),
    };
    containers
        .flat_map(|container| container.ports.iter().flatten())
        .filter_map(|port| {
            let number = port.host_port.filter(|number| *number > 0)?;
            Some(HostPort {
                port: number,
                protocol: filled(&port.protocol, "TCP"),
                address: filled(&port.host_ip, ALL_ADDRESSES),
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn conflicts_need_equal_protocol_and_address() {
        let port = |port, protocol: &str, address: &str| HostPort {
            port,
            protocol: protocol.to_owned(),
            address: address.to_owned(),
        };
        let existing = port(80, "TCP", "10.0.0.1");
        for (other, want) in [
            (port(80, "TCP", "10.0.0.1"), true),
            (port(80, "TCP", "10.0.0.2"), false),
            (port(80, "TCP", ALL_ADDRESSES), true),
            (port(80, "UDP", ALL_ADDRESSES), false),
            (port(81, "TCP", ALL_ADDRESSES), false),
        ] {
            assert_eq!(existing.conflicts(&other), want, "{other:?}");
            assert_eq!(other.conflicts(&existing), want, "{other:?}");
        }
    }

    #[test]
    fn containers_and_sidecars_take_ports() {
        let port =
            |number: i32| json!([{"containerPort": 1, "hostPort": number}, {"containerPort": 2}]);
        let spec = json!({
            "containers": [{"name": "a", "ports": port(1)}],
            "initContainers": [{"name": "b", "ports": port(2)}, {"name": "c", "restartPolicy": "Always", "ports": port(3)}]
        });
        let found = host_ports(&serde_json::from_value(spec).unwrap());
        let numbers: Vec<i32> = found.iter().map(|p| p.port).collect();
        assert_eq!(numbers, [1, 3]);
        assert_eq!(found[0].address, ALL_ADDRESSES);
    }
}
