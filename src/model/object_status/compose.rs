//! Additions to the rule for pods that run Compose services.

use crate::ages::age;
use crate::{Assessment, STEP_SECONDS};
use coracle_object::json_fields::{Fields, integer, list, present, text};
use coracle_records::compose::{POD_OPTIONS, PodOptions, Restart};
use coracle_records::compose_control::{ONE_OFF, STOP};
use coracle_records::compose_state::Wait;
use serde_json::Value;

/// The awaited pod fails by its own deadlines. This one is for a one-shot that never ends.
const WAIT_SECONDS_MAX: i64 = 3600;

/// `None` for other pods. The API refuses options that cannot be parsed.
pub fn options(pod: &Value) -> Option<PodOptions> {
    PodOptions::parse(
        pod.field(["metadata", "annotations", POD_OPTIONS])
            .as_str()?,
    )
    .ok()
}

/// Whether the container with this status has ended and does not restart, although its pod keeps running.
pub fn has_ended(pod: &Value, status: &Value) -> bool {
    present(status, "/state/terminated")
        && options(pod).is_some_and(|options| {
            let container = options.containers.get(text(status, "/name"));
            container.is_some_and(|container| container.restart != Restart::Always)
        })
}

/// Whether all its services have ended with code 0.
pub fn is_completed(pod: &Value) -> bool {
    let mut statuses = statuses(pod).peekable();
    statuses.peek().is_some()
        && statuses.all(|status| has_ended(pod, status) && exit_code(status) == 0)
}

fn statuses(pod: &Value) -> impl Iterator<Item = &Value> {
    list(pod, "/status/containerStatuses")
        .iter()
        .chain(list(pod, "/status/initContainerStatuses"))
}

fn exit_code(status: &Value) -> i64 {
    integer(status, "/state/terminated/exitCode")
}

/// Whether a person has stopped the pod, or has run it as a command whose result that person sees.
pub fn ends_on_request(pod: &Value) -> bool {
    pod.field(["metadata", "annotations", STOP]).is_string()
        || pod.field(["metadata", "labels", ONE_OFF]).is_string()
}

/// `None` if the general rule decides.
pub(crate) fn assess(pod: &Value, now: i64) -> Option<Assessment> {
    if let Some(wait) = Wait::of(pod).filter(|_| present(pod, "/spec/schedulingGates/0")) {
        let waited = age(pod, "/metadata/creationTimestamp", now);
        let limit = if wait.is_for_pod() {
            WAIT_SECONDS_MAX
        } else {
            STEP_SECONDS
        };
        return Some(Assessment {
            is_delayed: waited > STEP_SECONDS && waited <= limit,
            is_excused: waited <= limit,
            ..Assessment::waiting(waited, limit, format!("it {wait}"))
        });
    }

    let failed = statuses(pod).find(|status| exit_code(status) != 0 && has_ended(pod, status))?;
    Some(Assessment::failed(format!(
        "container {:?} has exited with code {}",
        text(failed, "/name"),
        exit_code(failed)
    )))
}
