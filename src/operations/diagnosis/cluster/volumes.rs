//! The copies and backups of claims, for `coracle volume ls`, `why`, `doctor`, the console and metrics.

use super::reader::each;
use coracle_client::{Client, ClientError, object_path};
use coracle_object::json_fields::{Fields, text};
use coracle_object::time::human_duration;
use coracle_records::claim_backup::BACKUP_OF;
use coracle_replication::{ANNOTATION, CopyState, Record};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// A claim that is replicated or has backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeState {
    pub namespace: String,
    pub claim: String,
    /// Its PersistentVolume, if it is replicated.
    pub volume: String,
    pub bytes: u64,
    pub mounted_on: Option<String>,
    pub wanted_copies: usize,
    /// Whether or not their nodes are ready.
    pub current_copies: usize,
    /// Each is a node, with a remark unless its copy is current.
    pub copies: Vec<String>,
    /// The age of the oldest write that a copy may lack.
    pub lag_seconds: i64,
    pub has_backups: bool,
    pub last_backup: Option<String>,
}

impl VolumeState {
    /// Takes the current copies on other nodes than these out of the count.
    pub fn count_only(&mut self, ready: &BTreeSet<String>) {
        let current = self.copies.iter_mut().filter(|copy| !copy.ends_with(')'));
        for node in current.filter(|node| !ready.contains(*node)) {
            node.push_str(" (not ready)");
            self.current_copies = self.current_copies.saturating_sub(1);
        }
    }

    pub fn backup_age(&self, now: i64) -> String {
        match &self.last_backup {
            Some(time) => super::backups::backup_age(time, now),
            None if self.has_backups => "never".to_owned(),
            None => "not set up".to_owned(),
        }
    }

    pub fn summary(&self, now: i64) -> String {
        let copies = if self.copies.is_empty() {
            "not replicated".to_owned()
        } else {
            format!("copies on {}", self.copies.join(", "))
        };
        format!(
            "claim {}/{}: {copies}; last backup: {}",
            self.namespace,
            self.claim,
            self.backup_age(now)
        )
    }
}

/// Collects the states from PersistentVolumes and CronJobs.
#[derive(Default)]
pub struct VolumeStates(BTreeMap<(String, String), VolumeState>);

impl VolumeStates {
    pub fn add_volume(&mut self, volume: &Value, now: i64) {
        // `status` names a record that cannot be read.
        let Ok(record) = Record::parse(text(
            volume.field(["metadata", "annotations", ANNOTATION]),
            "",
        )) else {
            return;
        };
        let name = text(volume, "/metadata/name");
        let state = match text(volume, "/status/phase") {
            "Bound" => self.of(
                text(volume, "/spec/claimRef/namespace"),
                text(volume, "/spec/claimRef/name"),
            ),
            _ => self.0.entry((String::new(), name.to_owned())).or_default(),
        };
        name.clone_into(&mut state.volume);
        (state.bytes, state.wanted_copies, state.current_copies) =
            (record.bytes, record.wanted_copies, record.current().count());
        state.mounted_on = record.is_mounted.then(|| record.primary.clone());
        for (node, copy) in &record.copies {
            state.copies.push(match copy {
                _ if record.is_deleted => format!("{node} (being deleted)"),
                CopyState::Current => node.clone(),
                CopyState::Stale(since) => {
                    let lag = now.saturating_sub(*since).max(0);
                    state.lag_seconds = state.lag_seconds.max(lag);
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

    pub fn add_cron_job(&mut self, cron_job: &Value) {
        if let Some(claim) = cron_job
            .field(["metadata", "annotations", BACKUP_OF])
            .as_str()
        {
            let state = self.of(text(cron_job, "/metadata/namespace"), claim);
            state.has_backups = true;
            state.last_backup = cron_job
                .field(["status", "lastSuccessfulTime"])
                .as_str()
                .map(str::to_owned);
        }
    }

    fn of(&mut self, namespace: &str, claim: &str) -> &mut VolumeState {
        let (namespace, claim) = (namespace.to_owned(), claim.to_owned());
        self.0
            .entry((namespace.clone(), claim.clone()))
            .or_insert(VolumeState {
                namespace,
                claim,
                ..VolumeState::default()
            })
    }

    pub fn into_list(self) -> Vec<VolumeState> {
        self.0.into_values().collect()
    }
}

pub async fn volume_states(client: &Client, now: i64) -> Result<Vec<VolumeState>, ClientError> {
    let mut states = VolumeStates::default();
    each(client, "/api/v1/persistentvolumes", &mut |volume| {
        states.add_volume(&volume, now);
    })
    .await?;
    each(
        client,
        &object_path("batch", "v1", "cronjobs", None, None, None),
        &mut |cron_job| states.add_cron_job(&cron_job),
    )
    .await?;
    Ok(states.into_list())
}

#[cfg(test)]
mod tests {
    use super::*;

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
