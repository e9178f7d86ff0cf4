//! NFS shares of pods and persistent volumes.

use k8s_openapi::api::core::v1::{NFSVolumeSource, PersistentVolume};

/// The annotation that `mountOptions` replaced.
const OPTIONS_ANNOTATION: &str = "volume.beta.kubernetes.io/mount-options";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NfsShare {
    pub server: String,
    pub path: String,
    /// Options of mount(8) and nfs(5).
    pub options: Vec<String>,
    pub read_only: bool,
}

impl NfsShare {
    pub fn of_pod(source: &NFSVolumeSource) -> NfsShare {
        NfsShare {
            server: source.server.clone(),
            path: source.path.clone(),
            options: Vec::new(),
            read_only: source.read_only == Some(true),
        }
    }

    /// `read_only`: the pod's claim is.
    pub fn of_persistent(
        source: &NFSVolumeSource,
        volume: &PersistentVolume,
        read_only: bool,
    ) -> NfsShare {
        let share = NfsShare::of_pod(source);
        NfsShare {
            options: mount_options(volume),
            read_only: read_only || share.read_only,
            ..share
        }
    }
}

/// The volume's mount options. As in upstream, the older annotation has precedence.
pub fn mount_options(volume: &PersistentVolume) -> Vec<String> {
    let annotations = volume.metadata.annotations.as_ref();
    if let Some(options) = annotations.and_then(|all| all.get(OPTIONS_ANNOTATION)) {
        return options.split(',').map(str::to_owned).collect();
    }
    let spec = volume.spec.as_ref();
    spec.and_then(|spec| spec.mount_options.clone())
        .unwrap_or_default()
}
