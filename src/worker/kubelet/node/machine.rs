//! Reads this machine's properties for the Node object.

use crate::host::devices::Devices;
use crate::host::disk_size::DiskSize;
use crate::host::ips::NodeIps;
use crate::host::settings::Settings;
use crate::host::threshold::Signal;
use crate::host::usage::{filesystem, node};
use crate::spec::NodeInfo;
use coracle_network::{PodCidr, PodCidr6};
use k8s_openapi::api::core::v1::{NodeSwapStatus, NodeSystemInfo};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The Kubernetes version this binary implements, with its own version after the plus, as other distributions do.
const KUBELET_VERSION: &str = concat!("v1.37.0+coracle", env!("CARGO_PKG_VERSION"));
const RUNTIME_VERSION: &str = concat!("coracle://", env!("CARGO_PKG_VERSION"));

/// The node's role in its cluster.
#[derive(Debug, Clone, Default)]
pub struct NodeRole {
    pub is_server: bool,
    pub annotations: BTreeMap<String, String>,
    /// Labels to register the node with, besides the role labels.
    pub labels: BTreeMap<String, String>,
    /// The port on which monitoring tools reach the kubelet; 0: none.
    pub port: u16,
}

/// Properties that stay the same while the node runs, except for its address and its disk's size.
#[derive(Debug, Clone)]
pub struct NodeProperties {
    pub name: String,
    pub ip: NodeIps,
    /// Pod networks, one per IP family.
    pub pod_cidrs: Vec<String>,
    /// The cluster's IPv6 pod network, if pods have IPv6 addresses.
    pub cluster_cidr6: Option<PodCidr6>,
    pub role: NodeRole,
    pub pods_max: u32,
    pub cpu_milli: i64,
    pub memory_bytes: i64,
    pub disk: DiskSize,
    pub pods_dir: PathBuf,
    pub info: NodeSystemInfo,
    /// Reserved huge pages in bytes, by resource name (`hugepages-2Mi`).
    pub huge_pages: BTreeMap<String, i64>,
    /// Devices offered to pods.
    pub devices: Devices,
    pub settings: Arc<Settings>,
}

impl NodeProperties {
    /// Reads the machine's properties. Unreadable ones stay empty or 0.
    pub fn read(
        name: &str,
        ip: NodeIps,
        (pod_cidr, cluster_cidr6): (PodCidr, Option<PodCidr6>),
        role: NodeRole,
        pods_max: u32,
        pods_dir: &Path,
        settings: Arc<Settings>,
    ) -> NodeProperties {
        let line = |path: &str| fs::read_to_string(path).map_or_default(|t| t.trim().to_string());
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let machine_id = line("/etc/machine-id");
        let system_uuid = match line("/sys/class/dmi/id/product_uuid") {
            uuid if uuid.is_empty() => machine_id.clone(),
            uuid => uuid,
        };
        let memory = node::memory();
        let properties = NodeProperties {
            name: name.to_string(),
            ip,
            pod_cidrs: std::iter::once(pod_cidr.to_string())
                .chain(cluster_cidr6.map(|cluster| cluster.range_for(pod_cidr).to_string()))
                .collect(),
            cluster_cidr6,
            role,
            pods_max,
            cpu_milli: i64::try_from(cpus).unwrap_or(1).saturating_mul(1000),
            memory_bytes: signed(memory.total),
            disk: DiskSize::default(),
            pods_dir: pods_dir.to_owned(),
            huge_pages: huge_pages(Path::new("/sys/kernel/mm/hugepages")),
            devices: Devices::default(),
            settings,
            info: NodeSystemInfo {
                architecture: go_arch(std::env::consts::ARCH).to_string(),
                boot_id: line("/proc/sys/kernel/random/boot_id"),
                container_runtime_version: RUNTIME_VERSION.to_string(),
                kernel_version: line("/proc/sys/kernel/osrelease"),
                kube_proxy_version: String::new(),
                kubelet_version: KUBELET_VERSION.to_string(),
                machine_id,
                operating_system: "linux".to_string(),
                os_image: os_image(&line("/etc/os-release")),
                system_uuid,
                swap: (memory.swap_total > 0).then_some(NodeSwapStatus {
                    capacity: Some(signed(memory.swap_total)),
                }),
                ..NodeSystemInfo::default()
            },
        };
        properties.measure_disk();
        properties
    }

    /// Keeps the last size if the file system cannot be read.
    pub fn measure_disk(&self) {
        if let Some(disk) = filesystem(&self.pods_dir) {
            self.disk
                .update(signed(disk.capacity_bytes), &self.settings);
        }
    }

