//! Stages and publishes a volume for a pod.

use super::driver::{Capabilities, Context, Driver, capability};
use super::paths::Record;
use super::{Csi, attachment, tokens};
use crate::spec::volumes::{CsiVolume, SecretName, hexadecimal_hash};
use crate::volumes::{Ownership, is_mount_point};
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::api::storage::v1::{CSIDriver, CSIDriverSpec};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long the Node object may take to list a volume as in use. It is written at once.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);

pub fn is_mounted(path: &Path) -> Result<bool, String> {
    is_mount_point(path).map_err(|error| super::paths::cannot_read(path, &error))
}

impl Csi {
    /// Mounts the volume and returns its path on the host, and whether the driver wants to publish it again from time to
    /// time. One that an earlier process has mounted is found, without its
    /// driver.
    pub async fn mount(&self, pod: &Pod, volume: &CsiVolume) -> Result<(PathBuf, bool), String> {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let ready = self.paths.records_of(uid)?.into_iter().find(|found| {
            let record = &found.record;
            record.is_ready && record.name == volume.name && record.volume_handle == volume.handle
        });
        if let Some(found) = ready {
            let target = self.paths.target(uid, &found.record);
            if is_mounted(&target)? {
                return Ok((target, found.record.requires_republish));
            }
        }
        if let Some(volumes) = self.built_in(&volume.driver) {
            return Ok((self.mount_replicated(volumes, pod, volume).await?, false));
        }
        let driver = self.driver(&volume.driver)?;
        let settings = self.settings(&volume.driver).await?;
        check_mode(volume, &settings)?;
        let mut context = Context::default();
        let mut attachment = String::new();
        if !volume.is_inline && settings.attach_required != Some(false) {
            let parts = [&*volume.handle, &*volume.driver, &*self.node_name];
            attachment = format!("csi-{}", hexadecimal_hash(&parts));
        }
        let lock = self.lock(&volume.driver, &volume.handle);
        let _guard = lock.lock().await;
        let mut record = Record::new(volume, &self.node_name, attachment);
        record.requires_republish = settings.requires_republish == Some(true);
        let written = self.paths.write(uid, &record);
        written.map_err(|error| format!("cannot record the volume: {error}"))?;
        if let Some(name) = record.in_use() {
            self.report_in_use(name).await?;
            context.publish = attachment::wait(&self.client, &record.attachment).await?;
        }
        let target = self
            .publish(&driver, pod, volume, &record, &settings, context)
            .await?;
        record.is_ready = true;
        let written = self.paths.write(uid, &record);
        written.map_err(|error| format!("cannot record the volume: {error}"))?;
        Ok((target, record.requires_republish))
    }

    /// Publishes a volume again, with new tokens.
    pub async fn republish(&self, pod: &Pod, volume: &CsiVolume) -> Result<(), String> {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let mut records = self.paths.records_of(uid)?.into_iter();
        let Some(found) = records.find(|found| found.record.name == volume.name) else {
            return Ok(());
        };
        let driver = self.driver(&volume.driver)?;
        let settings = self.settings(&volume.driver).await?;
        let mut context = Context::default();
        if !found.record.attachment.is_empty() {
            context.publish = attachment::wait(&self.client, &found.record.attachment).await?;
        }
        let lock = self.lock(&volume.driver, &volume.handle);
        let _guard = lock.lock().await;
        let published = self.publish(&driver, pod, volume, &found.record, &settings, context);
        published.await.map(drop)
    }

    /// `record.is_ready`: the volume was published before, so it is staged and has its group.
    async fn publish(
        &self,
        driver: &Driver,
        pod: &Pod,
        volume: &CsiVolume,
        record: &Record,
        settings: &CSIDriverSpec,
        mut context: Context,
    ) -> Result<PathBuf, String> {
        let capabilities = driver.capabilities().await?;
        let ownership = Ownership::of_csi_volume(pod, volume);
        let group = ownership.group.filter(|_| capabilities.sets_group);
        let capability = capability(volume, capabilities, group);
        context.volume.clone_from(&volume.attributes);
        let mut staging = PathBuf::new();
        if capabilities.stages && !volume.is_inline {
            staging = self.paths.staging(record);
        }
        if !staging.as_os_str().is_empty() && !record.is_ready {
            // An existing one may be mounted, and its server away.
            if !is_mounted(&staging)? {
                create_directory(&staging)?;
            }
            context.secrets = self.secret(volume.stage_secret.as_ref()).await?;
            driver
                .stage(volume, &staging, &capability, &context)
                .await?;
        }
        context.secrets = self.secret(volume.publish_secret.as_ref()).await?;
        if settings.pod_info_on_mount == Some(true) {
            context.volume.extend(pod_facts(pod, volume.is_inline));
        }
        if let Some(tokens) = tokens::obtain(&self.client, settings, pod).await? {
            let in_secrets = settings.service_account_token_in_secrets == Some(true);
            let values = if in_secrets {
                &mut context.secrets
            } else {
                &mut context.volume
            };
            values.insert(tokens::KEY.to_owned(), tokens);
        }
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let target = self.paths.target(uid, record);
        if let Some(parent) = target.parent() {
            create_directory(parent)?;
        }
        let paths = (staging.as_path(), target.as_path());
        driver.publish(volume, paths, &capability, &context).await?;
        if !is_mounted(&target)? && fs::symlink_metadata(&target).is_err() {
            return Err(format!(
                "driver {} reported success, but there is nothing at {}",
                volume.driver,
                target.display()
            ));
        }
        if !record.is_ready && applies_group(volume, settings, capabilities) {
            let path = target.clone();
            let changed =
                coracle_containment::spawn_blocking(move || ownership.apply(&path, false));
            let changed = changed.await.map_err(|error| error.to_string())?;
            changed.map_err(|error| error.to_string())?;
        }
        Ok(target)
    }

