//! Plans how to create a pod's volumes, and builds the contents of those with files. Pure.
//! <https://kubernetes.io/docs/concepts/storage/volumes/>
//!
//! Inputs: the pod and the objects, tokens and claims its volumes refer to. Output: one [`Plan`] per volume.

mod csi;
mod empty_dir;
mod files;
mod nfs;
mod references;
mod trust_bundles;

pub use csi::{AccessMode, CsiVolume, SecretName, hexadecimal_hash};
pub use files::{SourceKey, TokenRequirement, projected_sources, required_tokens};
pub use nfs::NfsShare;
pub use references::{
    referenced, referenced_by_container, referenced_by_volumes, used_volumes, volume_images,
};
pub use trust_bundles::{BundleQuery, trust_bundles};

use super::{ConfigError, NodeInfo, Sources};
use coracle_object::storage::{INSPECTS_VOLUME, LOCAL_PATH_PROVISIONER, PROVISIONED_BY};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod, Volume};
use std::collections::BTreeMap;

/// One file of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct File {
    pub bytes: Vec<u8>,
    pub mode: u32,
    /// Owner; `None`: root.
    pub user: Option<u32>,
}

/// How to create one volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Plan {
    EmptyDir {
        mode: u32,
    },
    /// Its own tmpfs.
    Memory {
        size_bytes: u64,
        mode: u32,
    },
    /// Its own hugetlbfs.
    HugePages {
        page_bytes: u64,
        mode: u32,
    },
    HostPath {
        path: String,
        kind: String,
        read_only: bool,
    },
    /// A directory of our provisioner. It is never created here, whatever the type of its `hostPath` says.
    LocalClaim {
        path: String,
        namespace: String,
        claim: String,
        read_only: bool,
        /// The pod only compares the claim with its backups, so an empty directory can stand in for a missing one.
        is_inspection: bool,
    },
    /// A directory of our provisioner for an ephemeral volume, which may start empty again.
    EphemeralClaim {
        path: String,
    },
    /// An existing directory.
    Local {
        path: String,
        read_only: bool,
    },
    /// Files on tmpfs, by path below the volume.
    Files {
        files: BTreeMap<String, File>,
    },
    Nfs(NfsShare),
    Csi(Box<CsiVolume>),
    Image {
        reference: String,
        pull_policy: Option<String>,
    },
}

impl Plan {
    /// The directory of a claim on this node, if `fsGroup` applies to it. Those of our provisioner count as `local`
    /// volumes, as in k3s, although their PersistentVolumes have a `hostPath`.
    pub fn fs_group_directory(&self) -> Option<&str> {
        match self {
            Plan::EphemeralClaim { path }
            | Plan::LocalClaim {
                path,
                read_only: false,
                ..
            }
            | Plan::Local {
                path,
                read_only: false,
            } => Some(path),
            _ => None,
        }
    }
}

/// The objects that a pod's volumes refer to.
#[derive(Debug, Clone, Copy)]
pub struct VolumeSources<'a> {
    pub sources: &'a Sources,
    pub tokens: &'a BTreeMap<SourceKey, String>,
    pub bundles: &'a BTreeMap<SourceKey, String>,
    /// By volume: the persistent volume, or why it is not available yet.
    pub claims: &'a BTreeMap<String, Result<PersistentVolume, String>>,
    pub node: &'a NodeInfo,
}

