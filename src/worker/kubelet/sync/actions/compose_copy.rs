//! The pod of `coracle compose cp`, which borrows the files of a stopped service.
//!
//! Its command may be killed at any time, so the node alone sees to it that the service gets them back.

use super::compose_files::has_same_owner;
use crate::inventory::PodView;
use crate::pod::clock::now_ms;
use crate::pod::decide::is_complete;
use crate::pod::record::Blocked;
use crate::pod::state::PodFailure;
use crate::sync::exclusive::uid;
use crate::sync::worker::Worker;
use coracle_host::if_found;
use coracle_records::compose_control::{ONE_OFF, Stop};
use k8s_openapi::api::core::v1::Pod;
use std::sync::Arc;
use std::{fs, io};

const POLL_MS: i64 = 200;

/// The pod of `coracle compose run` has the same label, but no owner.
pub(super) fn is_copy_pod(pod: &Pod) -> bool {
    let labels = pod.metadata.labels.as_ref();
    labels.is_some_and(|labels| labels.contains_key(ONE_OFF))
        && pod.metadata.owner_references.is_some()
}

fn is_deleted(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

impl Worker {
    /// The other pods of the same template on this node.
    fn siblings(&self) -> Vec<PodView> {
        let mut views = self.ctx.pods.views();
        views.retain(|view| uid(&view.pod) != self.uid && has_same_owner(&view.pod, &self.pod));
        views
    }

    /// The copy pods that their commands have not stopped.
    pub(super) fn abandoned_copy_pods(&self) -> Vec<Arc<Pod>> {
        let pods = self.siblings().into_iter().map(|view| view.pod);
        pods.filter(|pod| is_copy_pod(pod) && !is_deleted(pod) && Stop::of(&pod.metadata).is_none())
            .collect()
    }

    /// Holds a start back while a copy pod has the container's files, or may still take them.
    pub(super) fn awaits_copy_pod(&mut self, container: &str) -> bool {
        let record = self.state.record(container);
        if record.is_none_or(|record| record.service.is_none()) {
            return false;
        }

        let dirs = &self.ctx.dirs;
        let has_files = |view: &PodView| {
            let other = uid(&view.pod);
            if is_deleted(&view.pod) {
                return dirs.pod(other).exists();
            }
            // Two copy pods that have not started would wait for each other.
            dirs.containers(other).exists() || !view.is_finished && !is_copy_pod(&self.pod)
        };
        let mut siblings = self.siblings().into_iter();
        let Some(borrower) = siblings.find(|view| is_copy_pod(&view.pod) && has_files(view)) else {
            return false;
        };

        self.ctx.pods.wake(uid(&borrower.pod));
        if let Some(record) = self.state.containers.get_mut(container) {
            let name = borrower.pod.metadata.name.as_deref().unwrap_or_default();
            record.blocked = Some(Blocked {
                reason: "PodInitializing",
                message: format!("Waiting for pod {name} to give back the container's files"),
                retry_ms: now_ms() + POLL_MS,
            });
        }
        true
    }

    /// Ends a copy pod when its service starts, and saves the files however it has ended.
    pub(crate) async fn follow_copy_pod(&mut self) {
        if !is_copy_pod(&self.pod) {
            return;
        }
        let has_ended = self.state.failure.is_some()
            || self.state.termination.is_some()
            || is_complete(&self.pod, &self.state);

        if !has_ended && self.has_started_service() {
            self.state.failure = Some(PodFailure {
                reason: "Stopped".to_owned(),
                message: "The Compose service was started, and needs its files".to_owned(),
            });
        }
        if self.has_sandbox() {
            return;
        }

        // The sandbox was lost, as in a power cut. Only a file that was being copied can be torn.
        let containers = self.ctx.dirs.containers(&self.uid);
        if containers.exists() {
            self.keep_files_of_ended_runs();
            self.remove_dirs(vec![containers]).await;
        }

        if self.state.termination.is_some()
            && let Err(error) = self.hand_files_back()
        {
            tracing::warn!(pod = %self.name(), %error, "the service's own files are not kept");
        }
    }

    fn has_started_service(&self) -> bool {
        self.siblings().iter().any(|view| {
            view.is_recovered
                && !view.is_finished
                && !is_copy_pod(&view.pod)
                && !is_deleted(&view.pod)
                && Stop::of(&view.pod.metadata).is_none()
        })
    }

    /// Moves the kept files to a pod that stays. Without one, nothing is left of the container.
    fn hand_files_back(&self) -> io::Result<()> {
        let Some(entries) = if_found(fs::read_dir(self.kept_directory(&self.uid)))? else {
            return Ok(());
        };
        let pods = [self.stopped_predecessors(), self.abandoned_copy_pods()].concat();
        let Some(heir) = pods.iter().find(|pod| uid(pod) != self.uid) else {
            return Ok(());
        };

        let target = self.kept_directory(uid(heir));
        for entry in entries {
            let entry = entry?;
            fs::create_dir_all(&target)?;
            fs::rename(entry.path(), target.join(entry.file_name()))?;
        }
        Ok(())
    }
}
