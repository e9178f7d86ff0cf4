//! The record of what a node sets up on its host outside its directories (`<data_dir>/host.json`). It is written first,
//! so that `coracle reset` can always clean up everything.

use anyhow::Context;
use coracle_host::mirror;
use coracle_network::{CLUSTER_CIDR, NetworkConfig, PodCidr};
use coracle_runtime::RuntimeConfig;
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

pub(crate) const FILE: &str = "host.json";
/// The directory for sockets and locks: on tmpfs, so that it is empty after a reboot.
pub const RUN_DIR: &str = "/run/coracle";
/// Where device plugins and storage drivers look for a kubelet.
const KUBELET_DIR: &str = "/var/lib/kubelet";
/// Default names and paths.
pub const BRIDGE: &str = "cor0";
pub const CGROUP_ROOT: &str = "coracle";
pub const RESOLV_CONF: &str = "/etc/resolv.conf";
pub const POD_CIDR: PodCidr = PodCidr {
    network: Ipv4Addr::new(10, 42, 0, 0),
    prefix: 24,
};

/// The node's resources outside the data directory.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HostRecord {
    pub run_dir: PathBuf,
    pub cgroup_root: String,
    pub network: NetworkConfig,
}

/// The file's content. Without the format, the data directory needs its migration.
#[derive(Serialize)]
struct Versioned<'a> {
    format: u32,
    #[serde(flatten)]
    record: &'a HostRecord,
}

impl HostRecord {
    /// The record in `data_dir`; `None` if no node ever started there.
    pub fn read(data_dir: &Path) -> Result<Option<HostRecord>, anyhow::Error> {
        let path = data_dir.join(FILE);
        let text = match mirror::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read {}", path.display()));
            }
        };
        serde_json::from_slice(&text)
            .map(Some)
            .with_context(|| format!("{} is not a host record", path.display()))
    }

    /// Durable when it returns, because host changes follow.
    pub fn write(&self, data_dir: &Path) -> Result<(), anyhow::Error> {
        let path = data_dir.join(FILE);
        let text = serde_json::to_vec_pretty(&Versioned {
            format: super::format::FORMAT,
            record: self,
        })?;
        if std::fs::read(&path).is_ok_and(|present| present == text) {
            return Ok(());
        }
        mirror::write(&path, &text).with_context(|| format!("cannot write {}", path.display()))
    }

    /// The record of a node with default settings.
    pub fn with_defaults(run_dir: Option<&Path>) -> HostRecord {
        let run_dir = run_dir.map_or_else(|| PathBuf::from(RUN_DIR), Path::to_owned);
        HostRecord {
            cgroup_root: CGROUP_ROOT.to_owned(),
            network: NetworkConfig {
                bridge: BRIDGE.to_owned(),
                pod_cidr: POD_CIDR,
                cluster_cidr: CLUSTER_CIDR,
                cluster_cidr6: None,
                table: "coracle".to_owned(),
                leases_dir: run_dir.join("leases"),
            },
            run_dir,
        }
    }

    /// The directory with the sockets of device plugins and storage drivers. A machine has one `/var/lib/kubelet`: it
    /// belongs to the node with the default run directory, and further nodes on the machine have their own.
    pub fn kubelet_dir(&self, data_dir: &Path) -> PathBuf {
        if self.run_dir == Path::new(RUN_DIR) {
            PathBuf::from(KUBELET_DIR)
        } else {
            data_dir.join("kubelet")
        }
    }

    /// The runtime's configuration, with `executable` as the shim's binary.
    pub fn runtime(&self, data_dir: &Path, executable: PathBuf) -> RuntimeConfig {
        RuntimeConfig {
            state_dir: data_dir.join("pods"),
            run_dir: self.run_dir.join("pods"),
            cgroup_root: self.cgroup_root.clone(),
            executable,
        }
    }
}