pub fn plan(pod: &Pod, volume: &Volume, found: &VolumeSources) -> Result<Plan, ConfigError> {
    if let Some(empty) = &volume.empty_dir {
        return empty_dir::plan(pod, empty, found.node);
    }
    if let Some(host) = &volume.host_path {
        return Ok(Plan::HostPath {
            path: host.path.clone(),
            kind: host.type_.clone().unwrap_or_default(),
            read_only: false,
        });
    }
    if let Some(share) = &volume.nfs {
        return Ok(Plan::Nfs(NfsShare::of_pod(share)));
    }
    if let Some(source) = &volume.csi {
        let volume = CsiVolume::of_pod(pod, volume, source);
        return Ok(Plan::Csi(Box::new(volume)));
    }
    if let Some(image) = &volume.image {
        return Ok(Plan::Image {
            reference: image.reference.clone().unwrap_or_default(),
            pull_policy: image.pull_policy.clone(),
        });
    }
    if volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some() {
        let read_only = volume
            .persistent_volume_claim
            .as_ref()
            .is_some_and(|claim| claim.read_only == Some(true));
        return match found.claims.get(&volume.name) {
            Some(Ok(persistent)) => local_claim_plan(pod, volume, persistent)
                .map_or_else(|| persistent_plan(persistent, read_only), Ok),
            Some(Err(why)) => Err(ConfigError(why.clone())),
            None => Err(ConfigError("its claim was not read".to_string())),
        };
    }
    match files::plan(pod, volume, found)? {
        Some(files) => Ok(Plan::Files { files }),
        None => Err(ConfigError(format!(
            "volume {:?} is of a type this node does not support; use emptyDir, hostPath, configMap, secret, downwardAPI, projected, image, nfs, csi or a claim",
            volume.name
        ))),
    }
}

/// The memory that a volume takes without its files. A mount is copied into the namespace of every later pod.
pub fn overhead_bytes(volume: &Volume) -> usize {
    let medium = volume.empty_dir.as_ref().and_then(|e| e.medium.as_deref());
    let is_mount = medium.is_some_and(|medium| !medium.is_empty())
        || volume.nfs.is_some()
        || volume.csi.is_some()
        || volume.image.is_some();
    if is_mount { 32 * 1024 } else { 4 * 1024 }
}

/// True for volumes with files from the API, which are updated while the pod runs.
pub fn holds_files(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.downward_api.is_some()
        || volume.projected.is_some()
}

/// `None` for the volumes of other provisioners.
fn local_claim_plan(pod: &Pod, volume: &Volume, persistent: &PersistentVolume) -> Option<Plan> {
    let host = persistent.spec.as_ref()?.host_path.as_ref()?;
    let provisioner = persistent
        .metadata
        .annotations
        .as_ref()?
        .get(PROVISIONED_BY)?;
    if provisioner != LOCAL_PATH_PROVISIONER {
        return None;
    }

    let path = host.path.clone();
    let Some(source) = &volume.persistent_volume_claim else {
        return Some(Plan::EphemeralClaim { path });
    };
    let annotations = pod.metadata.annotations.as_ref();
    Some(Plan::LocalClaim {
        path,
        namespace: pod.metadata.namespace.clone().unwrap_or_default(),
        claim: source.claim_name.clone(),
        read_only: source.read_only == Some(true),
        is_inspection: annotations.is_some_and(|all| all.contains_key(INSPECTS_VOLUME)),
    })
}

fn persistent_plan(persistent: &PersistentVolume, read_only: bool) -> Result<Plan, ConfigError> {
    let spec = persistent.spec.clone().unwrap_or_default();
    if let Some(share) = &spec.nfs {
        let share = NfsShare::of_persistent(share, persistent, read_only);
        return Ok(Plan::Nfs(share));
    }
    if let Some(source) = &spec.csi {
        let volume = CsiVolume::of_persistent(source, persistent, read_only);
        return Ok(Plan::Csi(Box::new(volume)));
    }
    if let Some(host) = spec.host_path {
        return Ok(Plan::HostPath {
            path: host.path,
            kind: host.type_.unwrap_or_default(),
            read_only,
        });
    }
    if let Some(local) = spec.local {
        return Ok(Plan::Local {
            path: local.path,
            read_only,
        });
    }
    Err(ConfigError(format!(
        "persistent volume {:?} is of a type this node does not support; use hostPath, local, nfs or csi",
        persistent.metadata.name.as_deref().unwrap_or_default()
    )))
}

#[cfg(test)]
mod tests;

pub fn is_read_only(pod: &Pod, claim: &str) -> bool {
    let volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    volumes
        .filter_map(|volume| volume.persistent_volume_claim.as_ref())
        .any(|source| source.claim_name == claim && source.read_only == Some(true))
}
