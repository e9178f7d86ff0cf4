//! The leader's rounds: reads the cluster, stores the next step of each turn, and acts. Without a turn it only watches the record.

use crate::Error;
use crate::facts::{Facts, replicas};
use crate::plan::Plan;
use crate::record::Record;
use crate::turns::{self, Action, Observation};
use coracle_client::stored::Stored;
use coracle_client::{Client, ClientError, PatchType, object_path};
use coracle_diagnosis::host_step::{Failure, ask_for_reboot};
use coracle_records::annotations::REBOOTS_UNTIL;
use coracle_records::host_step::HostStep;
use coracle_records::maintenance::{Maintenance, Phase, Purpose, Turn};
use coracle_scheduler::ClusterCopy;
use futures::{FutureExt, StreamExt};
use http::Method;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The pause between rounds doubles from the first to the second while nothing changes.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// "Safe to switch off" is withdrawn within this time and a probe's.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Carries out each order until this is dropped. `client` has all rights.
pub async fn run(client: Client) {
    let mut changes = Stored::<Record>::watch(&client);
    let mut leader = Leader {
        client,
        phases: BTreeMap::new(),
        failures: BTreeMap::new(),
    };

    while changes.next().await.is_some() {
        let mut pause = PAUSE_MIN;
        let mut last_error = None;
        loop {
            match Box::pin(leader.round()).await {
                Ok(false) => break,
                Ok(true) => last_error = None,
                Err(error) => {
                    let error = error.to_string();
                    if last_error.as_ref() != Some(&error) {
                        tracing::warn!(
                            "the maintenance of nodes is interrupted, and will go on: {error}"
                        );
                    }
                    last_error = Some(error);
                }
            }

            sleep(PAUSE_MIN).await;
            let has_changed = timeout(pause.saturating_sub(PAUSE_MIN), changes.next())
                .await
                .is_ok();
            while let Some(Some(_)) = changes.next().now_or_never() {}
            pause = if has_changed {
                PAUSE_MIN
            } else {
                PAUSE_MAX.min(pause * 2)
            };
        }
    }
}

struct Leader {
    client: Client,
    /// Each turn's phase with its stored start, and when this leader has first seen that.
    phases: BTreeMap<String, ((Phase, i64), Instant)>,
    failures: BTreeMap<String, Failure>,
}

impl Leader {
    /// Returns whether there is work left.
    async fn round(&mut self) -> Result<bool, Error> {
        let mut stored = Stored::<Record>::load(&self.client).await?;
        let mut record = stored.state().0.clone();
        self.phases
            .retain(|node, _| record.turns.get(node).is_some_and(Turn::is_open));
        if !record.turns.values().any(Turn::is_open) {
            return Ok(false);
        }

        let actions = self.advance(&mut record).await;
        let before = stored.state().0.clone();
        stored.replace(Record(record.clone())).await?;
        // Nothing is done for a turn that has been cancelled meanwhile, or by a leader that has been replaced.
        stored.confirm().await?;
        log_changes(&before, &record);

        self.failures.clear();
        for (node, action) in actions {
            // A reboot needs the step before it, whereas one pod's budget must not hold up the others.
            if self.failures.contains_key(&node) && matches!(action, Action::Reboot { .. }) {
                continue;
            }
            if let Err(failure) = self.perform(&node, action).await {
                self.failures.insert(node, failure);
            }
        }
        Ok(true)
    }

    /// A turn whose facts cannot be read says so, and holds up no other.
    async fn advance(&mut self, record: &mut Maintenance) -> Vec<(String, Action)> {
        let facts = self.read_facts(record).await;
        let mut observations = BTreeMap::new();
        let mut errors = Vec::new();
        for (node, turn) in record.turns.iter().filter(|(_, turn)| turn.is_open()) {
            // The wait for earlier turns does not count.
            let is_next = |facts| turns::is_next(record, facts, node);
            if turn.phase == Phase::Waiting && facts.as_ref().is_ok_and(|facts| !is_next(facts)) {
                self.phases.remove(node);
                continue;
            }

            let elapsed = self.time_in_phase(node, turn);
            let seen = match &facts {
                Ok(facts) => (self.observe(node, turn, facts).await).map_err(|e| e.to_string()),
                Err(error) => Err(error.to_string()),
            };
            match seen {
                Ok(seen) => {
                    observations.insert(node.clone(), Observation { elapsed, ..seen });
                }
                Err(error) => errors.push((node.clone(), elapsed, error)),
            }
        }

        let now = coracle_object::clock::now().as_second();
        for (node, elapsed, error) in errors {
            turns::interrupt(record, &node, &error, elapsed, now);
        }
        facts.map_or_default(|facts| turns::advance(record, &facts, &observations, now))
    }

