//! A pod's host ports.
//! <https://kubernetes.io/docs/reference/kubernetes-api/workload-resources/pod-v1/#ports>

use coracle_network::HostPort;
use coracle_network::catalog::Protocol;
use coracle_object::pod::ContainerSpec;
use k8s_openapi::api::core::v1::{ContainerPort, Pod};
use std::net::IpAddr;

/// Host ports of main containers and sidecars, which run at the same time. With `hostNetwork`, nothing is forwarded.
pub fn host_ports(pod: &Pod) -> Vec<HostPort> {
    let Some(spec) = pod.spec.as_ref().filter(|s| s.host_network != Some(true)) else {
        return Vec::new();
    };
    let inits = spec.init_containers.iter().flatten();
    let sidecars = inits.filter(|c| c.is_sidecar());
    let containers = sidecars.chain(&spec.containers);
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    ports.filter_map(host_port).collect()
}

/// `None` for a port without `hostPort`, which is informational.
fn host_port(port: &ContainerPort) -> Option<HostPort> {
    let number = |port: i32| u16::try_from(port).ok().filter(|port| *port != 0);
    let protocol = port.protocol.as_deref().unwrap_or("TCP");
    let address: Option<IpAddr> = port.host_ip.as_deref().and_then(|text| text.parse().ok());
    Some(HostPort {
        protocol: Protocol::ALL
            .into_iter()
            .find(|known| known.name().eq_ignore_ascii_case(protocol))?,
        address: address.filter(|address| !address.is_unspecified()),
        port: number(port.host_port?)?,
        pod_port: number(port.container_port)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ports_of_main_containers_and_sidecars_are_open() {
        let mut pod = json!({"spec": {
            "initContainers": [
                {"name": "first", "ports": [{"containerPort": 1, "hostPort": 1}]},
                {"name": "sidecar", "restartPolicy": "Always", "ports": [{"containerPort": 2, "hostPort": 20}]}
            ],
            "containers": [{"name": "main", "ports": [
                {"containerPort": 53, "hostPort": 53, "protocol": "UDP", "hostIP": "127.0.0.1"},
                {"containerPort": 80}
            ]}]
        }});
        let listed = |pod: &serde_json::Value| -> Vec<String> {
            let pod: Pod = serde_json::from_value(pod.clone()).unwrap();
            host_ports(&pod).iter().map(ToString::to_string).collect()
        };
        assert_eq!(listed(&pod), ["tcp 0.0.0.0 20 2", "udp 127.0.0.1 53 53"]);
        pod["spec"]["hostNetwork"] = json!(true);
        assert!(listed(&pod).is_empty());
    }
}
