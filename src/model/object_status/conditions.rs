//! Judges any kind by the conventions for conditions, phases and generations.
//! <https://github.com/kubernetes/community/blob/master/contributors/devel/sig-architecture/api-conventions.md#typical-status-properties>

use crate::add_ons::{PHASE, Sign, signs};
use crate::ages::{age, since_edit};
use crate::kinds::is_known;
use crate::{Assessment, Context, LONG_STEP_SECONDS, STEP_SECONDS};
use coracle_object::conditions::{condition, has_condition};
use coracle_object::json_fields::{at, boolean, integer, list, present, text};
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
pub const CONTROLLER_SECONDS: i64 = 2 * STEP_SECONDS;

/// The Gateway API keeps conditions for each entry of these lists.
const PARTS: [&str; 3] = ["/status/parents", "/status/listeners", "/status/ancestors"];
const FAILED_PHASES: &[&str] = &["Failed", "Error"];

/// A condition or a field that is not as it should be.
pub struct Fault<'a> {
    /// "its condition Ready is False (NoIssuer)"
    pub clause: String,
    /// The condition, or the map that has the field.
    source: &'a Value,
    /// That of the condition. A field counts like a true condition `Failed`.
    status: &'a str,
    is_minor: bool,
}

impl<'a> Fault<'a> {
    /// The controller's own words, if it has left any.
    pub fn message(&self) -> &'a str {
        let messages = [
            "/message",
            "/failureReason",
            "/error",
            "/validationErrors/0",
        ]
        .map(|pointer| text(self.source, pointer));
        messages
            .into_iter()
            .find(|message| !message.is_empty())
            .unwrap_or_default()
    }

    fn of_condition(condition: &'a Value) -> Fault<'a> {
        Fault {
            clause: describe(condition),
            source: condition,
            status: status_of(condition),
            // By convention, only objects that run once have this condition.
            is_minor: text(condition, "/type") == "Succeeded",
        }
    }

    fn of_sign(object: &'a Value, sign: Sign) -> Option<Fault<'a>> {
        let (pointer, clause) = match sign {
            Sign::Failure(pointer, values) | Sign::Warning(pointer, values) => {
                let value = values
                    .iter()
                    .find(|value| **value == text(object, pointer))?;
                let field = pointer.trim_start_matches("/status/").replace('/', ".");
                (pointer, format!("its {field} is {value}"))
            }
            Sign::Error(pointer) if !text(object, pointer).is_empty() => {
                (pointer, "it reports an error".to_owned())
            }
            Sign::Unmet(kind) if text(condition(object, kind), "/status") == "False" => {
                return Some(Fault::of_condition(condition(object, kind)));
            }
            _ => return None,
        };
        Some(Fault {
            clause,
            source: at(object, pointer.rsplit_once('/')?.0)?,
            status: "True",
            is_minor: matches!(sign, Sign::Warning(..)),
        })
    }
}

/// All that the object's status says against it. Minor faults come last.
pub fn faults(object: &Value) -> Vec<Fault<'_>> {
    let signs: &[Sign] = match signs(object) {
        [] if is_built_in(object) => &[Sign::Failure(PHASE, FAILED_PHASES)],
        // An unknown kind may record a run that has long been repeated.
        [] => &[Sign::Warning(PHASE, FAILED_PHASES)],
        signs => signs,
    };
    let of_signs = signs
        .iter()
        .filter_map(|sign| Fault::of_sign(object, *sign));

    let mut faults: Vec<Fault> = Vec::new();
    for fault in unmet(object).map(Fault::of_condition).chain(of_signs) {
        if !faults.iter().any(|known| known.clause == fault.clause) {
            faults.push(fault);
        }
    }
    faults.sort_by_key(|fault| fault.is_minor);
    faults
}

/// Only built-in objects come without their kind.
fn is_built_in(object: &Value) -> bool {
    !present(object, "/kind") || is_known(text(object, "/apiVersion"), text(object, "/kind"))
}

/// Whether the status has anything whose meaning is known. Otherwise the absence of faults proves nothing.
pub fn can_judge(object: &Value) -> bool {
    (!signs(object).is_empty() && present(object, "/status"))
        || all_conditions(object)
            .any(|condition| should_be_true(text(condition, "/type")).is_some())
        || !faults(object).is_empty()
}

fn all_conditions(object: &Value) -> impl Iterator<Item = &Value> {
    let parts = PARTS.into_iter().flat_map(|pointer| list(object, pointer));
    list(object, "/status/conditions")
        .iter()
        .chain(parts.flat_map(|part| list(part, "/conditions")))
}

/// Argo CD lists only the conditions that hold, without a status.
fn status_of(condition: &Value) -> &str {
    match condition.get("status") {
        None | Some(Value::Bool(true)) => "True",
        Some(Value::Bool(false)) => "False",
        Some(status) => status.as_str().unwrap_or("Unknown"),
    }
}

/// The conditions that are not as they should be.
fn unmet(object: &Value) -> impl Iterator<Item = &Value> {
    // `Ready` sums up the other good conditions, some of which may be about unused features.
    let is_ready = has_condition(object, "Ready");
    // A canary that waits for its promotion is available, and calls itself unhealthy.
    let is_held = has_condition(object, "Paused") && has_condition(object, "Available");

    all_conditions(object).filter(move |condition| {
        let kind = text(condition, "/type");
        let is_true = status_of(condition) == "True";
        match should_be_true(kind) {
            Some(true) => {
                !is_true && !is_ready && !is_held && !INTENDED.contains(&text(condition, "/reason"))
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

fn describe(condition: &Value) -> String {
    let clause = format!(
        "its condition {} is {}",
        text(condition, "/type"),
        status_of(condition)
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

    let phase = text(object, PHASE);
    if FAILED_PHASES.contains(&phase) && is_built_in(object) {
        return Assessment::failed(format!("its phase is {phase}"));
    }

    let is_busy = BUSY.iter().any(|kind| has_condition(object, kind))
        || context.pods.is_some_and(|pods| pods.in_progress > 0);
    // Of equally bad ones, `max_by_key` takes the last.
    let of_faults = faults(object).into_iter().rev().map(|fault| {
        let waited = age(fault.source, "/lastTransitionTime", now).min(age(
            object,
            "/metadata/creationTimestamp",
            now,
        ));
        let limit = match fault.status {
            "True" => STEP_SECONDS,
            "False" if !is_busy => CONTROLLER_SECONDS,
            _ => LONG_STEP_SECONDS,
        };
        Assessment {
            is_minor: fault.is_minor,
            ..Assessment::waiting(waited, limit, fault.clause)
        }
    });
    if let Some(worst) = of_faults.max_by_key(|assessment| assessment.state) {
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
