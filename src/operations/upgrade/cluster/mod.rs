//! Upgrades the cluster's nodes in turns, from one server.
//!
//! Inputs are binaries and an API client of an administrator; only requests that the previous release answers too are
//! used. Each node gets the binary as an image, signed by the cluster's authority, and a pod
//! that performs the ordinary upgrade of the node (`coracle upgrade`), which returns to the old binary if the new one
//! does not become Ready.
//!
//! - Servers restart only while the others have a quorum.
//! - All state is in the cluster ([`Progress`]), so that any server can continue.

mod archive;
mod decide;
mod lock;
mod progress;
mod requests;
mod step;
mod unattended;
mod workloads;

use crate::binary::SignedDigest;
use coracle_binary::{Binary, Version};
pub use decide::{Member, may_restart, next_node};
pub use lock::current_holder;
pub use progress::{NodeState, Progress, State};
pub use step::{STEP_VERB, StepOutcome, StepReport, StepRequest};
pub use unattended::{RETRY, UnattendedError, Upgrader, UpgraderSettings};

use anyhow::Context;
use coracle_client::{Client, ClientError, object_path};
use decide::reason_to_stop;
use http::Method;
use lock::Lock;
use progress::NodeProgress;
use requests::{NodeInfo, pod_path};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;
use step::{NAMESPACE, PodResult};
use tokio::time::Instant;

/// The Lease that a server holds while `coracle upgrade` restarts it.
pub const SERVER_LEASE: &str = "coracle-upgrade";

/// Time for the API to answer: an upgraded server restarts twice, and an election may follow.
const API_TIMEOUT: Duration = Duration::from_mins(3);
/// Time for the other servers to be connected and caught up.
const QUORUM_TIMEOUT: Duration = Duration::from_mins(3);
/// Time for the step's container to start.
const START_TIMEOUT: Duration = Duration::from_mins(2);
/// Longest local upgrade, in addition to the time to become Ready twice.
const STEP_TIMEOUT: Duration = Duration::from_mins(6);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A node that is switched off during its upgrade gets another try. A binary that brings the board down does not get
/// more.
const TRIES: usize = 2;

#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("process {process} on {node} is upgrading the cluster already")]
    Locked { node: String, process: String },
    #[error("another process has taken over the upgrade")]
    TakenOver,
    #[error("cannot decode the list of members: {0}")]
    Members(serde_json::Error),
    #[error(transparent)]
    Api(#[from] ClientError),
}

pub struct ClusterUpgrade<'r> {
    pub client: Client,
    /// This server's data directory, with the authority's key.
    pub data_dir: PathBuf,
    /// This server's name.
    pub node: String,
    /// The version that this server runs.
    pub installed: Version,
    /// At most one for each architecture.
    pub binaries: Vec<Binary>,
    /// Time for a node to become Ready.
    pub timeout: Duration,
    /// Whether nodes that were upgraded or failed at the last time are left out, if the binaries are the same.
    pub keep_results: bool,
    /// Gets a line for each node.
    pub report: &'r (dyn Fn(&str) + Send + Sync),
}

/// The payload for nodes of one architecture.
struct UpgradePayload {
    binary: Binary,
    signed: SignedDigest,
    archive: File,
}

