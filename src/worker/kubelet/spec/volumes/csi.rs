//! Volumes of CSI drivers, of pods and persistent volumes. Pure.

use super::nfs::mount_options;
use data_encoding::HEXLOWER;
use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, CSIVolumeSource, PersistentVolume, Pod, SecretReference, Volume,
};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// How a volume may be used, by the numbers of the CSI specification (`VolumeCapability.AccessMode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessMode {
    SingleNodeWriter = 1,
    MultiNodeReaderOnly = 3,
    MultiNodeMultiWriter = 5,
    SingleNodeSingleWriter = 6,
    SingleNodeMultiWriter = 7,
}

impl AccessMode {
    /// The first of the volume's modes, as upstream. Only some drivers know the two precise modes of single nodes.
    pub fn of(modes: &[String], has_precise_modes: bool) -> AccessMode {
        match modes.first().map(String::as_str) {
            Some("ReadWriteMany") => AccessMode::MultiNodeMultiWriter,
            Some("ReadOnlyMany") => AccessMode::MultiNodeReaderOnly,
            Some("ReadWriteOncePod") if has_precise_modes => AccessMode::SingleNodeSingleWriter,
            _ if has_precise_modes => AccessMode::SingleNodeMultiWriter,
            _ => AccessMode::SingleNodeWriter,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CsiVolume {
    pub driver: String,
    /// The driver's name for the volume.
    pub handle: String,
    /// The persistent volume's name, or for an inline volume its name in the pod.
    pub name: String,
    /// Defined in the pod: the driver creates it when it publishes it.
    pub is_inline: bool,
    pub is_block: bool,
    pub file_system: String,
    pub access_modes: Vec<String>,
    pub mount_options: Vec<String>,
    pub read_only: bool,
    /// The pod's `fsGroup` does not apply to it.
    pub keeps_owners: bool,
    pub attributes: BTreeMap<String, String>,
    pub stage_secret: Option<SecretName>,
    pub publish_secret: Option<SecretName>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecretName {
    pub namespace: String,
    pub name: String,
}

impl From<&SecretReference> for SecretName {
    fn from(reference: &SecretReference) -> SecretName {
        SecretName {
            namespace: reference.namespace.clone().unwrap_or_default(),
            name: reference.name.clone().unwrap_or_default(),
        }
    }
}

impl CsiVolume {
    pub fn of_pod(pod: &Pod, volume: &Volume, source: &CSIVolumeSource) -> CsiVolume {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let secret = source
            .node_publish_secret_ref
            .as_ref()
            .map(|secret| SecretName {
                namespace: pod.metadata.namespace.clone().unwrap_or_default(),
                name: secret.name.clone(),
            });
        CsiVolume {
            driver: source.driver.clone(),
            handle: format!("csi-{}", hexadecimal_hash(&[uid, &volume.name])),
            name: volume.name.clone(),
            is_inline: true,
            file_system: source.fs_type.clone().unwrap_or_default(),
            read_only: source.read_only == Some(true),
            attributes: source.volume_attributes.clone().unwrap_or_default(),
            publish_secret: secret,
            ..CsiVolume::default()
        }
    }

    /// `read_only`: the pod's claim is.
    pub fn of_persistent(
        source: &CSIPersistentVolumeSource,
        volume: &PersistentVolume,
        read_only: bool,
    ) -> CsiVolume {
        let spec = volume.spec.as_ref();
        CsiVolume {
            driver: source.driver.clone(),
            handle: source.volume_handle.clone(),
            name: volume.metadata.name.clone().unwrap_or_default(),
            is_inline: false,
            is_block: spec.and_then(|spec| spec.volume_mode.as_deref()) == Some("Block"),
            file_system: source.fs_type.clone().unwrap_or_default(),
            access_modes: spec
                .and_then(|spec| spec.access_modes.clone())
                .unwrap_or_default(),
            mount_options: mount_options(volume),
            read_only: read_only || source.read_only == Some(true),
            keeps_owners: false,
            attributes: source.volume_attributes.clone().unwrap_or_default(),
            stage_secret: source.node_stage_secret_ref.as_ref().map(Into::into),
            publish_secret: source.node_publish_secret_ref.as_ref().map(Into::into),
        }
    }
}

/// SHA-256 of the joined parts, as upstream names volumes and attachments.
pub fn hexadecimal_hash(parts: &[&str]) -> String {
    HEXLOWER.encode(&Sha256::digest(parts.concat()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_modes_have_the_specifications_numbers() {
        for (mode, plain, precise) in [
            ("ReadWriteOnce", 1, 7),
            ("ReadWriteOncePod", 1, 6),
            ("ReadOnlyMany", 3, 3),
            ("ReadWriteMany", 5, 5),
        ] {
            let modes = [mode.to_owned(), "ReadWriteMany".to_owned()];
            let found = [false, true].map(|precise| AccessMode::of(&modes, precise) as i32);
            assert_eq!(found, [plain, precise], "{mode}");
        }
    }

    #[test]
    fn hashes_are_upstreams() {
        let empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!(hexadecimal_hash(&["", ""]), empty);
    }
}
