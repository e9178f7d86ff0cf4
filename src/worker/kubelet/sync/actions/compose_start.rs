//! The two cases in which a Compose container does not start when it is due: it waits for its dependencies, or is only a preflight.

use crate::inventory::PodView;
use crate::pod::clock::now_ms;
use crate::pod::record::Blocked;
use crate::sync::worker::Worker;
use coracle_client::status_texts::{AWAITS_DEPENDENCIES, DEPENDENCIES_WAIT_SECONDS};
use coracle_oci::Image;
use coracle_records::compose::{Condition, Dependency, PodOptions, SERVICE};
use coracle_records::compose_runs::{PREFLIGHT, PREFLIGHT_FAILED, PREFLIGHT_FILES};
use k8s_openapi::api::core::v1::Container;

const POLL_MS: i64 = 500;

impl Worker {
    /// The leader orders the starts of new pods. After a reboot the node does, because all pods of a project are on it.
    pub(super) fn awaits_dependencies(&mut self, container: &str) -> bool {
        let Some(record) = self.state.containers.get_mut(container) else {
            return false;
        };
        let is_first_since_boot =
            record.attempt().is_some() && !record.in_current_sandbox && !record.must_restart;
        let Some(service) = record.service.as_mut().filter(|_| is_first_since_boot) else {
            return false;
        };
        let waited_ms = now_ms() - *service.waits_since_ms.get_or_insert_with(now_ms);
        let Ok(Some(options)) = PodOptions::of(&self.pod.metadata) else {
            return false;
        };

        let mut pods = self.ctx.pods.views();
        pods.retain(|view| {
            view.pod.metadata.namespace == self.pod.metadata.namespace && !view.is_finished
        });
        let is_unmet = |dependency| pods.iter().any(|view| holds_up(view, dependency));
        let must_wait =
            waited_ms < DEPENDENCIES_WAIT_SECONDS * 1000 && options.depends_on.iter().any(is_unmet);
        record.blocked = must_wait.then(|| Blocked {
            reason: "PodInitializing",
            message: AWAITS_DEPENDENCIES.to_owned(),
            retry_ms: now_ms() + POLL_MS,
        });
        must_wait
    }

    /// Returns whether the pod is a preflight. Its container has then ended, without a run.
    pub(super) async fn run_preflight(
        &mut self,
        container: &Container,
        image: &Image,
        attempt: u32,
    ) -> bool {
        let annotations = self.pod.metadata.annotations.as_ref();
        let policy = self
            .pod
            .spec
            .as_ref()
            .and_then(|spec| spec.restart_policy.as_deref());
        let Some(files) = annotations
            .and_then(|all| all.get(PREFLIGHT))
            .filter(|_| policy == Some("Never"))
        else {
            return false;
        };

        // The commands of 0.4.0 use no key.
        let keyed = annotations.and_then(|all| all.get(PREFLIGHT_FILES));
        let is_keyed = keyed.is_some();
        let compared = match serde_json::from_str(keyed.unwrap_or(files)) {
            _ if container.volume_mounts.is_none() => Ok(()),
            Ok(files) => {
                self.compare_files(&container.name, image, files, is_keyed)
                    .await
            }
            Err(error) => Err(format!("invalid annotation {PREFLIGHT}: {error}")),
        };
        if let Some(record) = self.state.containers.get_mut(&container.name) {
            match compared {
                Ok(()) => record.end_without_run(attempt, (0, "Completed"), None, now_ms()),
                Err(why) => {
                    record.end_without_run(attempt, (1, PREFLIGHT_FAILED), Some(why), now_ms());
                }
            }
        }
        true
    }
}

/// Nothing waits for a service that has ended for good.
fn holds_up(view: &PodView, dependency: &Dependency) -> bool {
    let labels = view.pod.metadata.labels.as_ref();
    let is_its = labels.and_then(|labels| labels.get(SERVICE)) == Some(&dependency.deployment);
    let Some(container) = view
        .containers
        .get(&dependency.container)
        .filter(|_| is_its)
    else {
        return false;
    };

    let is_met = match dependency.condition {
        Condition::Started => container.has_started,
        Condition::Healthy => container.is_ready,
        Condition::Completed => false,
    };
    !view.is_recovered || !is_met && !container.stays_ended
}