impl ClusterUpgrade<'_> {
    /// Upgrades all nodes, or continues an interrupted upgrade. The result also says why it stopped.
    pub async fn run(&self) -> Result<Progress, ClusterError> {
        let lock = Lock::acquire(&self.client, &self.node, self.report).await?;
        let ended = tokio::select! {
            ended = self.upgrade_all() => ended,
            () = lock.keep() => return Err(ClusterError::TakenOver),
        };
        lock.release().await;
        ended
    }

    async fn upgrade_all(&self) -> Result<Progress, ClusterError> {
        let backwards = self
            .binaries
            .iter()
            .all(|binary| binary.version < self.installed);
        let stored = self.read_progress().await?;
        let mut progress =
            Progress::new(&self.binaries, backwards).or_continued(stored, self.keep_results);
        let mut payloads = BTreeMap::new();
        loop {
            let nodes = self.nodes().await?;
            let members = self.members().await?;
            let is_waiting = |node: &&NodeInfo| !progress.nodes.contains_key(&node.name);
            let waiting: Vec<&str> = nodes
                .iter()
                .filter(is_waiting)
                .map(|node| node.name.as_str())
                .collect();
            let Some(next) = next_node(&waiting, &members, progress.backwards) else {
                break;
            };
            let Some(node) = nodes.iter().find(|node| node.name == next) else {
                break;
            };
            progress.set(next, NodeState::Upgrading, "");
            self.save(&progress).await?;
            let (state, message) = self.upgrade_node(node, &mut payloads).await;
            (self.report)(&format!("{next}: {message}"));
            self.release_lease(next).await;
            self.record_event(node, state, &message).await;
            progress.set(next, state, &message);
            if state == NodeState::Needed {
                progress.why = format!("the servers need {next}");
                break;
            }
            let failed = progress.count(NodeState::Failed);
            if let Some(why) = reason_to_stop(progress.count(NodeState::Upgraded), failed) {
                why.clone_into(&mut progress.why);
                break;
            }
            self.save(&progress).await?;
        }
        progress.state = if progress.why.is_empty() {
            let members = self.members().await?;
            for witness in members.iter().filter(|member| member.witness) {
                let name = &witness.name;
                (self.report)(&format!(
                    "{name}: left as it is, because a witness runs no pods: use `coracle upgrade` on its board"
                ));
            }
            State::Finished
        } else {
            State::Stopped
        };
        self.save(&progress).await?;
        Ok(progress)
    }

    /// Upgrades one node, or says why not.
    async fn upgrade_node(
        &self,
        node: &NodeInfo,
        payloads: &mut BTreeMap<&'static str, UpgradePayload>,
    ) -> (NodeState, String) {
        let fits = |binary: &&Binary| binary.architecture == node.architecture;
        let Some(binary) = self.binaries.iter().find(fits) else {
            let message = format!("left as it is: no binary for {}", node.architecture);
            return (NodeState::Left, message);
        };
        if !self.becomes_ready(&node.name).await {
            let message = "left as it is, because it is not ready";
            return (NodeState::Offline, message.to_owned());
        }
        let attempt = async {
            let image = archive::image_name(binary);
            let images = self.images(node).await?;
            let is_upgraded = images.runs(binary);
            // An interrupted run may have left some.
            for old in &images.sent {
                if is_upgraded || *old != image {
                    self.delete(&pod_path(&node.name)).await?;
                    self.remove_image(node, old).await;
                }
            }
            if is_upgraded {
                let message = format!("runs {} already", binary.version);
                return Ok((NodeState::Upgraded, message));
            }
            if !payloads.contains_key(binary.architecture) {
                payloads.insert(binary.architecture, self.pack(binary).await?);
            }
            let payload = &payloads[binary.architecture];
            let started = Instant::now();
            if !images.sent.contains(&image) {
                self.send(node, payload).await?;
            }
            let working = self.working_pods(&node.name).await?;
            let ended = match self.wait_for_quorum(&node.name).await {
                Ok(()) => Box::pin(self.checked_step(node, payload)).await,
                Err(why) => {
                    self.remove_image(node, &image).await;
                    return Ok((NodeState::Needed, format!("left as it is: {why}")));
                }
            };
            self.remove_image(node, &image).await;
            if ended
                .as_ref()
                .is_ok_and(|report| matches!(report.outcome, StepOutcome::Upgraded))
                && let Some(why) = self.broken_pod(&node.name, &working).await?
            {
                anyhow::bail!("it runs {}, but {why}", binary.version);
            }

            let seconds = started.elapsed().as_secs();
            ended.map(|report| match report.outcome {
                StepOutcome::Upgraded => {
                    let message = format!("upgraded to {} in {seconds} s", binary.version);
                    (NodeState::Upgraded, message)
                }
                StepOutcome::Unchanged => (
                    NodeState::Upgraded,
                    format!("runs {} already", binary.version),
                ),
                StepOutcome::Failed => (NodeState::Failed, format!("failed: {}", report.message)),
            })
        };
        attempt.await.unwrap_or_else(|error: anyhow::Error| {
            (NodeState::Failed, format!("failed: {error:#}"))
        })
    }

    /// Performs the step, and believes a failure unless the node is Ready with the new binary after any trial.
    async fn checked_step(
        &self,
        node: &NodeInfo,
        payload: &UpgradePayload,
    ) -> Result<StepReport, anyhow::Error> {
        let ended = self.step(node, payload).await;
        if matches!(&ended, Ok(report) if report.outcome != StepOutcome::Failed) {
            return ended;
        }

        // The new binary may still be on trial, or be installed and never become Ready.
        let trial_time = self.timeout + crate::node::guard::STOP_TIMEOUT;
        if self.keeps(node, &payload.binary, trial_time).await
            && self.becomes_ready(&node.name).await
        {
            return Ok(StepReport::upgraded());
        }
        ended
    }

    /// Performs the step, again if it was interrupted.
    async fn step(
        &self,
        node: &NodeInfo,
        payload: &UpgradePayload,
    ) -> Result<StepReport, anyhow::Error> {
        let mut tries = 0;
        loop {
            match self.run_pod(node, payload).await? {
                PodResult::Reported(report) => return Ok(report),
                PodResult::Interrupted if tries + 1 < TRIES => tries += 1,
                PodResult::Interrupted => {
                    anyhow::bail!("the node went down during its upgrade, {TRIES} times")
                }
                PodResult::Broken(why) => anyhow::bail!(why),
                PodResult::Running(why) => anyhow::bail!(
                    "it did not report a result in time; {}",
                    why.as_deref().unwrap_or("the node may be offline")
                ),
            }
        }
    }

    /// Runs the step's pod to its end, and removes it.
    async fn run_pod(
        &self,
        node: &NodeInfo,
        payload: &UpgradePayload,
    ) -> Result<PodResult, anyhow::Error> {
        let image = archive::image_name(&payload.binary);
        let seconds = self.timeout.as_secs();
        let pod = step::pod((&node.name, &node.uid), &image, &payload.signed, seconds);
        let pods = object_path("", "v1", "pods", Some(NAMESPACE), None, None);
        let own = pod_path(&node.name);
        if !self.has_own_step(node, payload).await? {
            // An interrupted run may have left one.
            self.delete(&own).await?;
            match self.call(Method::POST, &pods, Some(&pod)).await {
                // Created by an attempt whose answer was lost.
                Err(error) if error.is_conflict() => {}
                created => created.map(drop)?,
            }
        }

        let started = Instant::now();
        let until = started + STEP_TIMEOUT + 2 * self.timeout;
        let result = loop {
            // Without an answer, the node or this server restarts.
            let result = match self.send_value(Method::GET, &own, None).await {
                Ok(found) => step::pod_result(&found),
                Err(error) if error.is_not_found() => PodResult::Interrupted,
                Err(_) => PodResult::Running(None),
            };
            let is_stuck =
                matches!(result, PodResult::Running(Some(_))) && started.elapsed() > START_TIMEOUT;
            if !matches!(result, PodResult::Running(_)) || is_stuck || Instant::now() >= until {
                break result;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        self.delete(&own).await?;
        Ok(result)
    }

    /// Whether this server has started its own step with this binary before. That step restarts the process that waits for it, so without its
    /// result a rejected binary would be tried for ever.
    async fn has_own_step(
        &self,
        node: &NodeInfo,
        payload: &UpgradePayload,
    ) -> Result<bool, ClientError> {
        if !self.keep_results || node.name != self.node {
            return Ok(false);
        }

        match self.call(Method::GET, &pod_path(&node.name), None).await {
            Ok(pod) => Ok(step::installs(&pod, &payload.binary.digest)),
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn pack(&self, binary: &Binary) -> Result<UpgradePayload, anyhow::Error> {
        let (copy, directory) = (binary.clone(), self.data_dir.clone());
        let packing = move || {
            let signed = SignedDigest::of(&copy, &directory)?;
            let archive = archive::write(&copy, &directory)
                .with_context(|| format!("cannot pack {}", copy.path.display()))?;
            anyhow::Ok(UpgradePayload {
                binary: copy,
                signed,
                archive,
            })
        };
        tokio::task::spawn_blocking(packing).await?
    }

    /// Waits until the node may restart.
    async fn wait_for_quorum(&self, node: &str) -> Result<(), String> {
        let until = Instant::now() + QUORUM_TIMEOUT;
        loop {
            let members = self.present_members(node).await;
            let members = members.map_err(|error| format!("{error:#}"))?;
            match may_restart(node, &members) {
                Err(why) if Instant::now() >= until => return Err(why),
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
                Ok(()) => return Ok(()),
            }
        }
    }
}

impl Progress {
    fn set(&mut self, node: &str, state: NodeState, message: &str) {
        let message = message.to_owned();
        let progress = NodeProgress { state, message };
        self.nodes.insert(node.to_owned(), progress);
    }
}
