//! Judges any kind by the conventions for conditions, phases and generations.
//! <https://github.com/kubernetes/community/blob/master/contributors/devel/sig-architecture/api-conventions.md#typical-status-properties>

use crate::ages::{age, since_edit};
use crate::{Assessment, Context, LONG_STEP_SECONDS, STEP_SECONDS};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{boolean, integer, list, text};
use serde_json::Value;

/// Endings of the types of conditions that should be true, and of those that should be false. Others say nothing.
const GOOD: [&str; 12] = [
    "Ready",
    "Available",
    "Healthy",
    "Established",
    "Accepted",
    "Programmed",
    "ResolvedRefs",
    "Synced",
    "Reconciled",
    "Succeeded",
    "AbleToScale",
    "ScalingActive",
];
const BAD: [&str; 7] = [
    "Failed", "Failure", "Error", "Degraded", "Stalled", "Denied", "Invalid",
];
/// Conditions by which a controller says that it is at work.
const BUSY: [&str; 4] = ["Reconciling", "Progressing", "Issuing", "Running"];
/// Reasons of an autoscaler whose target has no pods on purpose.
const INTENDED: [&str; 2] = ["ScalingDisabled", "ScaledToZero"];
/// A controller may first have to start a pod.
const CONTROLLER_SECONDS: i64 = 2 * STEP_SECONDS;

/// The conditions that are not as they should be.
pub fn unmet(object: &Value) -> impl Iterator<Item = &Value> {
    // `Ready` sums up the other good conditions, some of which may be about unused features.
    let is_ready = has_condition(object, "Ready");
    // A canary that waits for its promotion is available, and calls itself unhealthy.
    let is_held = has_condition(object, "Paused") && has_condition(object, "Available");

    list(object, "/status/conditions")
        .iter()
        .filter(move |condition| {
            let kind = text(condition, "/type");
            let is_true = text(condition, "/status") == "True";
            match should_be_true(kind) {
                Some(true) => {
                    !is_true
                        && !is_ready
                        && !is_held
                        && !INTENDED.contains(&text(condition, "/reason"))
                }
                Some(false) => is_true,
                None => false,
            }
        })
}

/// The polarity of a condition's type, if it is known. A negation turns it round, as in `NotReady` and `NoError`.
fn should_be_true(kind: &str) -> Option<bool> {
    let is_negated = |ending: &str| {
        let start = kind.strip_suffix(ending)?;
        Some(start.ends_with("Not") || start.ends_with("No"))
    };

    let of_good = GOOD
        .into_iter()
        .find_map(is_negated)
        .map(|negated| !negated);
    of_good.or_else(|| BAD.into_iter().find_map(is_negated))
}

/// "its condition Ready is False (NoIssuer)"
pub fn describe(condition: &Value) -> String {
    let clause = format!(
        "its condition {} is {}",
        text(condition, "/type"),
        text(condition, "/status")
    );
    match text(condition, "/reason") {
        "" => clause,
        reason => format!("{clause} ({reason})"),
    }
    .replace(char::is_control, " ")
}

pub(crate) fn assess(object: &Value, context: &Context<'_>, now: i64) -> Assessment {
    if boolean(object, "/spec/suspend") || boolean(object, "/spec/paused") {
        return Assessment::current();
    }

    let phase = text(object, "/status/phase");
    if ["Failed", "Error"].contains(&phase) {
        return Assessment::failed(format!("its phase is {phase}"));
    }

    let is_busy = BUSY.iter().any(|kind| has_condition(object, kind))
        || context.pods.is_some_and(|pods| pods.in_progress > 0);
    let of_conditions = unmet(object).map(|condition| {
        let waited = age(condition, "/lastTransitionTime", now).min(age(
            object,
            "/metadata/creationTimestamp",
            now,
        ));
        let limit = match text(condition, "/status") {
            "True" => STEP_SECONDS,
            "False" if !is_busy => CONTROLLER_SECONDS,
            _ => LONG_STEP_SECONDS,
        };
        Assessment::waiting(waited, limit, describe(condition))
    });
    if let Some(worst) = of_conditions.max_by_key(|assessment| assessment.state) {
        return worst;
    }

    let observed = integer(object, "/status/observedGeneration");
    if (1..integer(object, "/metadata/generation")).contains(&observed) {
        let limit = if is_busy {
            LONG_STEP_SECONDS
        } else {
            CONTROLLER_SECONDS
        };
        return Assessment::waiting(
            since_edit(object, now),
            limit,
            "its controller has not seen its last change",
        );
    }

    Assessment::current()
}
