//! Reads and writes the operations that give claims new volumes, and prints how they advance.

use super::job::{
    CLAIM, DEPLOYMENT, JOB, Objects, POD, POLL, STATEFUL_SET, if_present, is_terminating,
};
use anyhow::{Context, anyhow, bail};
use coracle_client::{ClientError, PatchType, object_path};
use coracle_controllers::replacement::STOPPED_FOR;
use coracle_object::json_fields::{Fields, text};
use coracle_records::replacement::{
    LABEL, NAMESPACE, OBSTACLE, Operation, PROBE, Phase, REQUEST, Request, operation_name,
    temporary_name,
};
use futures::future::join_all;
use http::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

pub const TOO_OLD: &str = "the cluster's leader is too old to replace volumes: upgrade all servers, and run the command again";
/// Longer than an election, and the first lists of the new leader.
const PROBE_TIMEOUT: Duration = Duration::from_secs(25);
/// Each probe is two writes to the store.
const PROBE_INTERVAL: Duration = Duration::from_mins(1);
/// Enough for a server to restart.
const OUTAGE_TIMEOUT: Duration = Duration::from_mins(2);
const REMOVE_TIMEOUT: Duration = Duration::from_mins(10);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The operation of one claim.
#[derive(Clone, Copy)]
pub struct Operations<'a> {
    objects: Objects<'a>,
    claim: &'a str,
}

pub struct Snapshot {
    pub operation: Operation,
    pub is_cancelled: bool,
    obstacle: String,
    has_probe: bool,
}

