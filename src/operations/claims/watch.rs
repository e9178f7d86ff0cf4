//! Follows the replacement controller's work on a claim, and reports it.

use crate::claim::Claim;
use anyhow::Context;
use coracle_object::json_fields::{Fields, text};
use coracle_records::replacement::{Operation, Phase, Request, STOPPED_FOR};
use coracle_restores::objects::{DEPLOYMENT, Objects, POD, POLL, STATEFUL_SET};
use coracle_restores::operations::{Operations, Snapshot};
use serde_json::json;
use std::time::{Duration, Instant};

const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The last lines of a Job's log have its summary.
const LOG_LINES_MAX: usize = 10;

pub struct Watcher<'a> {
    claim: &'a Claim<'a>,
    operations: Operations<'a>,
    phase: Phase,
    /// The workloads that were reported as stopped.
    stopped: Vec<String>,
    has_quoted_log: bool,
    reported_at: Instant,
}

impl<'a> Watcher<'a> {
    pub fn new(claim: &'a Claim<'a>) -> Watcher<'a> {
        Watcher {
            claim,
            operations: claim.replacement(),
            phase: Phase::Preparing,
            stopped: Vec::new(),
            has_quoted_log: false,
            reported_at: Instant::now(),
        }
    }

    fn report(&mut self, state: &str) {
        self.claim.report(state);
        self.reported_at = Instant::now();
    }

    /// Returns when the controller has ended. Its record stays.
    pub async fn run(mut self) -> Result<(), anyhow::Error> {
        loop {
            let Some(known) = self.operations.find().await? else {
                return self.end_cancelled().await;
            };
            self.show(&known).await;
            if known.operation.progress.phase == Phase::Ended {
                return self.end(&known.operation).await;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn show(&mut self, known: &Snapshot) {
        let progress = &known.operation.progress;
        let is_filled = progress.swap.is_some()
            || progress.phase == Phase::Stopping && self.phase == Phase::Filling;
        if is_filled && !std::mem::replace(&mut self.has_quoted_log, true) {
            self.quote_log(&known.operation.request).await;
        }
        for name in &progress.stopped {
            if !self.stopped.contains(name) {
                self.claim.say(&format!("Stopping {name}."));
                self.stopped.push(name.clone());
            }
        }

        if std::mem::replace(&mut self.phase, progress.phase) != progress.phase {
            self.reported_at = Instant::now();
            if progress.phase == Phase::Filling {
                self.report("Filling the new volume");
            }
        } else if self.reported_at.elapsed() >= REPORT_INTERVAL {
            let detail = match progress.phase {
                Phase::Filling if known.obstacle.is_empty() => {
                    self.job_progress(&known.operation.request).await
                }
                _ => known.obstacle.clone(),
            };
            let line = format!("Still {}: {detail}", progress.phase.activity());
            self.report(line.trim_end_matches([':', ' ']));
        }
    }

    /// The last line of the Job's log. Nothing depends on it, so an error only leaves it out.
    async fn job_progress(&self, request: &Request) -> String {
        let (namespace, name) = request.job();
        let objects = Objects {
            namespace,
            ..self.operations.objects
        };
        let pods = objects
            .list(POD, &format!("batch.kubernetes.io/job-name={name}"))
            .await;
        let pod = pods.unwrap_or_default().pop().unwrap_or_default();

        if text(&pod, "/status/phase") != "Running" {
            return format!(
                "job {name} has not started yet; `coracle why -n {namespace} job/{name}` says why"
            );
        }
        let log = objects
            .log(&pod, text(&pod, "/spec/containers/0/name"))
            .await;
        let log = log.unwrap_or_default();
        log.lines().last().unwrap_or_default().to_owned()
    }

    async fn quote_log(&self, request: &Request) {
        if let Some(Ok(log)) = self.operations.job_result(request).await {
            // Lines of progress begin with the time, or with `[copy]`.
            let lines: Vec<&str> = log.lines().filter(|line| !line.starts_with('[')).collect();
            let last = lines.iter().skip(lines.len().saturating_sub(LOG_LINES_MAX));
            last.for_each(|line| self.claim.say(line));
        }
    }

    async fn end(&self, operation: &Operation) -> Result<(), anyhow::Error> {
        let progress = &operation.progress;
        if let Some(swap) = progress
            .swap
            .as_ref()
            .filter(|_| progress.failure.is_none())
        {
            let removal = json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}});
            for volume in &progress.kept_volumes {
                self.claim.say(&format!(
                    "The old volume is kept. To delete it: coracle patch pv {volume} -p '{removal}'"
                ));
            }
            self.claim.say(&format!(
                "Claim {} has the new volume {}, of the class {}.",
                self.operations.claim,
                text(&swap.new_spec, "/volumeName"),
                text(&swap.new_spec, "/storageClassName")
            ));
        }
        self.name_started().await;

        let Some(failure) = &progress.failure else {
            return Ok(());
        };
        Err(self.operations.explain(&operation.request, failure).await)
    }

    async fn name_started(&self) {
        for name in &self.stopped {
            let found = match name.split_once('/') {
                Some(("deployments", name)) => self.operations.objects.find(DEPLOYMENT, name).await,
                Some((_, name)) => self.operations.objects.find(STATEFUL_SET, name).await,
                None => Ok(None),
            };
            let workload = found.ok().flatten().unwrap_or_default();
            match workload
                .field(["metadata", "annotations", STOPPED_FOR])
                .as_str()
            {
                Some(claim) => {
                    self.claim
                        .say(&format!("{name} starts when claim {claim} is done too."));
                }
                None => self.claim.say(&format!("Starting {name}.")),
            }
        }
    }

    async fn end_cancelled(&self) -> Result<(), anyhow::Error> {
        let volume = self.operations.volume_of_claim().await?;
        let new_volume =
            volume.filter(|volume| Some(volume) != self.claim.checkpoint.volume.as_ref());
        if let Some(volume) = &new_volume {
            let claim = self.operations.claim;
            self.claim
                .say(&format!("Claim {claim} has the new volume {volume}."));
        }
        self.name_started().await;
        new_volume.map(drop).context("it was cancelled")
    }
}
