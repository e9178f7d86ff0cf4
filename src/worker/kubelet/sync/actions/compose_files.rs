//! Keeps the files that a Compose service has written outside its volumes: through restarts and shutdowns, and from a stopped pod to its successor.
//!
//! A container that a power cut has ended loses its files, because they may be torn.

use super::compose_copy::is_copy_pod;
use crate::spec::build::DraftMount;
use crate::sync::worker::Worker;
use coracle_host::if_found;
use coracle_records::compose::ContainerOptions;
use coracle_records::compose_control::Stop;
use k8s_openapi::api::core::v1::Pod;
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

/// A power cut may have left a stopped pod's directory for good.
const TEARDOWN_TIMEOUT: Duration = Duration::from_secs(30);
const TEARDOWN_POLL: Duration = Duration::from_millis(100);

fn owner(pod: &Pod) -> Option<&str> {
    let owners = pod.metadata.owner_references.as_ref()?;
    Some(&owners.first()?.uid)
}

/// Such pods have the same template.
pub(super) fn has_same_owner(one: &Pod, other: &Pod) -> bool {
    one.metadata.namespace == other.metadata.namespace
        && owner(one).is_some()
        && owner(one) == owner(other)
}

impl Worker {
    pub(super) fn kept_directory(&self, pod_uid: &str) -> PathBuf {
        self.ctx.dirs.pod(pod_uid).join("kept")
    }

    /// The files fit only the image that they were written over.
    fn kept_files(&self, pod_uid: &str, container: &str) -> Option<PathBuf> {
        let record = self
            .state
            .record(container)
            .filter(|record| record.service.is_some())?;
        let (_, digest) = record.image_id.rsplit_once(':')?;
        Some(
            self.kept_directory(pod_uid)
                .join(format!("{container}-{digest}")),
        )
    }

    /// Call it when a run has ended and its root is unmounted.
    pub(super) fn keep_files(&self, container: &str, attempt: u32) {
        let Some(kept) = self.kept_files(&self.uid, container) else {
            return;
        };
        let upper =
            coracle_image::upper_directory(&self.ctx.dirs.writable(&self.uid, container, attempt));
        let moved =
            fs::create_dir_all(kept.with_file_name("")).and_then(|()| fs::rename(upper, kept));
        if let Err(error) = if_found(moved) {
            tracing::warn!(pod = %self.name(), container, %error, "the container's own files are not kept");
        }
    }

    /// For a pod that a person, the host's shutdown or a restart has stopped. A copy pod always keeps them.
    pub(super) fn keep_files_of_stopped_pod(&self) {
        let runs_again = Stop::of(&self.pod.metadata).is_some()
            || self.state.shutdown_deadline_ms.is_some()
            || self.state.restart_deadline_ms.is_some();
        if runs_again && self.state.termination.is_none() || is_copy_pod(&self.pod) {
            self.keep_files_of_ended_runs();
        }
    }

    pub(super) fn keep_files_of_ended_runs(&self) {
        for (name, record) in &self.state.containers {
            if let Some(ended) = record.ended() {
                self.keep_files(name, ended.attempt);
            }
        }
    }

    /// A pod is reported as ended before it gives up its address and keeps its files. Its containers' directory goes last.
    pub(super) async fn await_teardown(&self, stopped: &[Arc<Pod>]) {
        let number = |pod: &Arc<Pod>| Stop::of(&pod.metadata).map(|stop| stop.number);
        let last = stopped.first().and_then(number);
        let replicas = stopped.iter().filter(|pod| number(pod) == last);
        let uids: Vec<&str> = replicas
            .filter_map(|pod| pod.metadata.uid.as_deref())
            .collect();

        let began = Instant::now();
        let is_left = |uid: &&str| self.ctx.dirs.containers(uid).exists();
        while uids.iter().any(is_left) && began.elapsed() < TEARDOWN_TIMEOUT {
            tokio::time::sleep(TEARDOWN_POLL).await;
        }
    }

    /// Replaces the empty writable layer of a new run by the kept files.
    pub(super) fn take_kept_files(&self, container: &str, upper: &Path) -> io::Result<()> {
        let stopped = [self.abandoned_copy_pods(), self.stopped_predecessors()].concat();
        let stopped = stopped.iter().filter_map(|pod| pod.metadata.uid.as_deref());
        for uid in [self.uid.as_str()].into_iter().chain(stopped) {
            if let Some(kept) = self.kept_files(uid, container)
                && if_found(fs::rename(kept, upper))?.is_some()
            {
                break;
            }
        }

        // Some programs keep their data in their volume only if they find this file. A link of that name is not followed.
        match fs::File::create_new(upper.join(".dockerenv")) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => Ok(()),
        }
    }

    /// Under Docker each run gets a new tmpfs, so a program finds no stale PID file or socket there.
    pub(super) async fn empty_tmpfs(&mut self, mounts: &[DraftMount]) -> io::Result<()> {
        let is_mounted = |name: &String| mounts.iter().any(|mount| mount.volume == *name);
        let mut entries = Vec::new();
        for (_, path) in self.tmpfs_volumes().filter(|(name, _)| is_mounted(name)) {
            for entry in fs::read_dir(path)? {
                entries.push(entry?.path());
            }
        }
        self.remove_dirs(entries).await;
        Ok(())
    }

    /// Changes only volumes in memory, which belong to the pod, whatever the options name.
    pub(super) fn set_tmpfs_owners(&self, options: &ContainerOptions) -> io::Result<()> {
        for (name, path) in self.tmpfs_volumes() {
            if let Some(owner) = options.tmpfs_owners.get(name) {
                lchown(path, Some(owner.uid), Some(owner.gid))?;
            }
        }
        Ok(())
    }

    /// The names and directories of the pod's `emptyDir` volumes in memory.
    fn tmpfs_volumes(&self) -> impl Iterator<Item = (&String, &PathBuf)> {
        let volumes = self.pod.spec.iter().flat_map(|spec| &spec.volumes);
        volumes.flatten().filter_map(|volume| {
            let medium = volume.empty_dir.as_ref()?.medium.as_deref();
            let place = self.volume_updates.places.get(&volume.name)?;
            (medium == Some("Memory")).then_some((&volume.name, &place.path))
        })
    }

    /// The stopped pods of the same template on this node, the last one first.
    pub(super) fn stopped_predecessors(&self) -> Vec<Arc<Pod>> {
        if self
            .state
            .containers
            .values()
            .all(|record| record.service.is_none())
        {
            return Vec::new();
        }
        let mut pods: Vec<Arc<Pod>> = self
            .ctx
            .pods
            .views()
            .into_iter()
            .map(|view| view.pod)
            .collect();
        pods.retain(|pod| {
            Stop::of(&pod.metadata).is_some()
                && pod.metadata.deletion_timestamp.is_none()
                && has_same_owner(pod, &self.pod)
        });
        pods.sort_by_key(|pod| std::cmp::Reverse(Stop::of(&pod.metadata).map(|stop| stop.number)));
        pods
    }
}
