//! Creates a pod's volumes before its sandbox, updates them while it runs, and removes them afterwards.
//!
//! Inputs: plans from [`super::spec::volumes`] and the pod's directories. Outputs: directories on disk and tmpfs, and a
//! container's mounts.
//!
//! All steps are idempotent, so a restarted process continues where the last one stopped. Files are updated atomically.
//! Nothing below a mount point is deleted, so that no data of the host is lost with a pod. Mounts on the host are at a
//! volume's own directory, because they outlive a sandbox and its mount namespace: tmpfs, hugetlbfs and NFS. The shim
//! mounts sub paths and image layers, in namespaces that end with it.

mod atomic_writer;
pub(crate) mod await_attach;
pub mod claim_directory;
pub(crate) mod claims;
pub mod compose;
pub(crate) mod csi;
pub(crate) mod deleted;
pub(crate) mod disks;
mod empty_dir;
mod helper;
pub mod host_path;
pub mod location;
pub mod mount_points;
mod mount_table;
mod nfs;
pub(crate) mod object_versions;
mod ownership;
pub mod recreation;
pub(crate) mod remove;
pub(crate) mod repository_disk;
pub(crate) mod tokens;

pub use claims::{claim_name, paths as claim_paths, resolve as resolve_claims};
pub(crate) use helper::prepare_claim;
pub use helper::{apply_in_child, main as helper_main, unmount};
pub use mount_table::is_mount_point;
pub use object_versions::{Kind as WatchedKind, ObjectVersionWatcher};
pub use ownership::Ownership;
pub use remove::{remove_dir, remove_left, remove_pod, remove_tree, remove_volumes};
pub use tokens::token_bytes;

use super::spec::build::DraftMount;
use super::spec::volumes::Plan;
pub use coracle_host::if_found;
use coracle_runtime::{MappedDevice, Mount, subpath};
use k8s_openapi::api::core::v1::VolumeDevice;
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// A volume could not be set up (`FailedMount`).
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error("cannot {what} {path}: {cause}")]
    Disk {
        what: &'static str,
        path: String,
        cause: io::Error,
    },
    #[error("hostPath type check failed: {path} is not a {wanted}")]
    HostPath { path: String, wanted: &'static str },
    #[error(
        "this node has no huge pages of {0} bytes; reserve some with hugepages= on the kernel's command line, or choose another medium"
    )]
    NoHugePages(u64),
    #[error("the directory of claim {claim} is gone: {path}; {remedy}")]
    ClaimMissing {
        claim: String,
        path: String,
        remedy: String,
    },
    #[error("{path} is not available: {disk}. The pod starts when the disk is back; {advice}")]
    DiskMissing {
        path: String,
        disk: String,
        advice: String,
    },
    #[error("path {0:?} does not exist")]
    NoLocal(String),
    #[error("{0}")]
    Nfs(String),
    /// Upstream's message.
    #[error("volume {volume} has volumeMode {has}, but is specified in {field}")]
    Mode {
        volume: String,
        has: &'static str,
        field: &'static str,
    },
    #[error("volume {0:?} is mounted but not listed in spec.volumes")]
    Unknown(String),
    /// The message of kubelet's `makeMounts`.
    #[error("failed to prepare subPath for volumeMount {volume:?}: {cause}")]
    SubPath { volume: String, cause: String },
    #[error(
        "{path} is still a mount point and was not removed, to protect the mounted data; unmount it"
    )]
    Mounted { path: String },
}

pub fn disk(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> VolumeError {
    let path = path.display().to_string();
    move |cause| VolumeError::Disk {
        what: action,
        path,
        cause,
    }
}

/// A volume's path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumePath {
    pub path: PathBuf,
    /// Layers of an image volume, topmost first; `path` is then unused.
    pub layers: Vec<PathBuf>,
    /// Read-only, even if the mount allows writing.
    pub read_only: bool,
    /// Its files are on a server that may not answer, so the node process must not touch them.
    pub is_remote: bool,
    /// A block device (`volumeMode: Block`).
    pub is_block: bool,
    /// It is an empty directory in place of a claim's missing one.
    pub is_stand_in: bool,
}

