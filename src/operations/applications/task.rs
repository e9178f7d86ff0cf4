//! The stored steps of an order, and their run on the leader.

use crate::data::{self, Deletion};
use crate::lifecycle::{self, Start};
use crate::project::Project;
use crate::restart::Restart;
use crate::rollouts::{self, Target};
use crate::update::Update;
use crate::wait::{self, Goal};
use crate::workload::Workload;
use coracle_client::Client;
use coracle_orders::progress::Progress;
use futures::future::{BoxFuture, try_join_all};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

const STEPS_DONE: &str = "steps";

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    pub(crate) namespace: String,
    /// Empty if the application is no Compose project.
    pub(crate) project: String,
    pub(crate) grace_seconds: Option<u32>,
    /// Names the runs of one-shots and the restarts, so that a repeated step changes nothing.
    pub(crate) run: String,
    pub(crate) time: jiff::Timestamp,
    pub(crate) steps: Vec<Step>,
}

/// Strings are the names of a project's Deployments, unless they are called services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum Step {
    RemoveOneOffs,
    Stop(Vec<String>),
    Kill(Vec<String>),
    Start {
        starts: Vec<Start>,
        repeats_one_shots: bool,
    },
    /// These restart side by side.
    Restart {
        deployments: Vec<String>,
        services: BTreeSet<String>,
    },
    Remove(Vec<String>),
    /// Deletes the project's other objects, if it has no service left.
    Prune,
    DeleteData(Deletion),
    Update(Update),
    ScaleDown(Vec<Target>),
    ScaleUp(Vec<Target>),
    ReplacePods(Vec<Target>),
    RollBack {
        target: Target,
        revision: String,
    },
    /// A sentence about the result.
    Say(String),
}

impl Task {
    pub fn run<'a>(
        &'a self,
        client: &'a Client,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<(), anyhow::Error>> {
        Box::pin(async move {
            let project = self.project(client, progress).await?;
            let done: usize = progress.recall(STEPS_DONE)?.unwrap_or(0);
            for (index, step) in self.steps.iter().enumerate().skip(done) {
                // The record's last write stands for the last step.
                if index > done {
                    progress.remember(STEPS_DONE, index).await;
                }
                Box::pin(self.take(step, &project, progress)).await?;
            }
            Ok(())
        })
    }

    pub fn clean_up<'a>(
        &'a self,
        client: &'a Client,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<(), anyhow::Error>> {
        Box::pin(async move {
            if self.deletes_data() {
                data::end_job(&self.project(client, progress).await?, &self.run).await?;
            }
            Ok(())
        })
    }

    pub(crate) fn deletes_data(&self) -> bool {
        (self.steps.iter()).any(|step| matches!(step, Step::DeleteData(_)))
    }

    async fn project(
        &self,
        client: &Client,
        progress: &Progress,
    ) -> Result<Project, anyhow::Error> {
        let progress = progress.clone();
        Ok(Project {
            name: self.project.clone(),
            report: Arc::new(move |name, state| progress.report(name, state)),
            ..Project::read(client, &self.namespace, None).await?
        })
    }

    async fn take(
        &self,
        step: &Step,
        project: &Project,
        progress: &Progress,
    ) -> Result<(), anyhow::Error> {
        let grace = self.grace_seconds;
        match step {
            Step::RemoveOneOffs => lifecycle::remove_one_offs(project, grace).await,
            Step::Stop(names) => {
                lifecycle::scale_down(project, &project.named(names).await?, grace).await
            }
            Step::Kill(names) => {
                let workloads = project.named(names).await?;
                let mut kills = Vec::new();
                for workload in &workloads {
                    kills.push(lifecycle::stop_wave(project, vec![workload], Some(0)));
                }
                try_join_all(kills).await.map(drop)
            }
            Step::Start {
                starts,
                repeats_one_shots,
            } => {
                let run = repeats_one_shots.then_some(self.run.as_str());
                let names: Vec<&str> = starts.iter().map(|start| &*start.deployment).collect();
                lifecycle::finish_stops(project, &names).await?;
                lifecycle::start(project, starts, run).await?;
                wait::until(project, &names, Goal::Started).await
            }
            Step::Restart {
                deployments,
                services,
            } => {
                let restart = Restart {
                    project,
                    progress,
                    services,
                    grace_seconds: grace,
                    run: &self.run,
                };
                let workloads = project.named(deployments).await?;
                let mut restarts = Vec::new();
                for workload in &workloads {
                    restarts.push(restart.workload(workload));
                }
                try_join_all(restarts).await?;
                let names: Vec<&str> = workloads.iter().map(Workload::name).collect();
                wait::until(project, &names, Goal::Started).await
            }
            Step::Remove(names) => {
                let workloads = project.named(names).await?;
                lifecycle::remove(project, &Vec::from_iter(&workloads), grace).await
            }
            Step::Prune => {
                if project.workloads().await?.is_empty() {
                    project.prune(|_| true).await?;
                }
                Ok(())
            }
            Step::DeleteData(deletion) => deletion.run(project, progress, &self.run).await,
            Step::Update(update) => update.run(project, progress, self).await,
            Step::ScaleDown(targets) => {
                for target in targets {
                    target.stop(project).await?;
                }
                rollouts::settle(project, targets).await
            }
            Step::ScaleUp(targets) => {
                for target in targets {
                    target.start(project).await?;
                }
                rollouts::settle(project, targets).await
            }
            Step::ReplacePods(targets) => {
                for target in targets {
                    target.restart(project, self.time).await?;
                }
                rollouts::settle(project, targets).await
            }
            Step::RollBack { target, revision } => {
                target.roll_back(project, revision).await?;
                rollouts::settle(project, std::slice::from_ref(target)).await
            }
            Step::Say(sentence) => {
                progress.say(sentence);
                Ok(())
            }
        }
    }
}
