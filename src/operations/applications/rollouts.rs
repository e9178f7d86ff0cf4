//! Scales, restarts and rolls back workloads as kubectl does, and waits for them.

use crate::project::{Project, name_of};
use anyhow::{Context, bail, ensure};
use coracle_client::{PatchType, object_path, revisions};
use coracle_object::clock;
use coracle_object::json_fields::integer;
use coracle_object_status::assess;
use coracle_records::compose::STOPPED_REPLICAS;
use coracle_restores::objects::{DEPLOYMENT, Kind, STATEFUL_SET, annotation};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_secs(1);
/// Only a Deployment has a deadline of its own, by default 10 minutes without progress.
const ROLLOUT_TIMEOUT: Duration = Duration::from_mins(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkloadKind {
    Deployment,
    StatefulSet,
    DaemonSet,
}

impl WorkloadKind {
    pub const ALL: [WorkloadKind; 3] = [Self::Deployment, Self::StatefulSet, Self::DaemonSet];

    pub fn name(self) -> &'static str {
        match self {
            Self::Deployment => "Deployment",
            Self::StatefulSet => "StatefulSet",
            Self::DaemonSet => "DaemonSet",
        }
    }

    pub fn resource(self) -> Kind {
        match self {
            Self::Deployment => DEPLOYMENT,
            Self::StatefulSet => STATEFUL_SET,
            Self::DaemonSet => Kind("apps", "daemonsets"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub kind: WorkloadKind,
    pub name: String,
}

impl Target {
    pub fn of(kind: WorkloadKind, object: &Value) -> Target {
        let name = name_of(object).to_owned();
        Target { kind, name }
    }

    pub async fn read(&self, project: &Project) -> Result<Value, anyhow::Error> {
        Ok(project
            .objects()
            .get(self.kind.resource(), &self.name)
            .await?)
    }

    async fn patch(
        &self,
        project: &Project,
        how: PatchType,
        patch: &Value,
    ) -> Result<(), anyhow::Error> {
        let Kind(group, plural) = self.kind.resource();
        let namespace = Some(project.namespace_name.as_str());
        let path = object_path(group, "v1", plural, namespace, Some(&self.name), None);
        let content = Some((how.content_type(), patch));
        (project
            .client
            .send_value(http::Method::PATCH, &path, content))
        .await?;
        Ok(())
    }

    pub async fn stop(&self, project: &Project) -> Result<(), anyhow::Error> {
        match integer(&self.read(project).await?, "/spec/replicas") {
            0 => Ok(()),
            before => self.scale(project, 0, Some(before.to_string())).await,
        }
    }

    pub async fn start(&self, project: &Project) -> Result<(), anyhow::Error> {
        match stopped_replicas(&self.read(project).await?) {
            Some(replicas) => self.scale(project, replicas, None).await,
            None => Ok(()),
        }
    }

    async fn scale(
        &self,
        project: &Project,
        replicas: i64,
        before: Option<String>,
    ) -> Result<(), anyhow::Error> {
        let patch = json!({"metadata": {"annotations": {STOPPED_REPLICAS: before}}, "spec": {"replicas": replicas}});
        self.patch(project, PatchType::Merge, &patch).await
    }

    /// The same `time` restarts it only once.
    pub async fn restart(
        &self,
        project: &Project,
        time: jiff::Timestamp,
    ) -> Result<(), anyhow::Error> {
        (self.patch(project, PatchType::Merge, &revisions::restart_patch(time))).await
    }

    /// `revision` is the name of its object, because a rollback gives it a new number.
    pub async fn roll_back(&self, project: &Project, revision: &str) -> Result<(), anyhow::Error> {
        let (kind, object) = (self.kind.name(), self.read(project).await?);
        let all = revisions::fetch(&project.client, kind, &object).await?;
        let wanted = all.iter().find(|found| name_of(&found.object) == revision);
        let wanted = wanted.context("its earlier revision was deleted meanwhile")?;

        // kubectl also takes a Deployment's annotations back, but they have its stop, its role and its owner.
        let (how, patch) = if self.kind == WorkloadKind::Deployment {
            let template = revisions::without_hash(&wanted.template);
            let patch = json!([{"op": "replace", "path": "/spec/template", "value": template}]);
            (PatchType::Json, patch)
        } else {
            revisions::rollback(kind, &object, wanted)
        };
        self.patch(project, how, &patch).await
    }
}

/// The number of replicas to which a start returns. `None`: it is not stopped, or somebody else has scaled it to zero.
pub fn stopped_replicas(workload: &Value) -> Option<i64> {
    let before = annotation(workload, STOPPED_REPLICAS)?.parse().ok()?;
    (before > 0 && integer(workload, "/spec/replicas") == 0).then_some(before)
}

/// Returns when each has exactly the pods that it asks for.
pub async fn settle(project: &Project, targets: &[Target]) -> Result<(), anyhow::Error> {
    let began = Instant::now();
    let mut waiting: Vec<&Target> = targets.iter().collect();
    loop {
        let mut lacking = Vec::new();
        for target in std::mem::take(&mut waiting) {
            let (name, object) = (&target.name, target.read(project).await?);
            let assessment = assess(target.kind.name(), &object, clock::now().as_second());
            if assessment.has_failed() {
                bail!("{name} has failed: {}", assessment.message);
            }

            let is_stopped = object.pointer("/spec/replicas") == Some(&json!(0));
            let has_pods = ["/status/replicas", "/status/terminatingReplicas"]
                .into_iter()
                .any(|pointer| integer(&object, pointer) > 0);
            let state = match (is_stopped, assessment.is_current()) {
                (true, true) if !has_pods => "Stopped",
                (true, _) => "Stopping",
                (false, true) => "Up",
                (false, false) => &assessment.message,
            };
            (project.report)(name, state);
            if !assessment.is_current() || is_stopped && has_pods {
                lacking.push(name.as_str());
                waiting.push(target);
            }
        }

        if waiting.is_empty() {
            return Ok(());
        }
        ensure!(
            began.elapsed() < ROLLOUT_TIMEOUT,
            "these have not settled in {} minutes: {}; see `coracle status`",
            ROLLOUT_TIMEOUT.as_secs() / 60,
            lacking.join(", ")
        );
        tokio::time::sleep(POLL).await;
    }
}
