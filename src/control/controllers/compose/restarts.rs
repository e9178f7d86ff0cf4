//! Obeys `restart: true` in `depends_on`: a service starts again when the pods of that dependency are replaced.

use super::{is_gated, patch, stops};
use crate::action::Action;
use crate::cluster_state::{ClusterState, PodView, controller, key};
use coracle_backup_jobs::schedule::annotation;
use coracle_records::compose::{PodOptions, SERVICE};
use coracle_records::compose_control::Stop;
use coracle_records::compose_runs::{RESTARTS_WITH, STARTED_AFTER};
use serde_json::json;
use std::collections::BTreeMap;

/// The names of pods, by their Deployment.
type Pods = BTreeMap<String, Vec<String>>;

fn pods_of<'a>(state: &'a ClusterState, pod: &'a PodView, deployment: &'a str) -> Vec<&'a PodView> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let pods = state.pods.with_labels(namespace, [(SERVICE, deployment)]);
    pods.map(AsRef::as_ref).collect()
}

fn is_current(pod: &PodView) -> bool {
    pod.is_active() && Stop::of(&pod.metadata).is_none()
}

fn names<'a>(pods: impl IntoIterator<Item = &'a PodView>) -> Vec<String> {
    pods.into_iter().map(|pod| key(&pod.metadata).1).collect()
}

/// The value of [`STARTED_AFTER`] for a pod that starts now.
pub fn started_after(state: &ClusterState, pod: &PodView, options: &PodOptions) -> Option<String> {
    let mut all = Pods::new();
    for dependency in &options.depends_on {
        let pods = pods_of(state, pod, &dependency.deployment).into_iter();
        all.insert(
            dependency.deployment.clone(),
            names(pods.filter(|other| is_current(other))),
        );
    }
    (!all.is_empty()).then(|| json!(all).to_string())
}

/// Stops the pod as soon as a dependency has a new one. Its successor gets its files and address, and waits for the dependency.
pub fn follow(state: &ClusterState, pod: &PodView) -> Option<Action> {
    if is_gated(pod) || !is_current(pod) || pod.has_ended() {
        return None;
    }
    PodOptions::of(&pod.metadata).ok()??.depends_on.first()?;
    let deployment = stops::deployment(state, pod)?.unpack().ok()?.metadata;
    let followed = annotation(&deployment, RESTARTS_WITH)?;

    let stored =
        annotation(&pod.metadata, STARTED_AFTER).and_then(|text| serde_json::from_str(text).ok());
    let stored: Pods = stored.unwrap_or_default();
    let mut known = stored.clone();
    for dependency in followed.split(',') {
        let all = pods_of(state, pod, dependency);
        // The pod is older than this record.
        let Some(before) = stored.get(dependency) else {
            let started = all
                .into_iter()
                .filter(|other| !other.is_finished() && !is_gated(other));
            known.insert(dependency.to_owned(), names(started));
            continue;
        };

        let (old, new): (Vec<&PodView>, Vec<&PodView>) = all
            .into_iter()
            .partition(|other| before.contains(&key(&other.metadata).1));
        let new: Vec<&PodView> = new.into_iter().filter(|other| is_current(other)).collect();
        if new.is_empty() || old.iter().any(|other| is_current(other)) {
            continue;
        }
        if !before.is_empty()
            && !old
                .iter()
                .any(|stopped| new.iter().any(|new| is_resumed_by(stopped, new)))
        {
            return Some(patch(pod, stops::next(state, pod).patch()));
        }
        known.insert(dependency.to_owned(), names(new));
    }

    let change = json!({"metadata": {"annotations": {STARTED_AFTER: json!(known).to_string()}}});
    (known != stored).then(|| patch(pod, change))
}

/// `stop` and `start` replace no container under Docker.
fn is_resumed_by(stopped: &PodView, new: &PodView) -> bool {
    let owner = |pod: &PodView| controller(&pod.metadata).map(|owner| owner.uid.clone());
    Stop::of(&stopped.metadata).is_some()
        && !stopped.is_terminating()
        && owner(stopped) == owner(new)
}