    async fn read_facts(&self, record: &Maintenance) -> Result<Facts, ClientError> {
        let mut facts = Facts::read(&self.client).await?;
        if record.turns.values().any(needs_pods) {
            facts.read_pods(&self.client).await?;
        }
        Ok(facts)
    }

    async fn observe(
        &self,
        node: &str,
        turn: &Turn,
        facts: &Facts,
    ) -> Result<Observation, ClientError> {
        let mut seen = Observation {
            failure: self.failures.get(node).cloned(),
            ..Observation::default()
        };

        if turn.phase == Phase::Cordoning {
            let copy = ClusterCopy::read(&self.client).await?;
            seen.plan = Some(Plan::read(&self.client, &copy, facts, (node, turn.purpose)).await?);
        }
        if (turn.purpose, turn.phase) == (Purpose::Reboot, Phase::Draining)
            && turn.moving.is_empty()
        {
            seen.host = Some(ask_for_reboot(&self.client, node, &HostStep::CheckReboot).await);
        }
        let counted = turn.working.iter().filter(|_| needs_pods(turn));
        for (workload, before) in counted {
            if facts.count_working(workload) < *before
                && let Some(replicas) = replicas(&self.client, workload).await?
            {
                seen.replicas.insert(workload.clone(), replicas);
            }
        }
        Ok(seen)
    }

    fn time_in_phase(&mut self, node: &str, turn: &Turn) -> Duration {
        let now = ((turn.phase, turn.since), Instant::now());
        let known = self.phases.entry(node.to_owned()).or_insert(now);
        if known.0 != now.0 {
            *known = now;
        }
        known.1.elapsed()
    }

    async fn patch_node(&self, node: &str, patch: Value) -> Result<(), Failure> {
        let patching = self
            .client
            .patch::<Node>(None, node, None, PatchType::Merge, &patch);
        let patched = patching.await.map(drop);
        patched.map_err(|error| failure(format!("Its Node cannot be changed: {error}")))
    }

    async fn perform(&self, node: &str, action: Action) -> Result<(), Failure> {
        match action {
            Action::SetCordon(is_cordoned) => {
                let spec = json!({"unschedulable": is_cordoned.then_some(true)});
                self.patch_node(node, json!({"spec": spec})).await
            }
            Action::SetRebootsUntil(time) => {
                let annotations = json!({REBOOTS_UNTIL: time.map(|time| time.to_string())});
                self.patch_node(node, json!({"metadata": {"annotations": annotations}}))
                    .await
            }
            Action::Evict {
                namespace,
                name,
                uid,
            } => {
                let path = object_path(
                    "",
                    "v1",
                    "pods",
                    Some(&namespace),
                    Some(&name),
                    Some("eviction"),
                );
                let eviction = json!({
                    "apiVersion": "policy/v1", "kind": "Eviction",
                    "metadata": {"name": name, "namespace": namespace},
                    "deleteOptions": {"preconditions": {"uid": uid}},
                });
                let content = Some(("application/json", &eviction));
                match self.client.send_value(Method::POST, &path, content).await {
                    Err(error) if !error.is_not_found() && !error.is_conflict() => Err(failure(
                        format!("Pod {namespace}/{name} cannot leave yet: {error}"),
                    )),
                    _ => Ok(()),
                }
            }
            Action::Reboot { boot_id } => {
                ask_for_reboot(&self.client, node, &HostStep::Reboot { boot_id }).await
            }
        }
    }
}

fn needs_pods(turn: &Turn) -> bool {
    matches!(
        turn.phase,
        Phase::Cordoning | Phase::Draining | Phase::Recovering
    )
}

fn failure(sentence: String) -> Failure {
    Failure {
        sentence,
        is_refusal: false,
    }
}

fn log_changes(before: &Maintenance, after: &Maintenance) {
    for (node, turn) in &after.turns {
        if before
            .turns
            .get(node)
            .is_none_or(|old| old.phase != turn.phase)
        {
            tracing::info!("maintenance of {node}: {}", turn.message);
        }
    }
}