    /// Allocatable resources: capacity minus reservations and hard eviction thresholds.
    /// <https://kubernetes.io/docs/tasks/administer-cluster/reserve-compute-resources/#node-allocatable>
    pub fn facts(&self) -> NodeInfo {
        let reserved = &self.settings.reserved;
        let huge: i64 = self.huge_pages.values().sum();
        let threshold = |signal, capacity| self.settings.hard_bytes(signal, capacity);
        let left = |capacity: i64, parts: &[i64]| {
            let subtract = |rest: i64, part: &i64| rest.saturating_sub(*part);
            parts.iter().fold(capacity, subtract).max(0)
        };
        NodeInfo {
            name: self.name.clone(),
            ip: self.ip.clone(),
            cluster_cidr6: self.cluster_cidr6,
            cpu_milli: left(self.cpu_milli, &[reserved.cpu_milli]),
            memory_bytes: left(
                self.memory_bytes,
                &[
                    reserved.memory_bytes,
                    huge,
                    threshold(Signal::MemoryAvailable, self.memory_bytes),
                ],
            ),
            disk: self.disk.clone(),
            memory_capacity_bytes: self.memory_bytes,
            huge_pages: self.huge_pages.clone(),
            devices: self.devices.clone(),
        }
    }

    pub fn labels(&self) -> BTreeMap<String, String> {
        let role = self.role.is_server;
        [
            ("kubernetes.io/hostname", self.name.as_str()),
            ("kubernetes.io/os", "linux"),
            ("kubernetes.io/arch", &self.info.architecture),
            ("beta.kubernetes.io/os", "linux"),
            ("beta.kubernetes.io/arch", &self.info.architecture),
            (coracle_records::compose::RUNS_COMPOSE, "true"),
        ]
        .into_iter()
        .chain(role.then_some(("node-role.kubernetes.io/control-plane", "true")))
        .map(|(k, v)| (k.to_string(), v.to_string()))
        .collect()
    }
}

/// Maximum processes and threads on this machine: proc(5).
pub fn pids_max() -> Option<i64> {
    let (_, max) = node::pids();
    (max > 0).then_some(signed(max))
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// Reads `hugepages-2048kB/nr_hugepages` and the other sizes. Empty if the kernel has no huge pages.
fn huge_pages(directory: &Path) -> BTreeMap<String, i64> {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let kib: i64 = name
                .strip_prefix("hugepages-")?
                .strip_suffix("kB")?
                .parse()
                .ok()?;
            let count: i64 = fs::read_to_string(entry.path().join("nr_hugepages"))
                .ok()?
                .trim()
                .parse()
                .ok()?;
            let size =
                crate::resources::eviction::binary(u64::try_from(kib).ok()?.checked_mul(1024)?);
            let bytes = kib.saturating_mul(1024).saturating_mul(count);
            Some((format!("hugepages-{size}"), bytes))
        })
        .collect()
}

/// `PRETTY_NAME` of os-release(5).
fn os_image(text: &str) -> String {
    text.lines()
        .find_map(|l| l.strip_prefix("PRETTY_NAME="))
        .map_or_else(|| "Linux".to_string(), |v| v.trim_matches('"').to_string())
}

/// Go's architecture name, as images and node labels use it.
fn go_arch(rust: &str) -> &str {
    match rust {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::settings::Flags;

    #[test]
    fn files_of_the_machine() {
        assert_eq!(
            os_image("ID=debian\nPRETTY_NAME=\"Debian GNU/Linux 13\"\n"),
            "Debian GNU/Linux 13"
        );
        let root = tempfile::tempdir().unwrap();
        for (size, count) in [("2048kB", "3\n"), ("1048576kB", "0\n"), ("odd", "1")] {
            let directory = root.path().join(format!("hugepages-{size}"));
            fs::create_dir(&directory).unwrap();
            fs::write(directory.join("nr_hugepages"), count).unwrap();
        }
        let expected = [
            ("hugepages-1Gi".to_string(), 0),
            ("hugepages-2Mi".to_string(), 6 << 20),
        ];
        assert_eq!(huge_pages(root.path()), BTreeMap::from(expected));
    }

    #[test]
    fn allocatable_is_capacity_minus_reservations() {
        let flags = Flags {
            eviction_hard: Some("memory.available<100,nodefs.available<10%".into()),
            system_reserved: Some("cpu=100m,memory=50".into()),
            kube_reserved: Some("cpu=100m,ephemeral-storage=100".into()),
            ..Flags::default()
        };
        let settings = Settings::new(&coracle_profile::named("pi-4").unwrap(), &flags).unwrap();
        let mut fixed = NodeProperties::read(
            "n",
            NodeIps::default(),
            ("10.42.0.0/24".parse().unwrap(), None),
            NodeRole::default(),
            1,
            Path::new("/"),
            Arc::new(settings),
        );
        fixed.cpu_milli = 1000;
        fixed.memory_bytes = 1000;
        fixed.disk.update(1000, &fixed.settings);
        fixed.huge_pages = BTreeMap::from([("hugepages-2Mi".to_string(), 200)]);
        let facts = fixed.facts();
        assert_eq!(facts.cpu_milli, 800);
        assert_eq!(facts.memory_bytes, 1000 - 50 - 100 - 200);
        assert_eq!(facts.disk.allocatable(), 1000 - 100 - 100);

        // Earlier copies see a grown disk, and no jitter.
        for capacity in [30_000, 30_100] {
            fixed.disk.update(capacity, &fixed.settings);
            assert_eq!(
                facts.capacity("ephemeral-storage"),
                Some(30_000 - 100 - 3000)
            );
        }
    }
}
