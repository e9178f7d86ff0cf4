//! Ensures one pod on each matching node, and none on others.

use super::nodes::{DaemonNode, DaemonNodes};
use super::pods::{self, PodChanges};
use super::rolling;
use crate::action::{Action, Target};
use crate::cluster_state::PodView;
use crate::replacement_back_off::Delays;
use coracle_client::recorder::Kind;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::DaemonSet;
use std::sync::Arc;

pub fn manage(
    set: &DaemonSet,
    nodes: &DaemonNodes,
    hash: &str,
    now: Timestamp,
    delays: &Delays<'_>,
) -> PodChanges {
    let mut work = PodChanges::default();
    let lost = nodes.stray.iter().filter(|pod| !pod.is_terminating());
    work.delete.extend(lost.cloned());
    let surges = rolling::UpdateLimits::of(set, nodes.desired()).surge > 0;
    for (name, node) in &nodes.nodes {
        if node.should_continue {
            let remaining = replace_finished(set, name, node, &mut work, delays);
            if surges {
                keep_surge_pair(set, &remaining, hash, now, &mut work);
            } else {
                work.delete.extend(remaining.iter().skip(1).cloned());
            }
            let is_vacant = if surges {
                // With surge, a terminating pod does not delay its replacement.
                node.pods.iter().all(|pod| pod.is_terminating())
            } else {
                node.pods.is_empty()
            };
            if is_vacant && node.should_run && delays.waiting(name) == 0 {
                work.create.push((name.clone(), delays.failures(name)));
            }
        } else {
            let here = node.pods.iter().filter(|pod| !pod.is_terminating());
            work.delete.extend(here.cloned());
        }
    }
    work
}

/// Replaces finished pods, failed ones after a back-off. Returns the pods that have not finished.
fn replace_finished(
    set: &DaemonSet,
    node: &str,
    daemon_node: &DaemonNode,
    work: &mut PodChanges,
    delays: &Delays<'_>,
) -> Vec<Arc<PodView>> {
    let here: Vec<_> = daemon_node
        .pods
        .iter()
        .filter(|pod| !pod.is_terminating())
        .collect();
    let is_alone = here.iter().all(|pod| pod.is_finished());
    let mut remaining = Vec::new();
    let mut failures = None;
    for pod in here {
        match pod.phase() {
            "Failed" if delays.waiting(node) > 0 => {}
            "Failed" => {
                work.events
                    .push(finished_pod_event(set, node, pod, Kind::Warning));
                work.delete.push(pod.clone());
                failures = Some(delays.failures(node));
            }
            "Succeeded" => {
                work.events
                    .push(finished_pod_event(set, node, pod, Kind::Normal));
                work.delete.push(pod.clone());
            }
            _ => remaining.push(pod.clone()),
        }
    }
    if let Some(failures) = failures
        && is_alone
        && daemon_node.should_run
    {
        work.create.push((node.to_owned(), failures));
    }
    remaining
}

fn finished_pod_event(set: &DaemonSet, node: &str, pod: &PodView, kind: Kind) -> Action {
    let target = Target::of::<DaemonSet>(&set.metadata);
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let subject = format!("daemon pod {}/{name} on node {node}", target.namespace);
    match kind {
        Kind::Warning => {
            let message = format!("Found failed {subject}, will try to kill it");
            Action::event(&target, kind, "FailedDaemonPod", message)
        }
        Kind::Normal => {
            let message = format!("Found succeeded {subject}, will try to delete it");
            Action::event(&target, kind, "SucceededDaemonPod", message)
        }
    }
}

/// During an update with surge, keeps the oldest old pod and the oldest new one, until the new one is available.
fn keep_surge_pair(
    set: &DaemonSet,
    remaining: &[Arc<PodView>],
    hash: &str,
    now: Timestamp,
    work: &mut PodChanges,
) {
    let (new, old): (Vec<_>, Vec<_>) = remaining.iter().partition(|pod| pods::is_new(pod, hash));
    let others = new.iter().skip(1).chain(old.iter().skip(1));
    work.delete.extend(others.map(|pod| (*pod).clone()));
    if let (Some(new), Some(old)) = (new.first(), old.first())
        && (!old.is_ready() || pods::is_available(set, new, now))
    {
        work.delete.push((*old).clone());
    }
}