    /// The CSIDriver object's spec; a driver may have none.
    async fn settings(&self, driver: &str) -> Result<CSIDriverSpec, String> {
        match self.client.get::<CSIDriver>(None, driver).await {
            Ok(object) => Ok(object.spec),
            Err(error) if error.is_not_found() => Ok(CSIDriverSpec::default()),
            Err(error) => Err(error.to_string()),
        }
    }

    pub(super) async fn secret(
        &self,
        name: Option<&SecretName>,
    ) -> Result<BTreeMap<String, String>, String> {
        let Some(SecretName { namespace, name }) = name else {
            return Ok(BTreeMap::new());
        };
        let found = self.client.get::<Secret>(Some(namespace), name);
        let found = found.await.map_err(|error| error.to_string())?;
        let data = found.data.unwrap_or_default().into_iter();
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        Ok(data.map(|(key, value)| (key, text(value.0))).collect())
    }

    /// Before the first access, so that the controller never detaches a volume under a writer.
    async fn report_in_use(&self, name: String) -> Result<(), String> {
        self.set_in_use(|in_use| in_use.insert(name.clone()));
        let mut reported = self.reported.subscribe();
        let listed = reported.wait_for(|volumes| volumes.contains(&name));
        match tokio::time::timeout(REPORT_TIMEOUT, listed).await {
            Ok(_) => Ok(()),
            Err(_) => Err("the Node object does not list the volume as in use yet".to_owned()),
        }
    }
}

pub fn create_directory(path: &Path) -> Result<(), String> {
    fs::create_dir_all(path).map_err(|error| format!("cannot create {}: {error}", path.display()))
}

/// Whether the driver supports volumes of persistent volumes, or inline ones.
fn check_mode(volume: &CsiVolume, settings: &CSIDriverSpec) -> Result<(), String> {
    let wanted = if volume.is_inline {
        "Ephemeral"
    } else {
        "Persistent"
    };
    let modes = settings.volume_lifecycle_modes.as_deref();
    let modes = modes.unwrap_or_default();
    // Persistent is the default.
    if modes.iter().any(|mode| mode == wanted) || modes.is_empty() && !volume.is_inline {
        return Ok(());
    }
    Err(format!(
        "volume mode {wanted:?} not supported by driver {} (only supports {modes:?})",
        volume.driver
    ))
}

/// Keys of <https://kubernetes-csi.github.io/docs/pod-info.html>.
fn pod_facts(pod: &Pod, is_inline: bool) -> [(String, String); 5] {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    [
        ("pod.name", text(&pod.metadata.name)),
        ("pod.namespace", text(&pod.metadata.namespace)),
        ("pod.uid", text(&pod.metadata.uid)),
        (
            "serviceAccount.name",
            tokens::service_account(pod).to_owned(),
        ),
        ("ephemeral", is_inline.to_string()),
    ]
    .map(|(key, value)| (format!("csi.storage.k8s.io/{key}"), value))
}

/// Whether `fsGroup` is applied here (upstream's `supportsFSGroup`).
/// <https://kubernetes-csi.github.io/docs/support-fsgroup.html>
fn applies_group(volume: &CsiVolume, settings: &CSIDriverSpec, driver: Capabilities) -> bool {
    if driver.sets_group || volume.read_only || volume.is_block {
        return false;
    }
    match settings.fs_group_policy.as_deref() {
        Some("None") => false,
        Some("File") => true,
        _ => {
            let is_single = |mode: &String| mode.starts_with("ReadWriteOnce");
            !volume.file_system.is_empty()
                && (volume.is_inline || volume.access_modes.iter().any(is_single))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_follow_the_drivers_policy() {
        let volume = |file_system: &str, mode: &str| CsiVolume {
            file_system: file_system.into(),
            access_modes: vec![mode.into()],
            ..CsiVolume::default()
        };
        for (policy, volume, expected) in [
            (None, volume("ext4", "ReadWriteOnce"), true),
            (None, volume("ext4", "ReadWriteMany"), false),
            (None, volume("", "ReadWriteOnce"), false),
            (Some("File"), volume("", "ReadWriteMany"), true),
            (Some("None"), volume("ext4", "ReadWriteOnce"), false),
        ] {
            let settings = CSIDriverSpec {
                fs_group_policy: policy.map(str::to_owned),
                ..CSIDriverSpec::default()
            };
            let found = applies_group(&volume, &settings, Capabilities::default());
            assert_eq!(found, expected, "{policy:?} {volume:?}");
            let itself = Capabilities {
                sets_group: true,
                ..Capabilities::default()
            };
            assert!(!applies_group(&volume, &settings, itself));
        }
    }

    #[test]
    fn inline_volumes_need_a_driver_for_them() {
        let mode = |is_inline, modes: &[&str]| {
            let volume = CsiVolume {
                is_inline,
                ..CsiVolume::default()
            };
            let settings = CSIDriverSpec {
                volume_lifecycle_modes: Some(modes.iter().map(ToString::to_string).collect()),
                ..CSIDriverSpec::default()
            };
            check_mode(&volume, &settings).is_ok()
        };
        assert!(mode(false, &[]) && mode(false, &["Persistent"]));
        assert!(!mode(true, &[]) && !mode(true, &["Persistent"]));
        assert!(mode(true, &["Persistent", "Ephemeral"]) && !mode(false, &["Ephemeral"]));
    }
}
