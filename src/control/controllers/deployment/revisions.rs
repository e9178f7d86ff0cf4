//! Revision numbers and annotations of ReplicaSets, for `kubectl rollout history` and `undo`.

use super::replica_sets::PlannedReplicaSet;
use k8s_openapi::api::apps::v1::DeploymentSpec;
use std::collections::BTreeMap;

pub const REVISION: &str = "deployment.kubernetes.io/revision";
pub const HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// Maximum length of the history annotation in characters. The oldest entries are dropped (upstream's limit).
const HISTORY_MAX: usize = 2000;

/// Annotations that apply only to the Deployment or only to the ReplicaSet.
const NOT_COPIED: [&str; 6] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    HISTORY,
    super::replica_sets::DESIRED,
    super::replica_sets::MAX,
    "deprecated.deployment.rollback.to",
];

/// The ReplicaSet's revision, or 0 if it has none.
pub fn of(set: &PlannedReplicaSet) -> i64 {
    let text = set.annotations.get(REVISION);
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// The revision for the newest ReplicaSet: one more than the highest other one.
pub fn next(old: &[PlannedReplicaSet]) -> i64 {
    old.iter().map(of).max().unwrap_or(0).saturating_add(1)
}

/// Copies the Deployment's annotations and raises the revision. If the ReplicaSet had a revision, this is a rollback,
/// and the old number is added to its history annotation.
pub fn annotate(
    annotations: &mut BTreeMap<String, String>,
    deployment: &BTreeMap<String, String>,
    revision: i64,
) {
    for (key, value) in deployment {
        if !NOT_COPIED.contains(&key.as_str()) {
            annotations.insert(key.clone(), value.clone());
        }
    }
    let before = annotations.get(REVISION).cloned();
    let number = match before.as_deref() {
        None | Some("") => 0,
        Some(text) => match text.parse::<i64>() {
            Ok(number) => number,
            Err(_) => return,
        },
    };
    if number >= revision {
        return;
    }
    annotations.insert(REVISION.to_owned(), revision.to_string());
    if let Some(before) = before.filter(|before| !before.is_empty()) {
        let history = annotations.get(HISTORY).map_or("", String::as_str);
        if let Some(history) = with_history_entry(history, &before) {
            annotations.insert(HISTORY.to_owned(), history);
        }
    }
}

fn with_history_entry(history: &str, revision: &str) -> Option<String> {
    if history.is_empty() {
        return Some(revision.to_owned());
    }
    let mut kept = history;
    while kept.len() + 1 + revision.len() > HISTORY_MAX {
        kept = kept.split_once(',')?.1;
    }
    Some(format!("{kept},{revision}"))
}

/// Old ReplicaSets over the history limit that have no pods, oldest revision first.
pub fn over_history_limit(
    spec: &DeploymentSpec,
    old: &[PlannedReplicaSet],
) -> Vec<PlannedReplicaSet> {
    let limit = match spec.revision_history_limit {
        None | Some(i32::MAX) => return Vec::new(),
        Some(limit) => usize::try_from(limit).unwrap_or(0),
    };
    let mut alive: Vec<&PlannedReplicaSet> = old.iter().filter(|s| !s.is_ending()).collect();
    alive.sort_by_key(|s| (of(s), s.age()));
    let too_many = alive.len().saturating_sub(limit);
    let empty = |set: &&PlannedReplicaSet| {
        let status = set.status();
        let is_observed = status.observed_generation >= set.object.metadata.generation;
        let was = PlannedReplicaSet::new(set.object.clone()).size;
        status.replicas == 0 && set.size == 0 && was == 0 && is_observed
    };
    alive
        .into_iter()
        .take(too_many)
        .filter(empty)
        .cloned()
        .collect()
}
