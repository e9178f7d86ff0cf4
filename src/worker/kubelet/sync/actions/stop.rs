//! Stops containers and releases the pod's resources.

use super::hooks::Stage;
use crate::inventory::events::Kind;
use crate::pod::clock::now_ms;
use crate::pod::health;
use crate::pod::record::StopProgress;
use crate::pod::restart::may_restart;
use crate::spec::command;
use crate::spec::containers;
use crate::sync::worker::Worker;
use crate::volumes;
use coracle_containment::planted;
use coracle_runtime::{RunId, RuntimeError};
use k8s_openapi::api::core::v1::Container;
use std::path::PathBuf;

impl Worker {
    /// Records the event `Killing` and starts the `preStop` hook.
    pub(crate) fn begin_stop(&mut self, name: &str, attempt: u32, hook: bool) {
        self.end_pause(name);
        let Some((init, container)) = self.container(name) else {
            return;
        };
        let Some(record) = self.state.containers.get_mut(name) else {
            return;
        };
        record.stop = if hook {
            StopProgress::Hook
        } else {
            StopProgress::SignalDue
        };
        let requested = record.ending.as_ref().map(|e| e.message.clone());
        let message = requested.unwrap_or_else(|| self.stop_message(name));
        self.event(Some((init, name)), Kind::Normal, "Killing", message);
        if hook {
            self.start_hook(&container, attempt, Stage::PreStop);
        }
    }

    pub(crate) async fn signal(&mut self, name: &str, attempt: u32, kill: bool) {
        let Some((init, container)) = self.container(name) else {
            return;
        };
        // Hooks end before the signal; this one has used up its time.
        self.abort_hook(name);
        self.end_pause(name);
        let signal = if kill {
            nix::libc::SIGKILL
        } else {
            self.stop_signal(&container)
        };
        let Some(record) = self.state.containers.get_mut(name) else {
            return;
        };
        record.stop = if kill {
            StopProgress::Killed { at_ms: now_ms() }
        } else {
            StopProgress::SignalSent { at_ms: now_ms() }
        };
        let run = RunId {
            container: name.to_string(),
            attempt,
        };
        let sent = self
            .ctx
            .runtime
            .kill_container(&self.uid, &run, signal)
            .await;
        // The container may have exited by itself just now.
        if let Err(error) = sent
            && !matches!(error, RuntimeError::NotRunning { .. })
        {
            // The step counts as done, so that no failure holds up SIGKILL.
            tracing::warn!(pod = %self.name(), container = name, signal, %error, "signal not sent; SIGKILL follows");
            let message = format!("Signal {signal} was not sent, SIGKILL follows: {error}");
            self.event(Some((init, name)), Kind::Warning, "FailedKillPod", message);
        }
    }

    fn stop_message(&self, name: &str) -> String {
        let ends = self.state.termination.is_some() || self.state.failure.is_some();
        let failed = self.state.record(name).and_then(health::failed);
        match failed.filter(|_| !ends) {
            Some(failed) => {
                let restarts = self
                    .container(name)
                    .is_some_and(|(_, c)| may_restart(&self.pod, &c));
                health::killing_message(name, failed, restarts)
            }
            None => format!("Stopping container {name}"),
        }
    }

    fn stop_signal(&self, container: &Container) -> i32 {
        let of_pod = container
            .lifecycle
            .as_ref()
            .and_then(|l| l.stop_signal.clone());
        let of_image = || {
            let image = container.image.as_deref().unwrap_or_default();
            self.ctx
                .puller
                .images()
                .find(image)
                .ok()
                .flatten()
                .map(|i| i.config.stop_signal)
        };
        command::stop_signal(&of_pod.or_else(of_image).unwrap_or_default())
    }

    pub(crate) async fn remove_container(&mut self, name: &str, attempt: u32) {
        let run = RunId {
            container: name.to_string(),
            attempt,
        };
        match self.ctx.runtime.remove_container(&self.uid, &run).await {
            Ok(()) | Err(RuntimeError::NoSandbox(_)) => {
                if let Some(record) = self.state.containers.get_mut(name) {
                    record.removed_from_runtime = true;
                }
                self.keep_files(name, attempt);
                let dir = self.ctx.dirs.writable(&self.uid, name, attempt);
                self.remove_dirs(vec![dir]).await;
            }
            Err(error) => {
                tracing::warn!(pod = %self.name(), container = name, %error, "ended container not removed; trying again");
                self.pause();
            }
        }
    }

    /// Removes all exited containers except debug containers, together with their exit state.
    pub(crate) async fn reset_containers(&mut self) {
        let held: Vec<(String, u32)> = containers(&self.pod)
            .filter_map(|(_, c)| {
                let record = self
                    .state
                    .record(&c.name)
                    .filter(|r| !r.removed_from_runtime)?;
                Some((c.name.clone(), record.ended()?.attempt))
            })
            .collect();
        for (name, attempt) in held {
            self.remove_container(&name, attempt).await;
            if self.pause_until_ms.is_some() {
                return;
            }
        }
        let now_ms = now_ms();
        for (_, container) in containers(&self.pod) {
            if let Some(record) = self.state.containers.get_mut(&container.name) {
                record.reset(now_ms);
            }
        }
        // Report the reset before the containers start again.
        self.report().await;
    }

    pub(crate) async fn remove_sandbox(&mut self) {
        self.ctx.history.sandbox_removed(&self.uid);
        let removed = self.ctx.runtime.remove_sandbox(&self.uid).await;
        if let Err(error) = removed
            && !matches!(error, RuntimeError::NoSandbox(_))
        {
            tracing::warn!(pod = %self.name(), %error, "sandbox not removed; trying again");
            self.pause();
            return;
        }
        planted::crash_point(|| "sandbox gone, address held".to_owned());
        if let Err(error) = self.ctx.network.detach(&self.uid).await {
            tracing::warn!(pod = %self.name(), %error, "address not released; the next start releases it");
        }
        self.ctx.policies.remove(&self.uid).await;
        self.state.sandbox_lost(now_ms());
        self.ctx.cgroups.release(&self.pod).await;
        self.keep_files_of_stopped_pod();
        let dir = self.ctx.dirs.containers(&self.uid);
        self.remove_dirs(vec![dir]).await;
    }

    pub(crate) async fn clean_up(&mut self) {
        // If the sandbox died by itself, its address is still allocated.
        if let Err(error) = self.ctx.network.detach(&self.uid).await {
            tracing::warn!(pod = %self.name(), %error, "address not released; the next start releases it");
        }
        self.ctx.policies.remove(&self.uid).await;
        if !self.unmount_drivers_volumes().await {
            return;
        }
        let dirs = self.ctx.dirs.clone();
        let uid = self.uid.clone();
        let cleaned =
            coracle_containment::spawn_blocking(move || volumes::remove_pod(&dirs, &uid)).await;
        match cleaned {
            Ok(Ok(())) => self.state.cleaned_up = true,
            Ok(Err(error)) => {
                tracing::warn!(pod = %self.name(), %error, "pod's files not removed; trying again");
                self.pause();
            }
            Err(error) => {
                tracing::warn!(pod = %self.name(), %error, "pod's files not removed; trying again");
                self.pause();
            }
        }
    }

    pub(super) async fn remove_dirs(&mut self, list: Vec<PathBuf>) {
        let result = coracle_containment::spawn_blocking(move || {
            list.iter().try_for_each(|d| volumes::remove_dir(d))
        })
        .await;
        if let Ok(Err(error)) = result {
            tracing::warn!(pod = %self.name(), %error, "directory not removed; it will be removed with the pod");
        }
    }
}