impl VolumePath {
    /// The place of a volume that is a path of the host.
    pub fn on_host(plan: &Plan) -> Option<VolumePath> {
        match plan {
            Plan::HostPath {
                path, read_only, ..
            }
            | Plan::LocalClaim {
                path, read_only, ..
            }
            | Plan::Local { path, read_only } => Some(VolumePath {
                path: PathBuf::from(path),
                read_only: *read_only,
                ..VolumePath::default()
            }),
            Plan::EphemeralClaim { path } => Some(VolumePath {
                path: PathBuf::from(path),
                ..VolumePath::default()
            }),
            _ => None,
        }
    }
}

/// Creates or finds one volume and updates its files. Does not handle images, volumes of CSI drivers, and the
/// `fsGroup` of claims.
pub fn create(
    plan: &Plan,
    on_disk: &Path,
    in_memory: &Path,
    ownership: &Ownership,
) -> Result<VolumePath, VolumeError> {
    let (path, read_only) = match plan {
        Plan::EmptyDir { mode } => {
            empty_dir::on_disk(on_disk, *mode, ownership)?;
            (on_disk.to_path_buf(), false)
        }
        Plan::Memory { size_bytes, mode } => {
            empty_dir::in_memory(on_disk, *size_bytes, *mode, ownership)?;
            (on_disk.to_path_buf(), false)
        }
        Plan::HugePages { page_bytes, mode } => {
            empty_dir::huge_pages(on_disk, *page_bytes, *mode, ownership)?;
            (on_disk.to_path_buf(), false)
        }
        Plan::HostPath {
            path,
            kind,
            read_only,
        } => (host_path::prepare(Path::new(path), kind)?, *read_only),
        Plan::LocalClaim {
            path,
            namespace,
            claim,
            read_only,
            is_inspection,
        } => {
            let directory = PathBuf::from(path);
            let exists = directory.try_exists();
            if exists.map_err(disk("look at", &directory))? {
                (host_path::prepare(&directory, "Directory")?, *read_only)
            } else if *is_inspection {
                return stand_in(on_disk);
            } else {
                return Err(VolumeError::ClaimMissing {
                    claim: claim.clone(),
                    path: path.clone(),
                    remedy: recreation::remedy(namespace, claim),
                });
            }
        }
        Plan::EphemeralClaim { path } => {
            let directory = host_path::prepare(Path::new(path), "DirectoryOrCreate")?;
            (directory, false)
        }
        Plan::Local { path, read_only } => {
            let path = PathBuf::from(path);
            if fs::metadata(&path).is_err() {
                return Err(VolumeError::NoLocal(path.display().to_string()));
            }
            (path, *read_only)
        }
        Plan::Files { files } => {
            atomic_writer::write(files, in_memory, ownership)?;
            (in_memory.to_path_buf(), true)
        }
        Plan::Nfs(share) => {
            nfs::mount(share, on_disk)?;
            (on_disk.to_path_buf(), share.read_only)
        }
        Plan::Image { .. } | Plan::Csi(_) => (PathBuf::new(), true),
    };
    Ok(VolumePath {
        path,
        layers: Vec::new(),
        read_only,
        is_remote: matches!(plan, Plan::Nfs(_)),
        is_block: false,
        is_stand_in: false,
    })
}

fn stand_in(path: &Path) -> Result<VolumePath, VolumeError> {
    create_dir(path, 0o755)?;
    Ok(VolumePath {
        path: path.to_owned(),
        read_only: true,
        is_stand_in: true,
        ..VolumePath::default()
    })
}

fn create_dir(path: &Path, mode: u32) -> Result<(), VolumeError> {
    fs::create_dir_all(path).map_err(disk("create", path))?;
    set_mode(path, mode)
}

