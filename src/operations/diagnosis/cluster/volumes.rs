//! The copies and backups of claims, for `coracle volume ls`, `why`, `doctor`, the console and metrics.

use super::coverage::{NoBackup, Policy, Uncovered, uncovered_problem};
use crate::gather::each;
use crate::pod::storage::nodes_of_volume;
use crate::problem::Problem;
use coracle_client::{Client, ClientError, object_path};
use coracle_object::json_fields::{Fields, present, text};
use coracle_object::quantity::Quantity;
use coracle_object::storage::claim_namespace_of;
use coracle_object::time::human_duration;
use coracle_records::backup_coverage::is_cluster_schedule;
use coracle_records::claim_backup::BACKUP_OF;
use coracle_records::cluster_backup;
use coracle_records::compose_binds::{DIRECT_BINDS, DirectBinds};
use coracle_replication::{ANNOTATION, CopyState, Record};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// What keeps a volume's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Storage {
    Local,
    Replicated,
    Nfs,
    Driver,
    #[serde(other)]
    Unknown,
}

/// A claim, or a replicated volume or a schedule that has lost its claim.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeState {
    pub namespace: String,
    pub claim: String,
    /// Only its schedule is left.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_missing: bool,
    /// Its PersistentVolume, if it is bound.
    pub volume: String,
    /// `None`: it has no volume, or that could not be read.
    pub storage: Option<Storage>,
    /// Where a local volume is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// A replicated volume's size, or else the claim's request.
    pub bytes: u64,
    /// Only `volume ls` asks the nodes for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub used_bytes: Option<u64>,
    pub mounted_on: Option<String>,
    /// 0 unless it is replicated.
    pub wanted_copies: usize,
    /// Whether or not their nodes are ready.
    pub current_copies: usize,
    /// Each is a node, with a remark unless its copy is current.
    pub copies: Vec<String>,
    /// The age of the oldest write that a copy may lack.
    pub lag_seconds: i64,
    /// Whether it has a schedule.
    pub has_backups: bool,
    pub last_backup: Option<String>,
    /// Why there is no `last_backup`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_backup: Option<NoBackup>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_obstacle: Option<String>,
    /// The claim's annotation [`DIRECT_BINDS`].
    #[serde(skip)]
    pub binds_record: Option<String>,
}

impl VolumeState {
    /// Takes the current copies on other nodes than these out of the count.
    pub fn count_only(&mut self, ready: &BTreeSet<String>) {
        let current = self.copies.iter_mut().filter(|copy| !copy.ends_with(')'));
        for node in current.filter(|node| !ready.contains(*node)) {
            node.push_str(" (not ready)");
            self.current_copies = self.current_copies.saturating_sub(1);
        }
        if let Some(node) = self.node.as_mut().filter(|node| !ready.contains(*node)) {
            node.push_str(" (not ready)");
        }
    }

    fn add_copies(&mut self, name: &str, record: &Record, now: i64) {
        self.storage = Some(Storage::Replicated);
        name.clone_into(&mut self.volume);
        (self.bytes, self.wanted_copies, self.current_copies) =
            (record.bytes, record.wanted_copies, record.current().count());
        self.mounted_on = record.is_mounted.then(|| record.primary.clone());
        for (node, copy) in &record.copies {
            self.copies.push(match copy {
                _ if record.is_deleted => format!("{node} (being deleted)"),
                CopyState::Current => node.clone(),
                CopyState::Stale(since) => {
                    let lag = now.saturating_sub(*since).max(0);
                    self.lag_seconds = self.lag_seconds.max(lag);
                    let torn = if record.torn.contains(node) {
                        ", torn"
                    } else {
                        ""
                    };
                    format!("{node} (behind for {}{torn})", human_duration(lag))
                }
                CopyState::Failed(_) => format!("{node} (failed)"),
            });
        }
    }

    pub fn direct_binds(&self) -> Result<DirectBinds, serde_json::Error> {
        serde_json::from_str(self.binds_record.as_deref().unwrap_or("{}"))
    }

    /// Where the data is.
    pub fn places(&self) -> String {
        match (self.storage, &self.node) {
            _ if !self.copies.is_empty() => self.copies.join(", "),
            (Some(Storage::Local), Some(node)) => node.clone(),
            (Some(Storage::Local), None) => "a host path".to_owned(),
            (Some(Storage::Nfs), _) => "an NFS server".to_owned(),
            (Some(Storage::Driver), _) => "its driver".to_owned(),
            _ if self.volume.is_empty() => "-".to_owned(),
            _ => "unknown".to_owned(),
        }
    }

