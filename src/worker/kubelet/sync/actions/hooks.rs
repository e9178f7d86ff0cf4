//! Starts and aborts `postStart` and `preStop` hooks, and handles their results.
//!
//! Each hook runs in its own task, so that it does not delay other containers; at most one per container.

use crate::inventory::events::Kind;
use crate::pod::clock::now_ms;
use crate::pod::decide::grace_s;
use crate::pod::record::{StartFailure, StopProgress};
use crate::pod::state::Sandbox;
use crate::spec::{ConfigError, compose};
use crate::sync::hooks::{PodTarget, run, run_commands};
use crate::sync::worker::Worker;
use coracle_records::compose::Hook;
use k8s_openapi::api::core::v1::Container;
use tokio::task::JoinError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    PostStart,
    PreStop,
}

/// A finished hook.
#[derive(Debug)]
pub struct HookResult {
    container: String,
    attempt: u32,
    stage: Stage,
    result: Result<(), String>,
}

impl Worker {
    pub(super) fn start_hook(&mut self, container: &Container, attempt: u32, stage: Stage) {
        let record = self.state.record(&container.name);
        let own = record.map_or_else(
            || container.clone(),
            |record| record.as_started(container).into_owned(),
        );
        let hooks = own.lifecycle.as_ref();
        let Some(handler) = hooks.and_then(|l| match stage {
            Stage::PostStart => l.post_start.clone(),
            Stage::PreStop => l.pre_stop.clone(),
        }) else {
            return;
        };
        let name = container.name.clone();
        self.abort_hook(&name);
        let target = PodTarget {
            uid: self.uid.clone(),
            pod: format!("{}_{}({})", self.pod_name(), self.namespace(), self.uid),
            pod_ip: match &self.state.sandbox {
                Sandbox::Alive { ip } => ip.clone(),
                _ => String::new(),
            },
        };
        let of_service = self.service_hooks(&name, stage);
        let runtime = self.ctx.runtime.clone();
        let task = self.hooks.spawn(coracle_containment::inherit(async move {
            let result = match of_service {
                Ok(hooks) if hooks.is_empty() => run(&runtime, &target, &own, &handler).await,
                Ok(hooks) => run_commands(&runtime, &target, &own.name, hooks).await,
                Err(error) => Err(error.0),
            };
            HookResult {
                container: own.name,
                attempt,
                stage,
                result,
            }
        }));
        self.hook_handles.insert(name, task);
    }

    /// The hooks of a Compose service that replace the container's own.
    fn service_hooks(&self, container: &str, stage: Stage) -> Result<Vec<Hook>, ConfigError> {
        let record = self.state.record(container);
        let Some(service) = record.and_then(|record| record.service.as_ref()) else {
            return Ok(Vec::new());
        };
        let options = compose::options(&self.pod, container)?.unwrap_or_default();
        let hooks = match stage {
            Stage::PostStart => options.post_start,
            Stage::PreStop => options.pre_stop,
        };

        let complete = |hook| compose::hook_with_secret_words(hook, &service.saved.secret_words);
        Ok(hooks.into_iter().map(complete).collect())
    }

    /// Aborts a container's hook, if one is running.
    pub(super) fn abort_hook(&mut self, container: &str) {
        if let Some(task) = self.hook_handles.remove(container) {
            task.abort();
        }
    }

    /// Aborts the hooks of containers that are no longer running.
    pub(crate) fn abort_orphaned_hooks(&mut self) {
        let state = &self.state;
        self.hook_handles.retain(|name, task| {
            let runs = state.record(name).is_some_and(|r| r.is_running());
            if !runs {
                task.abort();
            }
            runs
        });
    }

    pub(crate) fn hook_finished(&mut self, ended: Result<HookResult, JoinError>) {
        let ended = match ended {
            Ok(ended) => ended,
            Err(error) => {
                if !error.is_cancelled() {
                    tracing::error!(pod = %self.name(), %error, "a hook's task failed");
                }
                return;
            }
        };
        let grace_s = grace_s(&self.pod);
        let name = ended.container.as_str();
        let Some(record) = self.state.containers.get_mut(name) else {
            return;
        };
        if record.attempt() != Some(ended.attempt) || !record.is_running() {
            return;
        }
        self.hook_handles.remove(name);
        match ended.stage {
            Stage::PostStart => match &ended.result {
                Ok(()) => record.post_start = false,
                // The container never counts as running: it is stopped next.
                Err(message) => {
                    let now_ms = now_ms();
                    record.failure = Some(StartFailure {
                        reason: "PostStartHookError",
                        message: message.clone(),
                        at_ms: now_ms,
                    });
                    record.request_stop("FailedPostStartHook".to_string(), grace_s, now_ms);
                }
            },
            Stage::PreStop => {
                if record.stop == StopProgress::Hook {
                    record.stop = StopProgress::SignalDue;
                }
            }
        }
        if let Err(error) = &ended.result {
            tracing::info!(pod = %self.name(), container = name, error, "a hook failed");
            let (reason, message) = match ended.stage {
                Stage::PostStart => ("FailedPostStartHook", "PostStartHook failed"),
                Stage::PreStop => ("FailedPreStopHook", "PreStopHook failed"),
            };
            let init = self.container(name).is_some_and(|(init, _)| init);
            self.event(
                Some((init, name)),
                Kind::Warning,
                reason,
                message.to_string(),
            );
        }
    }
}
