//! Restarts Compose services inside their pods, which keep their files and addresses.

use crate::lifecycle::{self, REPORT_TIMEOUT};
use crate::project::{Project, label, name_of};
use crate::tracker::Tracker;
use crate::workload::{Container, State, Workload};
use anyhow::ensure;
use coracle_client::{ClientError, encode_segment};
use coracle_object::json_fields::integer;
use coracle_orders::progress::Progress;
use coracle_records::compose::SERVICE;
use coracle_records::compose_control::exec::RESTART;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Beyond its grace period, a container gets this long to start again.
const START_TIMEOUT: Duration = Duration::from_mins(5);

/// Sends one of the parameters in [`coracle_records::compose_control::exec`]. Returns `false` if the container has never run.
pub async fn control(
    project: &Project,
    container: &Container,
    parameter: &str,
    value: i64,
) -> Result<bool, ClientError> {
    let (path, name) = (container.pod_path("exec"), encode_segment(&container.name));
    let request = http::Request::get(format!("{path}?container={name}&{parameter}={value}"))
        .header(http::header::ACCEPT, "*/*")
        .body(Default::default())
        .map_err(|error| ClientError::Request(error.to_string()))?;

    match project.client.request(request).await {
        Err(error) if error.code() == Some(400) => Ok(false),
        answer => answer.map(|_| true),
    }
}

/// Its checkpoints keep a later leader from restarting anything twice.
pub(crate) struct Restart<'a> {
    pub project: &'a Project,
    pub progress: &'a Progress,
    pub services: &'a BTreeSet<String>,
    pub grace_seconds: Option<u32>,
    pub run: &'a str,
}

impl Restart<'_> {
    pub async fn workload(&self, workload: &Workload) -> Result<(), anyhow::Error> {
        let key = format!("stopped {}", workload.name());
        let has_stopped = self.progress.recall::<bool>(&key)?;

        if has_stopped.is_some() || !self.inside_pods(workload).await? {
            if has_stopped != Some(true) {
                self.progress.remember(&key, false).await;
                lifecycle::scale_down(self.project, [workload], self.grace_seconds).await?;
                self.progress.remember(&key, true).await;
            }
            lifecycle::ask_for_run(self.project, workload, self.run).await?;
            lifecycle::scale_up_stopped(self.project, &[workload.name()]).await?;
        }
        Ok(())
    }

    /// Returns `false` if the workload needs new pods.
    async fn inside_pods(&self, workload: &Workload) -> Result<bool, anyhow::Error> {
        if workload.replicas() == 0 {
            return Ok(false);
        }

        let pointer = "/spec/template/spec/terminationGracePeriodSeconds";
        let own_seconds = integer(&workload.deployment, pointer);
        let grace_seconds = self.grace_seconds.map_or(own_seconds, i64::from);
        for container in &workload.containers {
            if self.services.contains(&container.service)
                && !self.container(container, grace_seconds).await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn container(
        &self,
        container: &Container,
        grace_seconds: i64,
    ) -> Result<bool, anyhow::Error> {
        let grace = Duration::from_secs(grace_seconds.unsigned_abs());
        let key = format!("restarts {}/{}", name_of(&container.pod), container.name);
        // An earlier leader may have sent the request, and the pod's status may not show that yet.
        if let Some(restarts) = self.progress.recall(&key)?
            && (self.await_next_run(container, restarts, grace + REPORT_TIMEOUT)).await?
        {
            return Ok(true);
        }
        if !container.state.has_started() {
            return Ok(false);
        }

        (self.project.report)(&container.title(), "Restarting");
        self.progress.remember(&key, container.restarts()).await;
        if !control(self.project, container, RESTART, grace_seconds).await? {
            return Ok(false);
        }
        let waiting = self.await_next_run(container, container.restarts(), grace + START_TIMEOUT);
        ensure!(
            waiting.await?,
            "service {} has not restarted: see `coracle status`",
            container.service
        );
        Ok(true)
    }

    /// Also returns `true` if the pod is gone, or the container cannot start.
    async fn await_next_run(
        &self,
        old: &Container,
        restarts: i64,
        timeout: Duration,
    ) -> Result<bool, anyhow::Error> {
        let is_old_run = |now: &Container| {
            (name_of(&now.pod), &now.name) == (name_of(&old.pod), &old.name)
                && now.restarts() == restarts
                && !matches!(now.state, State::Blocked | State::Unknown)
        };

        let began = Instant::now();
        let mut tracker = Tracker::new(self.project, &[label(&old.pod, SERVICE)]);
        tracker.list().await?;
        while began.elapsed() < timeout {
            let mut workloads = tracker.workloads().iter();
            if !workloads.any(|workload| workload.containers.iter().any(is_old_run)) {
                return Ok(true);
            }
            tracker.advance().await?;
        }
        Ok(false)
    }
}
