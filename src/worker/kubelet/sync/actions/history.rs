//! Tells the node's history about the runs that have ended.

use super::termination_message::log_tail;
use crate::containers::redact::redact;
use crate::inventory::PodView;
use crate::pod::clock::cluster_ms;
use crate::pod::record::{ContainerRecord, Ended, StopProgress};
use crate::pod::state::PodState;
use crate::resources::eviction;
use crate::spec::containers;
use crate::spec::pod_resources::limits_of;
use crate::sync::worker::Worker;
use coracle_history::event::{Exit, ExitReason, What, last_lines};
use coracle_history::usage::Kib;
use coracle_history::{Workload, timestamp};
use k8s_openapi::api::core::v1::Pod;

/// Ten lines with their time stamps, also if they are long.
const LOG_BYTES: u64 = 16 << 10;

/// `None`: the run has succeeded, or somebody has asked for its end.
fn abnormal(
    pod: &Pod,
    state: &PodState,
    record: &ContainerRecord,
    ended: &Ended,
) -> Option<ExitReason> {
    let is_evicted = (state.failure.iter()).any(|failure| failure.reason == eviction::REASON);
    let was_stopped = record.stop != StopProgress::None;
    // A new process does not know which signals the last one has sent.
    let is_wanted = was_stopped
        || pod.metadata.deletion_timestamp.is_some()
        || state.termination.is_some()
        || state.shutdown_deadline_ms.is_some();
    Some(match ended.reason.as_str() {
        _ if ended.exit.oom_killed => ExitReason::OutOfMemory,
        _ if ended.unhealthy => ExitReason::Unhealthy,
        _ if is_evicted && was_stopped => ExitReason::Evicted,
        _ if record.failure.is_some() => ExitReason::StartError,
        _ if is_wanted || record.is_reset() => return None,
        "StartError" => ExitReason::StartError,
        "Error" => ExitReason::Error,
        "Unknown" => ExitReason::Unknown,
        _ => return None,
    })
}

impl Worker {
    /// The runs that the runtime has forgotten have ended under an earlier process, or with the last boot.
    pub(crate) fn skip_earlier_exits(&mut self) {
        for record in self.state.containers.values_mut() {
            if record.removed_from_runtime || !record.in_current_sandbox {
                record.recorded_attempt = record.ended().map(|ended| ended.attempt);
            }
        }
    }

    /// Call it before the ended containers are removed, because their cgroups have their peaks.
    pub(crate) fn record_exits(&mut self) {
        let pod = self.pod.clone();
        for (_, container) in containers(&pod) {
            let Some(record) = self.state.containers.get_mut(&container.name) else {
                continue;
            };
            let attempt = record.ended().map(|ended| ended.attempt);
            if attempt.is_some() && attempt != record.recorded_attempt {
                record.recorded_attempt = attempt;
                let limits = limits_of(container.resources.as_ref());
                let limit = limits.get("memory").map_or(0, |bytes| bytes.unsigned_abs());
                self.record_exit(&container.name, Kib::from_bytes(limit));
            }
        }
    }

    /// They outlive the pod and its Secrets, so there are none once the variables that must be hidden are unknown.
    /// The error is a reason for readers.
    fn last_lines(&self, container: &str, ended: &Ended) -> Result<Vec<String>, String> {
        let runtime = &self.ctx.runtime;
        let knows_variables =
            || (runtime.configurations(&self.uid)).is_ok_and(|all| !all.is_empty());
        let output = match &ended.exit.message {
            Some(message) => message.clone(),
            None if knows_variables() => {
                let log = self.ctx.dirs.log(&self.uid, container, ended.attempt);
                log_tail(&log, LOG_BYTES)
                    .map_err(|error| format!("its log could not be read: {error}"))?
            }
            None => return Err("the secrets that must be hidden in them were not known".to_owned()),
        };
        Ok(last_lines(&redact(runtime, &self.uid, &[], &output)))
    }

    fn record_exit(&self, container: &str, memory_limit: Kib) {
        let record = self.state.record(container);
        let Some((record, ended)) = record.zip(record.and_then(ContainerRecord::ended)) else {
            return;
        };
        let mut view = PodView::of(&self.pod, &self.state);
        view.claims.clone_from(&self.view.borrow().claims);
        let history = &self.ctx.history;
        let memory_peak = history.container_ended(&view, container, ended.exit.oom_killed);
        let Some(reason) = abnormal(&self.pod, &self.state, record, ended) else {
            return;
        };

        let lines = coracle_containment::block_in_place(|| self.last_lines(container, ended));
        let exit = Exit {
            workload: Workload::of_pod(&self.pod.metadata),
            namespace_uid: history.namespace_uids.of(&self.uid),
            pod: self.pod_name().to_owned(),
            container: container.to_owned(),
            run: format!("{}/{container}/{}", self.uid, ended.attempt),
            reason,
            exit_code: ended.exit.code,
            memory_peak,
            memory_limit,
            log_error: lines.as_ref().err().cloned(),
            last_lines: lines.unwrap_or_default(),
        };
        let now = history.recorder.now();
        let time = timestamp(cluster_ms(ended.exit.finished_at_ms) / 1000).min(now);
        history.recorder.add_event(time, What::Exit(Box::new(exit)));

        // A lookup that has ended just now has not found this exit.
        if let Some(uid) = history.namespace_uids.of(&self.uid) {
            history.recorder.set_namespace_uid(&self.uid, &uid);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::state::PodFailure;
    use ExitReason::{Error, Evicted, OutOfMemory, Unhealthy};

    #[test]
    fn an_exit_that_somebody_has_asked_for_is_not_abnormal() {
        for (case, code, expected) in [
            ("by itself", 0, None),
            ("by itself", 1, Some(Error)),
            ("stopped", 143, None),
            ("deleted", 137, None),
            ("deleted, out of memory", 137, Some(OutOfMemory)),
            ("stopped, unhealthy", 0, Some(Unhealthy)),
            ("stopped, evicted", 0, Some(Evicted)),
        ] {
            let exit = coracle_runtime::Exit {
                code,
                signal: None,
                oom_killed: case.contains("memory"),
                started_at_ms: 0,
                finished_at_ms: 0,
                message: None,
            };
            let ended = Ended {
                unhealthy: case.contains("unhealthy"),
                ..Ended::from_exit(0, String::new(), exit)
            };
            let mut record = ContainerRecord::default();
            if case.contains("stopped") {
                record.stop = StopProgress::SignalSent { at_ms: 0 };
            }
            let state = PodState {
                failure: case.contains("evicted").then(|| PodFailure {
                    reason: eviction::REASON.to_owned(),
                    message: String::new(),
                }),
                ..PodState::default()
            };
            let mut pod = Pod::default();
            pod.metadata.deletion_timestamp =
                case.contains("deleted").then(|| crate::pod::clock::time(1));
            assert_eq!(abnormal(&pod, &state, &record, &ended), expected, "{case}");
        }
    }
}