impl<'a> Operations<'a> {
    pub fn of(objects: Objects<'a>, claim: &'a str) -> Operations<'a> {
        Operations { objects, claim }
    }

    fn name(self) -> String {
        operation_name(&self.objects.0.namespace, self.claim)
    }

    async fn send(self, method: Method, body: Option<&Value>) -> Result<Value, ClientError> {
        let name = (method != Method::POST).then(|| self.name());
        let path = object_path(
            "",
            "v1",
            "configmaps",
            Some(NAMESPACE),
            name.as_deref(),
            None,
        );
        let content_type = match method {
            Method::PATCH => PatchType::Merge.content_type(),
            _ => "application/json",
        };
        let content = body.map(|body| (content_type, body));
        self.objects
            .0
            .client
            .send_value(method, &path, content)
            .await
    }

    async fn get(self) -> Result<Option<Value>, ClientError> {
        if_present(self.send(Method::GET, None).await)
    }

    async fn set(self, key: &str, value: String) -> Result<Value, ClientError> {
        self.send(Method::PATCH, Some(&json!({"data": {key: value}})))
            .await
    }

    pub async fn exists(self) -> Result<bool, ClientError> {
        Ok(self.get().await?.is_some())
    }

    pub async fn find(self) -> Result<Option<Snapshot>, anyhow::Error> {
        let Some(found) = self.get().await? else {
            return Ok(None);
        };
        let operation = Operation::of(&found)
            .with_context(|| format!("cannot read the ConfigMap {NAMESPACE}/{}", self.name()))?;
        Ok(Some(Snapshot {
            operation,
            is_cancelled: is_terminating(&found),
            obstacle: text(found.field(["data", OBSTACLE]), "").to_owned(),
            has_probe: found.field(["data", PROBE]).is_string(),
        }))
    }

    pub async fn volume_of_claim(self) -> Result<Option<String>, ClientError> {
        let claim = self.objects.find(CLAIM, self.claim).await?;
        Ok(claim.and_then(|claim| Some(claim.field(["spec", "volumeName"]).as_str()?.to_owned())))
    }

    /// Returns when the leader has accepted it.
    pub async fn create(self, request: &Request) -> Result<(), anyhow::Error> {
        let config_map = json!({
            "metadata": {"name": self.name(), "labels": {LABEL: ""}},
            "data": {REQUEST: json!(request).to_string(), PROBE: ""},
        });
        self.send(Method::POST, Some(&config_map)).await?;

        let began = Instant::now();
        while self.find().await?.is_some_and(|known| known.has_probe) {
            if began.elapsed() > PROBE_TIMEOUT {
                self.delete().await?;
                bail!("nothing was changed, because {TOO_OLD}");
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    pub async fn update(self, request: &Request) -> Result<(), ClientError> {
        self.set(REQUEST, json!(request).to_string())
            .await
            .map(drop)
    }

    /// The cluster cleans up before it lets the object go.
    async fn delete(self) -> Result<(), ClientError> {
        if_present(self.send(Method::DELETE, None).await).map(drop)
    }

    /// Cancels the operation, and returns when it is gone.
    pub async fn remove(self) -> Result<(), anyhow::Error> {
        self.delete().await?;
        if_present(self.set(PROBE, String::new()).await)?;

        let began = Instant::now();
        while let Some(known) = self.find().await? {
            if known.has_probe && began.elapsed() > PROBE_TIMEOUT {
                bail!(TOO_OLD);
            }
            if began.elapsed() > REMOVE_TIMEOUT {
                let activity = known.operation.progress.phase.activity();
                bail!("the cluster is still {activity}: {}", known.obstacle);
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }
}

pub enum Outcome {
    Replaced,
    Failed(anyhow::Error),
}

impl Outcome {
    pub fn into_result(self) -> Result<(), anyhow::Error> {
        match self {
            Outcome::Replaced => Ok(()),
            Outcome::Failed(error) => Err(error),
        }
    }
}

/// Waits for the operations of these claims. Ctrl-C cancels them. `names_claims`: each line begins with its claim.
pub async fn watch(claims: &[(Objects<'_>, &str)], names_claims: bool) -> Vec<Outcome> {
    eprintln!(
        "The cluster does this by itself, also if this command is cut off. Ctrl-C cancels it."
    );
    let all: Vec<Operations<'_>> = claims
        .iter()
        .map(|(objects, claim)| Operations::of(*objects, claim))
        .collect();

    let watching = join_all(all.iter().map(|operations| async move {
        match Watcher::new(*operations, names_claims).run().await {
            Ok(()) => Outcome::Replaced,
            Err(error) => Outcome::Failed(error),
        }
    }));
    let cancelling = async {
        if tokio::signal::ctrl_c().await.is_err() {
            return std::future::pending().await;
        }
        eprintln!("Cancelling.");
        for operations in &all {
            if let Err(error) = operations.delete().await {
                eprintln!("Not cancelled for claim {}: {error}", operations.claim);
            }
        }
        // A second Ctrl-C leaves the cleaning up to the cluster.
        drop(tokio::signal::ctrl_c().await);
    };

    tokio::select! {
        outcomes = watching => outcomes,
        () = cancelling => all.iter().map(|_| Outcome::Failed(anyhow!("interrupted"))).collect(),
    }
}

struct Watcher<'a> {
    operations: Operations<'a>,
    prefix: String,
    phase: Phase,
    /// The workloads that were printed as stopped.
    stopped: Vec<String>,
    has_printed_log: bool,
    last_report: String,
    reported_at: Instant,
    probed_at: Instant,
}

impl<'a> Watcher<'a> {
    fn new(operations: Operations<'a>, names_claim: bool) -> Watcher<'a> {
        let prefix = format!("{}/{}: ", operations.objects.0.namespace, operations.claim);
        Watcher {
            operations,
            prefix: if names_claim { prefix } else { String::new() },
            phase: Phase::Preparing,
            stopped: Vec::new(),
            has_printed_log: false,
            last_report: String::new(),
            reported_at: Instant::now(),
            // The first probe follows soon, for a command that attaches.
            probed_at: Instant::now()
                .checked_sub(PROBE_INTERVAL)
                .unwrap_or_else(Instant::now),
        }
    }

    fn print(&self, lines: &str) {
        for line in lines.lines() {
            println!("{}{line}", self.prefix);
        }
    }

    /// Progress goes to stderr, and is not repeated.
    fn report(&mut self, line: String) {
        if line != self.last_report {
            eprintln!("{}{line}", self.prefix);
            self.last_report = line;
        }
        self.reported_at = Instant::now();
    }

    async fn run(mut self) -> Result<(), anyhow::Error> {
        let volume_before = self.operations.volume_of_claim().await?;
        let mut answered_at = Instant::now();
        loop {
            match self.operations.find().await {
                Ok(None) => return self.end_cancelled(volume_before).await,
                Ok(Some(known)) => {
                    answered_at = Instant::now();
                    self.show(&known).await;
                    if known.operation.progress.phase == Phase::Ended {
                        return self.end(&known.operation).await;
                    }
                    self.probe(&known).await?;
                }
                Err(error) if answered_at.elapsed() > OUTAGE_TIMEOUT => {
                    return Err(error.context(
                        "the cluster does not answer; it goes on when it is back, and the same command shows how far it is",
                    ));
                }
                Err(_) => {
                    self.report("Waiting for the cluster to answer.".to_owned());
                    // The time without a leader does not count against the next one.
                    self.probed_at = Instant::now();
                }
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Leadership may pass to a server that has not been upgraded yet.
    async fn probe(&mut self, known: &Snapshot) -> Result<(), anyhow::Error> {
        let is_due = self.probed_at.elapsed() >= PROBE_INTERVAL;
        if is_due && self.operations.set(PROBE, String::new()).await.is_ok() {
            self.probed_at = Instant::now();
        } else if !is_due && known.has_probe && self.probed_at.elapsed() > PROBE_TIMEOUT {
            bail!("this is on hold, because {TOO_OLD}");
        }
        Ok(())
    }

    async fn show(&mut self, known: &Snapshot) {
        let progress = &known.operation.progress;
        let is_filled = progress.swap.is_some()
            || progress.phase == Phase::Stopping && self.phase == Phase::Filling;
        if is_filled && !std::mem::replace(&mut self.has_printed_log, true) {
            self.print_log().await;
        }
        for name in &progress.stopped {
            if !self.stopped.contains(name) {
                self.print(&format!("Stopping {name}."));
                self.stopped.push(name.clone());
            }
        }

        if std::mem::replace(&mut self.phase, progress.phase) != progress.phase {
            self.reported_at = Instant::now();
            if progress.phase == Phase::Filling {
                self.report("Filling the new volume.".to_owned());
            }
        } else if self.reported_at.elapsed() >= REPORT_INTERVAL {
            let detail = match progress.phase {
                Phase::Filling if known.obstacle.is_empty() => self.job_progress().await,
                _ => known.obstacle.clone(),
            };
            let line = format!("Still {}: {detail}", progress.phase.activity());
            self.report(line.trim_end_matches([':', ' ']).to_owned());
        }
    }

    /// The last line of the Job's log. Nothing depends on it, so an error only leaves it out.
    async fn job_progress(&self) -> String {
        let objects = self.operations.objects;
        let name = temporary_name(self.operations.claim);
        let pods = objects
            .list(POD, &format!("batch.kubernetes.io/job-name={name}"))
            .await;
        let pod = pods.unwrap_or_default().pop().unwrap_or_default();

        if text(&pod, "/status/phase") != "Running" {
            let namespace = &objects.0.namespace;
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

    /// The log of a Job that has ended, or why it has failed. `None`: it is gone.
    async fn job_result(&self) -> Option<Result<String, anyhow::Error>> {
        let objects = self.operations.objects;
        let name = temporary_name(self.operations.claim);
        let job = objects.find(JOB, &name).await.ok()??;
        Some(objects.finish(&job).await)
    }

    async fn print_log(&self) {
        if let Some(Ok(log)) = self.job_result().await {
            // Lines of progress begin with the time, or with `[copy]`.
            let lines = log.lines().filter(|line| !line.starts_with('['));
            lines.for_each(|line| self.print(line));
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
                self.print(&format!(
                    "The old volume is kept. To delete it: coracle patch pv {volume} -p '{removal}'"
                ));
            }
            self.print(&format!(
                "Claim {} has the new volume {}, of the class {}.",
                self.operations.claim,
                text(&swap.new_spec, "/volumeName"),
                text(&swap.new_spec, "/storageClassName")
            ));
        }
        self.print_started().await;

        let Some(failure) = &progress.failure else {
            return self.operations.remove().await;
        };
        if *failure == operation.request.job_failure()
            && let Some(Err(error)) = self.job_result().await
        {
            return Err(error);
        }
        bail!("{failure}")
    }

    async fn print_started(&self) {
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
                    self.print(&format!("{name} starts when claim {claim} is done too."));
                }
                None => self.print(&format!("Starting {name}.")),
            }
        }
    }

    async fn end_cancelled(&self, volume_before: Option<String>) -> Result<(), anyhow::Error> {
        let volume = self.operations.volume_of_claim().await?;
        let new_volume = volume.filter(|volume| Some(volume) != volume_before.as_ref());
        if let Some(volume) = &new_volume {
            let claim = self.operations.claim;
            self.print(&format!("Claim {claim} has the new volume {volume}."));
        }
        self.print_started().await;
        new_volume.map(drop).context("interrupted")
    }
}
