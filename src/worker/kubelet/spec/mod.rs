//! Converts a pod's spec to the runtime's specifications. Pure.
//!
//! Inputs: the pod, the image's configuration, the ConfigMaps and Secrets it refers to, and the node's properties.
//! Outputs: [`coracle_runtime::ContainerSpec`] and [`coracle_runtime::SandboxSpec`], and plans for the volumes.
//! Unsupported fields are errors with upstream's messages, never silently ignored.

pub(crate) mod backups;
pub mod budget;
pub mod build;
pub mod command;
pub mod compose;
pub mod env;
pub mod env_file;
pub mod ephemeral;
pub mod expansion;
pub mod fields;
pub mod host_ports;
pub mod hostname;
pub mod memory;
pub mod pod_resources;
pub mod resolv_conf;
pub mod resources;
pub mod security;
pub mod service_env;
pub mod volumes;

use crate::host::devices::Devices;
use crate::host::disk_size::DiskSize;
use crate::host::ips::NodeIps;
use coracle_network::PodCidr6;
use k8s_openapi::api::core::v1::{ConfigMap, Container, Pod, Secret};
use std::collections::BTreeMap;

/// The existing ConfigMaps and Secrets that one container, or a pod's volumes, refer to.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    pub config_maps: BTreeMap<String, ConfigMap>,
    pub secrets: BTreeMap<String, Secret>,
    /// Contents of files with environment variables, by volume and path.
    pub env_files: BTreeMap<(String, String), String>,
    /// Everything that is built from them and from the pod is charged here first.
    pub budget: budget::Budget,
}

/// Properties of the node that specs depend on.
#[derive(Debug, Clone, Default)]
pub struct NodeInfo {
    pub name: String,
    pub ip: NodeIps,
    /// The cluster's IPv6 pod network, if pods have IPv6 addresses.
    pub cluster_cidr6: Option<PodCidr6>,
    pub cpu_milli: i64,
    pub memory_bytes: i64,
    pub disk: DiskSize,
    /// Total memory; the other amounts are allocatable.
    pub memory_capacity_bytes: i64,
    /// Bytes by resource name (`hugepages-2Mi`).
    pub huge_pages: BTreeMap<String, i64>,
    /// Devices from `--device`.
    pub devices: Devices,
}

impl NodeInfo {
    /// All addresses of a pod; `ip` is the first one.
    pub fn pod_ips(&self, pod: &Pod, ip: &str) -> Vec<String> {
        if hostname::host_network(pod) {
            let host: Vec<String> = self.ip.all().map(|address| address.to_string()).collect();
            // If the host's address changed after the pod started, keep showing the old one.
            let is_so = host.first().is_some_and(|first| first == ip);
            return if is_so { host } else { vec![ip.to_owned()] };
        }
        let second = self.cluster_cidr6.zip(ip.parse().ok());
        let second = second.map(|(cluster, ip)| cluster.address_for(ip).to_string());
        std::iter::once(ip.to_owned()).chain(second).collect()
    }

    /// The allocatable amount of `resource`. `None` if it is unknown to this node: then only the scheduler checks it,
    /// as with upstream's kubelet.
    pub fn capacity(&self, resource: &str) -> Option<i64> {
        match resource {
            "cpu" => Some(self.cpu_milli),
            "memory" => Some(self.memory_bytes),
            "ephemeral-storage" => Some(self.disk.allocatable()),
            name if name.starts_with("hugepages-") => {
                Some(self.huge_pages.get(name).copied().unwrap_or(0))
            }
            name => self.devices.count(name),
        }
    }
}

/// The container's configuration is invalid (`CreateContainerConfigError`).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

/// The pod's containers, init containers first, each with whether it is an init container.
pub fn containers(pod: &Pod) -> impl Iterator<Item = (bool, &Container)> {
    let spec = pod.spec.as_ref();
    let init = spec
        .and_then(|s| s.init_containers.as_deref())
        .unwrap_or_default();
    let main = spec.map_or_default(|s| s.containers.as_slice());
    init.iter()
        .map(|c| (true, c))
        .chain(main.iter().map(|c| (false, c)))
}
