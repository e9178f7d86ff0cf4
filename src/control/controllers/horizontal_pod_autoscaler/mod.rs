//! HorizontalPodAutoscalers: sets the replicas of a workload by the resource usage of its pods.
//! <https://kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale/>
//!
//! Usage comes from the metrics API, other metrics from extension servers (`ClusterState::usage`). Invariants: pods
//! without metrics only reduce a change of the replicas. Within the tolerance nothing changes. Small changes of usage do
//! not write the status.

mod behavior;
mod metrics;
mod replica_calculator;
mod status;
mod target;
#[cfg(test)]
mod tests;

use super::action::{Action, Plan, Target};
use super::cluster_state::pod_usage::{HistoryUpdate, ScalingHistory, ScalingRecord};
use super::cluster_state::{Change, ClusterState, Key, ObjectId, key};
use super::runner::Controller;
use coracle_client::recorder::Kind;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use serde_json::json;
use status::{SCALED_TO_ZERO, Status};

pub struct Autoscalers;

impl Controller for Autoscalers {
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.autoscalers.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Autoscaler(diff) => match (&diff.old, &diff.new) {
                // Changes of its own status need no reconcile.
                (Some(old), Some(new)) if old.spec == new.spec => Vec::new(),
                _ => diff.key().into_iter().collect(),
            },
            Change::Usage => {
                let all = state.autoscalers.iter();
                all.map(|autoscaler| key(&autoscaler.metadata)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        match state.autoscalers.get(key) {
            Some(one) if one.metadata.deletion_timestamp.is_none() => {
                sync_autoscaler(state, one, key, now)
            }
            _ => Plan::default(),
        }
    }
}

fn sync_autoscaler(
    state: &ClusterState,
    autoscaler: &HorizontalPodAutoscaler,
    key: &Key,
    now: Timestamp,
) -> Plan {
    let spec = autoscaler.spec.clone();
    let about = Target::of::<HorizontalPodAutoscaler>(&autoscaler.metadata);
    let mut status = Status::new(autoscaler, now);
    let mut actions = Vec::new();
    let warn = |reason, message| Action::event(&about, Kind::Warning, reason, message);
    let scale = match target::find(state, &key.0, &spec.scale_target_ref) {
        // The next measurement finds it.
        None => return Plan::default(),
        Some(Ok(scale)) => scale,
        Some(Err(why)) => {
            let message =
                format!("the HPA controller was unable to get the target's current scale: {why}");
            status.condition("AbleToScale", "False", "FailedGetScale", &message);
            if status.has_changed() {
                actions.push(warn("FailedGetScale", why));
            }
            actions.extend(status.write());
            return Plan::of(actions);
        }
    };
    let message = "the HPA controller was able to get the target's current scale";
    status.condition("AbleToScale", "True", "SucceededGetScale", message);
    let (least, most) = (spec.min_replicas.unwrap_or(1), spec.max_replicas);
    let current = scale.replicas;
    status.is.current_replicas = Some(current);
    let mut reason = String::new();
    // A target that somebody else scaled to 0 is paused. If the autoscaler scaled it to 0, it also scales it up again.
    let desired = if current == 0 && !status.is_scaled_to_zero() {
        let message = "scaling is disabled since the replica count of the target is zero";
        status.condition("ScalingActive", "False", "ScalingDisabled", message);
        status.is.desired_replicas = 0;
        actions.extend(status.write());
        return Plan::of(actions);
    } else if current > most {
        reason.push_str("Current number of replicas above Spec.MaxReplicas");
        most
    } else if current < least {
        reason.push_str("Current number of replicas below Spec.MinReplicas");
        least
    } else {
        let Some(found) = metrics::replicas(state, &key.0, &spec, &scale, now) else {
            return Plan::default();
        };
        status.is.current_metrics = Some(found.statuses).filter(|all| !all.is_empty());
        let (reason_code, text) = &found.condition;
        let active = if found.replicas.is_some() {
            "True"
        } else {
            "False"
        };
        status.condition("ScalingActive", active, reason_code, text);
        if let Some(error) = found.error
            && status.has_changed()
        {
            actions.push(warn("FailedComputeMetricsReplicas", error));
        }
        let Some((proposed, metric)) = found.replicas else {
            status.is.desired_replicas =
                autoscaler.status.as_ref().map_or(0, |s| s.desired_replicas);
            actions.extend(status.write());
            return Plan::of(actions);
        };
        if proposed > current {
            reason = format!("{metric} above target");
        } else if proposed < current {
            reason.push_str("All metrics below target");
        }
        let none = ScalingHistory::default();
        let memory = state.usage.history.get(key).unwrap_or(&none);
        let limits = behavior::ScalingInput {
            current,
            min_replicas: least,
            max_replicas: most,
            history: memory,
            now,
        };
        let normal = behavior::normalize(&limits, spec.behavior.as_ref(), proposed);
        status.condition(
            "AbleToScale",
            "True",
            normal.able_to_scale.0,
            normal.able_to_scale.1,
        );
        let limited = if normal.is_limited { "True" } else { "False" };
        status.condition(
            "ScalingLimited",
            limited,
            normal.scaling_limited.0,
            normal.scaling_limited.1,
        );
        actions.push(scaling_record(key, false, proposed, now));
        normal.replicas
    };
    status.is.desired_replicas = desired;
    if desired == current {
        actions.extend(status.write());
        return Plan::of(actions);
    }
    // If the API refuses the new scale, the status reports it.
    let mut failed = Status::new(autoscaler, now);
    failed.is = status.is.clone();
    failed.is.desired_replicas = current;
    let message = format!(
        "the HPA controller was unable to update the target scale: {}",
        super::action::ERROR
    );
    failed.condition("AbleToScale", "False", "FailedUpdateScale", &message);
    if desired == 0 {
        let message = "the HPA controller scaled the workload to zero";
        status.condition(SCALED_TO_ZERO, "True", "ScaledToZero", message);
    } else if status.is_scaled_to_zero() {
        let message = "the HPA controller did not scale the workload to zero";
        status.condition(SCALED_TO_ZERO, "False", "NotScaledToZero", message);
    }
    let message = format!("the HPA controller was able to update the target scale to {desired}");
    status.condition("AbleToScale", "True", "SucceededRescale", &message);
    status.is.last_scale_time = Some(super::clock::to_time(now));
    let rescaled = format!("New size: {desired}; reason: {reason}");
    let mut done = vec![
        scaling_record(key, true, desired - current, now),
        Action::event(&about, Kind::Normal, "SuccessfulRescale", rescaled),
    ];
    done.extend(status.write());
    let why = format!(
        "New size: {desired}; reason: {reason}; error: {}",
        super::action::ERROR
    );
    let mut refused = vec![warn("FailedRescale", why)];
    refused.extend(failed.write());
    actions.push(Action::WithFollowUp {
        action: Box::new(Action::Patch {
            target: scale.target,
            subresource: Some("scale"),
            resource_version: None,
            patch: json!({"spec": {"replicas": desired}}),
        }),
        on_success: done,
        on_failure: refused,
    });
    Plan::of(actions)
}

fn scaling_record(key: &Key, is_scaled: bool, replicas: i32, at: Timestamp) -> Action {
    Action::RecordScaling(HistoryUpdate {
        autoscaler: key.clone(),
        is_change: is_scaled,
        record: ScalingRecord { at, replicas },
    })
}
