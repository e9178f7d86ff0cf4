//! Rules for the kinds that keep a number of pods running.

use crate::ages::{age, since_change, since_edit};
use crate::rollout::{self, Shortfall};
use crate::{Assessment, Context, LONG_STEP_SECONDS, STEP_SECONDS};
use coracle_client::status_texts::REPLACEMENT_BACK_OFF;
use coracle_object::conditions::{condition, has_condition};
use coracle_object::json_fields::{boolean, integer, list, text};
use serde_json::Value;

pub fn deployment(deployment: &Value, context: &Context<'_>, now: i64) -> Assessment {
    // A pause stops updates, and still asks for pods.
    let shortfall = if boolean(deployment, "/spec/paused") {
        rollout::replica_set(deployment)
    } else {
        rollout::deployment(deployment)
    };
    let assessment = assess(deployment, shortfall, context, now);

    let is_excused = context.pods.is_some_and(|pods| pods.excused > 0);
    if is_excused || matches!(shortfall, None | Some(Shortfall::Unobserved)) {
        return assessment;
    }

    if rollout::is_past_deadline(deployment)
        || (context.pods.is_some() && stays_unavailable(deployment, context, now))
    {
        return Assessment::failed(assessment.message);
    }
    assessment
}

/// Pods that something deletes again and again are always young, and the deadline only holds during a rollout.
fn stays_unavailable(deployment: &Value, context: &Context<'_>, now: i64) -> bool {
    let available = condition(deployment, "Available");
    let waited = age(available, "/lastTransitionTime", now)
        .min(since_edit(deployment, now))
        .min(context.uptime_seconds.unwrap_or(i64::MAX));
    let limit = integer(deployment, "/spec/progressDeadlineSeconds").max(LONG_STEP_SECONDS);
    text(available, "/status") == "False" && waited > limit
}

pub fn replica_set(set: &Value, context: &Context<'_>, now: i64) -> Assessment {
    assess(set, rollout::replica_set(set), context, now)
}

pub fn daemon_set(set: &Value, context: &Context<'_>, now: i64) -> Assessment {
    assess(set, rollout::daemon_set(set), context, now)
}

pub fn stateful_set(set: &Value, context: &Context<'_>, now: i64) -> Assessment {
    let shortfall = rollout::stateful_set(set).or(rollout::replica_set(set));
    assess(set, shortfall, context, now)
}

fn assess(
    workload: &Value,
    shortfall: Option<Shortfall>,
    context: &Context<'_>,
    now: i64,
) -> Assessment {
    // Conditions of an earlier generation say nothing about this one.
    let refusal = refusal(workload).filter(|_| shortfall != Some(Shortfall::Unobserved));
    match (refusal, shortfall) {
        (Some(failed), _) => failed,
        (None, Some(shortfall)) => {
            waiting_for_pods(workload, shortfall.to_string(), STEP_SECONDS, context, now)
        }
        (None, None) => Assessment::current(),
    }
}

/// The API refuses its pods, or nodes reject or evict them again and again.
pub fn refusal(workload: &Value) -> Option<Assessment> {
    let mut conditions = list(workload, "/status/conditions").iter();
    if conditions.any(|condition| text(condition, "/reason") == REPLACEMENT_BACK_OFF) {
        return Some(Assessment::failed("its pods keep failing"));
    }
    has_condition(workload, "ReplicaFailure")
        .then(|| Assessment::failed("its pods cannot be created"))
}

/// A workload makes progress while one of its pods does, and for `limit` seconds after the last change.
pub fn waiting_for_pods(
    workload: &Value,
    message: String,
    limit: i64,
    context: &Context<'_>,
    now: i64,
) -> Assessment {
    let Some(pods) = context.pods.filter(|pods| pods.in_progress == 0) else {
        return Assessment::in_progress(message);
    };

    let quiet = since_change(workload, now).min(pods.quiet_seconds.unwrap_or(i64::MAX));
    Assessment::waiting(
        quiet,
        limit.saturating_add(integer(workload, "/spec/minReadySeconds")),
        message,
    )
}