    pub fn backup_age(&self, now: i64) -> String {
        // A server of 0.4.0 gives no reason.
        let reason = self.no_backup.unwrap_or(if self.has_backups {
            NoBackup::NotYet
        } else {
            NoBackup::NotOrdered
        });
        match (&self.last_backup, &self.backup_obstacle) {
            (Some(time), _) => super::backups::backup_age(time, now),
            (None, Some(obstacle)) => format!("{}: {obstacle}", reason.text()),
            (None, None) => reason.text().to_owned(),
        }
    }

    pub fn summary(&self, now: i64) -> String {
        let copies = match self.storage {
            _ if !self.copies.is_empty() => format!("copies on {}", self.copies.join(", ")),
            None | Some(Storage::Unknown) if !self.volume.is_empty() => "copies unknown".to_owned(),
            _ => "not replicated".to_owned(),
        };
        format!(
            "claim {}/{}: {copies}; last backup: {}",
            self.namespace,
            self.claim,
            self.backup_age(now)
        )
    }
}

/// Namespace and name.
type Key = (String, String);

/// Collects the states from claims, CronJobs and, after the claims, PersistentVolumes.
#[derive(Default)]
pub struct VolumeStates {
    states: BTreeMap<Key, VolumeState>,
    claims: BTreeMap<Key, Value>,
    with_own_schedule: BTreeSet<Key>,
}

fn key_of(reference: &Value) -> Key {
    let [namespace, name] = ["/namespace", "/name"].map(|at| text(reference, at).to_owned());
    (namespace, name)
}

impl VolumeStates {
    pub fn add_claim(&mut self, claim: &Value) {
        let key = key_of(claim.field("metadata"));
        self.claims.insert(key.clone(), claim.clone());

        let state = self.of(key);
        text(claim, "/spec/volumeName").clone_into(&mut state.volume);
        let request = Quantity::parse(text(claim, "/spec/resources/requests/storage"));
        state.bytes = request.map_or(0, |request| request.value().unsigned_abs());
        let binds = claim.field(["metadata", "annotations", DIRECT_BINDS]);
        state.binds_record = binds.as_str().map(str::to_owned);
    }

    pub fn add_volume(&mut self, volume: &Value, now: i64) {
        let name = text(volume, "/metadata/name");
        let key = key_of(volume.field(["spec", "claimRef"]));
        let record = volume.field(["metadata", "annotations", ANNOTATION]);
        if let Some(Ok(record)) = record.as_str().map(Record::parse) {
            let state = match text(volume, "/status/phase") {
                "Bound" => self.of(key),
                _ => self
                    .states
                    .entry((String::new(), name.to_owned()))
                    .or_default(),
            };
            state.add_copies(name, &record, now);
            return;
        }

        let Some(state) = self
            .states
            .get_mut(&key)
            .filter(|state| state.volume == name)
        else {
            return;
        };
        state.storage = Some(if record.is_string() {
            // `status` names a record that cannot be read.
            Storage::Unknown
        } else if present(volume, "/spec/csi") {
            Storage::Driver
        } else if present(volume, "/spec/nfs") {
            Storage::Nfs
        } else {
            state.node = nodes_of_volume(volume).pop();
            Storage::Local
        });
    }

    pub fn add_cron_job(&mut self, cron_job: &Value) {
        let claim = cron_job.field(["metadata", "annotations", BACKUP_OF]);
        let Some(claim) = claim.as_str() else {
            return;
        };
        let key = (claim_namespace_of(cron_job).to_owned(), claim.to_owned());
        let (namespace, name) = key_of(cron_job.field("metadata"));
        if !is_cluster_schedule(&namespace, &name) {
            self.with_own_schedule.insert(key.clone());
        }

        let state = self.of(key);
        let time = cron_job.field(["status", "lastSuccessfulTime"]).as_str();
        state.has_backups = true;
        state.last_backup = state.last_backup.take().max(time.map(str::to_owned));
    }

    fn of(&mut self, key: Key) -> &mut VolumeState {
        let (namespace, claim) = key.clone();
        self.states.entry(key).or_insert(VolumeState {
            namespace,
            claim,
            ..VolumeState::default()
        })
    }

    /// Whether [`VolumeStates::judge`] has any use for a policy.
    pub(super) fn needs_policy(&self) -> bool {
        let mut claims = self.claims.keys();
        claims.any(|key| !self.with_own_schedule.contains(key))
    }