fn set_mode(path: &Path, mode: u32) -> Result<(), VolumeError> {
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
        .map_err(disk("set the mode of", path))
}

/// The memory that [`mounts`] takes: each mount has a copy of its volume's paths.
pub fn mount_bytes(drafts: &[DraftMount], volumes: &BTreeMap<String, VolumePath>) -> usize {
    let sources = drafts.iter().filter_map(|draft| volumes.get(&draft.volume));
    let paths = sources.flat_map(|volume| volume.layers.iter().chain([&volume.path]));
    let sizes = paths.map(|path| path.as_os_str().len() + size_of::<Mount>());
    sizes.fold(0, usize::saturating_add)
}

/// Creates and checks the sub paths on remote volumes, which [`mounts`] must not touch.
pub async fn prepare_remote_sub_paths(
    drafts: &[DraftMount],
    volumes: &BTreeMap<String, VolumePath>,
) -> Result<(), VolumeError> {
    for draft in drafts.iter().filter(|draft| !draft.sub_path.is_empty()) {
        let Some(found) = volumes.get(&draft.volume).filter(|found| found.is_remote) else {
            continue;
        };

        helper::prepare_sub_path(&found.path, &draft.sub_path)
            .await
            .map_err(|cause| VolumeError::SubPath {
                volume: draft.volume.clone(),
                cause,
            })?;
    }
    Ok(())
}

/// The mounts of one container. Creates and checks local sub paths, so that an error is reported before the start; the
/// shim resolves them again when it mounts.
pub fn mounts(
    drafts: &[DraftMount],
    volumes: &BTreeMap<String, VolumePath>,
) -> Result<Vec<Mount>, VolumeError> {
    drafts
        .iter()
        .map(|draft| {
            let found = volumes
                .get(&draft.volume)
                .ok_or_else(|| VolumeError::Unknown(draft.volume.clone()))?;
            if found.is_block {
                return Err(VolumeError::Mode {
                    volume: draft.volume.clone(),
                    has: "Block",
                    field: "volumeMounts",
                });
            }
            let sub_path = PathBuf::from(&draft.sub_path);
            if !draft.sub_path.is_empty() && found.layers.is_empty() && !found.is_remote {
                subpath::open_or_create(&found.path, &sub_path).map_err(|cause| {
                    VolumeError::SubPath {
                        volume: draft.volume.clone(),
                        cause: cause.to_string(),
                    }
                })?;
            }
            Ok(Mount {
                source: found.path.clone(),
                target: draft.target.clone(),
                read_only: draft.read_only || found.read_only,
                sub_path,
                layers: found.layers.clone(),
                propagation: draft.propagation,
                // Pods' logs are a mount of their own there, unlike on other nodes.
                recursive_read_only: draft.recursive_read_only
                    || found.path.starts_with(crate::host::logs::collected::ROOT),
                options: draft.options.clone(),
            })
        })
        .collect()
}

/// The block devices of one container.
pub fn block_devices(
    wanted: &[VolumeDevice],
    volumes: &BTreeMap<String, VolumePath>,
) -> Result<Vec<MappedDevice>, VolumeError> {
    let device = |wanted: &VolumeDevice| match volumes.get(&wanted.name) {
        Some(found) if found.is_block => Ok(MappedDevice {
            host_path: found.path.clone(),
            path: (&wanted.device_path).into(),
            access: String::new(),
        }),
        Some(_) => Err(VolumeError::Mode {
            volume: wanted.name.clone(),
            has: "Filesystem",
            field: "volumeDevices",
        }),
        None => Err(VolumeError::Unknown(wanted.name.clone())),
    };
    wanted.iter().map(device).collect()
}

/// Creates an empty file that any user may write, because containers run as any user.
pub fn create_world_writable_file(path: &Path) -> Result<(), VolumeError> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).map_err(disk("create", parent))?;
    }
    fs::File::create(path).map_err(disk("create", path))?;
    set_mode(path, 0o666)
}
