//! Docker's restart policies. A container that must not restart stays ended in a running pod, so that its ReplicaSet
//! creates no other.
//!
//! The status shows such a container as `terminated` only when it has ended for good. That is how the decision outlives a
//! reboot.

use super::backoff::Backoff;
use super::record::{ContainerRecord, StopProgress};
use super::state::PodState;
use crate::spec::compose::StartPeriod;
use crate::spec::compose::{SecretWords, with_secret_words};
use coracle_client::token_bucket::{Rate, TokenBucket};
use coracle_records::compose::{PodOptions, Restart};
use coracle_records::compose_runs::FINISHED;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, Probe};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::time::Duration;

/// Docker restarts a container at once after a run of this length.
const LONG_RUN_MS: i64 = 10_000;
/// How often we do that too. With the back-off's restarts, it stays within 200 a day, which is the budget for wear.
const PROMPT_RESTARTS: Rate = Rate {
    burst: 15,
    interval: Duration::from_hours(2),
};

const NOT_REPEATED: &str = "The one-shot has run in an earlier pod, and is not repeated";

/// The state of a container that is a Compose service.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ServiceState {
    restart: Restart,
    restarts_max: Option<u32>,
    /// The newest attempt whose exit was judged.
    judged: Option<u32>,
    /// The attempt that no other follows.
    last_attempt: Option<u32>,
    /// The attempt that is followed without a back-off.
    prompt_attempt: Option<u32>,
    prompt_restarts: TokenBucket,
    /// Since when it has waited for its dependencies after a reboot.
    pub waits_since_ms: Option<i64>,
    /// `coracle compose pause` has frozen its cgroup.
    pub is_paused: bool,
    pub saved: SavedState,
}

/// Saved at each start for the node's next process.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SavedState {
    /// Since the host's boot. The restart count would also include reboots and failed starts.
    failures: u32,
    /// The `HEALTHCHECK` of the run's image.
    pub image_probe: Option<Box<Probe>>,
    pub start_period: StartPeriod,
    pub secret_words: SecretWords,
}

impl ContainerRecord {
    /// Whether it is a Compose service that does not always restart.
    pub fn may_stay_ended(&self) -> bool {
        self.service
            .as_ref()
            .is_some_and(|service| service.restart != Restart::Always)
    }

    pub fn stays_ended(&self) -> bool {
        let last_attempt = self
            .service
            .as_ref()
            .and_then(|service| service.last_attempt);
        !self.must_restart
            && self
                .ended()
                .is_some_and(|ended| Some(ended.attempt) == last_attempt)
    }

    pub fn is_paused(&self) -> bool {
        self.is_running() && (self.service.as_ref()).is_some_and(|service| service.is_paused)
    }

    pub fn restarts_promptly(&self) -> bool {
        let prompt = self
            .service
            .as_ref()
            .and_then(|service| service.prompt_attempt);
        prompt.is_some() && prompt == self.attempt()
    }

    /// Starts it again for `coracle compose restart`, whatever its restart policy.
    pub fn restart_service(&mut self, name: &str, grace_seconds: i64, now_ms: i64) {
        if let Some(service) = &mut self.service {
            service.saved.failures = 0;
            self.must_restart = true;
            self.request_stop(
                format!("Restarting container {name}"),
                grace_seconds,
                now_ms,
            );
        }
    }

    /// The container with the probes and hooks of its current run.
    pub fn as_started<'a>(&self, container: &'a Container) -> Cow<'a, Container> {
        let Some(service) = &self.service else {
            return Cow::Borrowed(container);
        };
        let mut container = with_secret_words(container, &service.saved.secret_words);
        if let Some(probe) = self.image_probe() {
            container.to_mut().readiness_probe = Some(probe.clone());
        }
        container
    }

    pub fn image_probe(&self) -> Option<&Probe> {
        self.service.as_ref()?.saved.image_probe.as_deref()
    }
}

/// An invalid annotation is reported when a container starts.
pub fn restore<'a>(
    pod: &Pod,
    reported: impl Iterator<Item = &'a ContainerStatus>,
    state: &mut PodState,
    now_ms: i64,
) {
    let Ok(Some(options)) = PodOptions::of(&pod.metadata) else {
        return;
    };
    let terminated: Vec<&String> = reported
        .filter(|status| {
            status
                .state
                .as_ref()
                .is_some_and(|state| state.terminated.is_some())
        })
        .map(|status| &status.name)
        .collect();
    let annotations = pod.metadata.annotations.as_ref();
    let earlier_exit_code = annotations.and_then(|all| all.get(FINISHED)?.parse::<i32>().ok());

    for (name, options) in &options.containers {
        let Some(record) = state.containers.get_mut(name) else {
            continue;
        };
        let skipped = earlier_exit_code.filter(|_| record.attempt().is_none());
        if let Some(code) = skipped {
            let reason = if code == 0 { "Completed" } else { "Error" };
            record.end_without_run(0, (code, reason), Some(NOT_REPEATED.to_owned()), now_ms);
        }

        let is_final =
            options.restart != Restart::Always && (terminated.contains(&name) || skipped.is_some());
        record.crash_backoff = Backoff::of_service();
        record.service = Some(Box::new(ServiceState {
            restart: options.restart,
            restarts_max: options.restarts_max,
            last_attempt: record.attempt().filter(|_| is_final),
            ..ServiceState::default()
        }));
    }
}

/// Decides for each new exit whether it is the container's last, and whether a back-off follows.
pub fn judge_exits(state: &mut PodState, now_ms: i64) {
    for record in state.containers.values_mut() {
        if !has_ended_by_itself(record) {
            continue;
        }
        let attempt = record.attempt();
        let has_succeeded = record.succeeded();
        let run_ms = record.ended().map_or(0, |ended| {
            ended.exit.finished_at_ms - ended.exit.started_at_ms
        });
        let Some(service) = record
            .service
            .as_mut()
            .filter(|service| service.judged != attempt)
        else {
            continue;
        };

        service.judged = attempt;
        let now = Duration::from_millis(now_ms.unsigned_abs());
        if run_ms >= LONG_RUN_MS && service.prompt_restarts.take(PROMPT_RESTARTS, now) {
            service.prompt_attempt = attempt;
        }
        if service.restart == Restart::Always {
            continue;
        }

        let is_exhausted = service
            .restarts_max
            .is_some_and(|max| service.saved.failures >= max);
        if service.restart == Restart::No || has_succeeded || is_exhausted {
            service.last_attempt = attempt;
        } else {
            service.saved.failures = service.saved.failures.saturating_add(1);
        }
    }
}

/// False if the node stopped the run, lost it, or could not start it.
fn has_ended_by_itself(record: &ContainerRecord) -> bool {
    let reason = record.ended().map(|ended| ended.reason.as_str());
    record.in_current_sandbox
        && record.stop == StopProgress::None
        && matches!(reason, Some("Completed" | "Error" | "OOMKilled"))
}