    /// Says why claims have no backup. It needs all claims. Without all schedules there must be no `policy`.
    pub(super) fn judge(&mut self, policy: Option<&Policy>, now: i64) -> Option<Problem> {
        let mut uncovered = Vec::new();
        for (key, state) in &mut self.states {
            let claim = self.claims.get(key);
            state.is_missing = claim.is_none() && state.volume.is_empty();

            let verdict = claim
                .filter(|_| !self.with_own_schedule.contains(key))
                .and_then(|claim| policy?.judge(claim, state.has_backups, now));
            if state.last_backup.is_none() {
                state.no_backup = Some(match &verdict {
                    Some(verdict) => verdict.reason,
                    None if state.has_backups => NoBackup::NotYet,
                    None if claim.is_none() => NoBackup::NotOrdered,
                    None => NoBackup::Unknown,
                });
            }

            let Some(verdict) = verdict else { continue };
            if verdict.reason == NoBackup::Impossible {
                state.backup_obstacle.clone_from(&verdict.obstacle);
            }
            uncovered.extend(verdict.is_uncovered.then(|| Uncovered {
                namespace: state.namespace.clone(),
                claim: state.claim.clone(),
                obstacle: verdict.obstacle,
            }));
        }
        uncovered_problem(&uncovered)
    }

    pub fn into_list(self) -> Vec<VolumeState> {
        self.states.into_values().collect()
    }
}

pub struct ClaimList {
    pub states: Vec<VolumeState>,
    /// What the user may not read. The states call it unknown.
    pub unreadable: Vec<&'static str>,
}

/// The states in all namespaces, or in one. Only the claims must be readable.
pub async fn volume_states(
    client: &Client,
    only: Option<&str>,
    now: i64,
) -> Result<ClaimList, ClientError> {
    let mut states = VolumeStates::default();
    let claims = object_path("", "v1", "persistentvolumeclaims", only, None, None);
    each(client, &claims, &mut |claim| states.add_claim(&claim)).await?;

    let mut unreadable = Vec::new();
    let mut add = |volume| states.add_volume(&volume, now);
    if if_allowed(each(client, "/api/v1/persistentvolumes", &mut add).await)?.is_none() {
        unreadable.push("volumes");
    }

    let mut has_schedules = true;
    let of_cluster = only.map(|_| Some(cluster_backup::NAMESPACE));
    for namespace in std::iter::once(only).chain(of_cluster) {
        let path = object_path("batch", "v1", "cronjobs", namespace, None, None);
        let read = each(client, &path, &mut |cron_job| {
            states.add_cron_job(&cron_job);
        })
        .await;
        has_schedules &= if_allowed(read)?.is_some();
    }

    let mut policy = None;
    if states.needs_policy() {
        if has_schedules {
            policy = if_allowed(Policy::read(client, only).await)?;
        }
        unreadable.extend(policy.is_none().then_some("the cluster's backups"));
    }
    states.judge(policy.flatten().as_ref(), now);

    let mut states = states.into_list();
    states.retain(|state| only.is_none_or(|only| state.namespace == only));
    Ok(ClaimList { states, unreadable })
}

fn if_allowed<T>(read: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match read {
        Err(error) if error.code() == Some(403) => Ok(None),
        read => read.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_object::storage::CLAIM_NAMESPACE;
    use serde_json::json;

    #[test]
    fn a_schedule_counts_for_the_claim_that_it_serves() {
        let mut states = VolumeStates::default();
        for (namespace, claim) in [("kube-system", "a"), ("other", "b")] {
            let annotations = json!({BACKUP_OF: claim, CLAIM_NAMESPACE: "home"});
            states.add_claim(&json!({"metadata": {"namespace": "home", "name": claim}}));
            states.add_cron_job(&json!({
                "metadata": {"namespace": namespace, "name": "cluster-backup-x", "annotations": annotations},
                "status": {"lastSuccessfulTime": "1970-01-01T00:00:00Z"},
            }));
        }

        assert!(states.judge(None, 5).is_none());
        let line = |state: &VolumeState| {
            format!(
                "{} {} {}",
                state.namespace,
                state.is_missing,
                state.backup_age(5)
            )
        };
        let lines: Vec<String> = states.into_list().iter().map(line).collect();
        assert_eq!(
            lines,
            [
                "home false 5s ago",
                "home false unknown",
                "other true 5s ago"
            ]
        );
    }

    #[test]
    fn a_copy_on_a_dead_node_is_not_counted() {
        let mut state = VolumeState {
            copies: ["a", "b", "c (failed)"].map(str::to_owned).into(),
            current_copies: 2,
            ..VolumeState::default()
        };
        state.count_only(&["a".to_owned()].into());
        assert_eq!(state.copies, ["a", "b (not ready)", "c (failed)"]);
        assert_eq!(state.current_copies, 1);
    }
}
