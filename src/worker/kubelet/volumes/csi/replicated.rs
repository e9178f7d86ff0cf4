//! The built-in driver of replicated volumes. It has the records and paths of other drivers, but no socket.

use super::Csi;
use super::mount::{create_directory, is_mounted};
use super::paths::{FoundRecord, Record};
use crate::spec::volumes::CsiVolume;
use crate::volumes::Ownership;
use coracle_volumes::Volumes;
use k8s_openapi::api::core::v1::Pod;
use nix::mount::{MsFlags, mount};
use std::path::PathBuf;
use std::sync::Arc;

impl Csi {
    pub fn built_in(&self, driver: &str) -> Option<&Arc<Volumes>> {
        self.replicated
            .as_ref()
            .filter(|_| driver == coracle_replication::DRIVER)
    }

    /// The UIDs of the pods that have mounted a replicated volume, or wait for it.
    pub fn users_of_replicated(&self, name: &str) -> Result<Vec<String>, String> {
        let records = self.replicated_records(name)?;
        Ok(records.into_iter().map(|found| found.pod_uid).collect())
    }

    /// Takes a replicated volume from these stopped pods, and gives its copy a new process.
    pub async fn restart_replicated(&self, name: &str, stopped: &[String]) -> Result<(), String> {
        for found in self.replicated_records(name)? {
            if stopped.contains(&found.pod_uid) {
                self.unmount(&found).await?;
            }
        }
        match &self.replicated {
            Some(volumes) => volumes.restart_process(name).await,
            None => Ok(()),
        }
    }

    fn replicated_records(&self, name: &str) -> Result<Vec<FoundRecord>, String> {
        let mut records = self.paths.records(&self.node_name)?;
        records.retain(|FoundRecord { record, .. }| {
            record.name == name && self.built_in(&record.driver_name).is_some()
        });
        Ok(records)
    }

    pub(super) async fn mount_replicated(
        &self,
        volumes: &Arc<Volumes>,
        pod: &Pod,
        volume: &CsiVolume,
    ) -> Result<PathBuf, String> {
        if volume.is_inline || volume.is_block {
            return Err("a replicated volume needs a claim with volumeMode Filesystem".to_owned());
        }
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let lock = self.lock(&volume.driver, &volume.handle);
        let _guard = lock.lock().await;
        let write = |record: &Record| {
            self.paths
                .write(uid, record)
                .map_err(|error| format!("cannot record the volume: {error}"))
        };
        let mut record = Record::new(volume, &self.node_name, String::new());
        write(&record)?;
        let (source, target) = (
            volumes.mount(&volume.name).await?,
            self.paths.target(uid, &record),
        );
        if !is_mounted(&target)? {
            create_directory(&target)?;
            mount(
                Some(&source),
                &target,
                None::<&str>,
                MsFlags::MS_BIND,
                None::<&str>,
            )
            .map_err(|error| format!("cannot mount {}: {error}", target.display()))?;
        }
        let ownership = Ownership::of_csi_volume(pod, volume);
        if ownership.group.is_some() && !volume.read_only {
            crate::volumes::apply_in_child(ownership, &source).await?;
        }
        record.is_ready = true;
        write(&record)?;
        Ok(target)
    }
}
