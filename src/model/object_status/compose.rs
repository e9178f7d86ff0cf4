//! Additions to the rule for pods that run Compose services.

use crate::ages::age;
use crate::{Assessment, STEP_SECONDS};
use coracle_client::status_texts::AWAITS_DEPENDENCIES;
use coracle_object::conditions::condition;
use coracle_object::json_fields::{Fields, boolean, integer, list, present, text};
use coracle_records::compose::{POD_OPTIONS, PodOptions, Restart};
use coracle_records::compose_control::{ONE_OFF, STOP};
use coracle_records::compose_runs::{PREFLIGHT, ROLE, SERVER};
use coracle_records::compose_state::{HEALTH_CONDITION, PAUSED_CONDITION, Wait};
use serde_json::Value;

/// The awaited pod fails by its own deadlines. This one is for a one-shot that never ends.
const WAIT_SECONDS_MAX: i64 = 3600;
/// Docker's defaults stand in for the `HEALTHCHECK` of an image, which only the node knows.
const HEALTH_INTERVAL_SECONDS: i32 = 30;
const HEALTH_RETRIES: i32 = 3;
/// For the last check itself, and for its result to arrive.
const CHECK_SECONDS: i64 = 2;
/// Docker's default is 0, but images of slow programs set minutes.
const IMAGE_START_PERIOD_SECONDS: i64 = 600;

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

/// Whether it is a one-shot whose services have all ended with code 0.
pub fn is_completed(pod: &Value) -> bool {
    !is_server(pod) && have_all_ended(pod) && statuses(pod).all(|status| exit_code(status) == 0)
}

/// Whether it has ended although it publishes a port.
pub fn is_ended_server(pod: &Value) -> bool {
    is_server(pod) && have_all_ended(pod)
}

fn is_server(pod: &Value) -> bool {
    pod.field(["metadata", "annotations", ROLE]) == SERVER
}

fn have_all_ended(pod: &Value) -> bool {
    let mut statuses = statuses(pod).peekable();
    statuses.peek().is_some() && statuses.all(|status| has_ended(pod, status))
}

/// The names of the containers that `coracle compose pause` has frozen.
pub fn paused_containers(pod: &Value) -> impl Iterator<Item = &str> {
    text(condition(pod, PAUSED_CONDITION), "/message").split_whitespace()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    Starting,
    Healthy,
    Unhealthy,
}

/// Docker's health of a service. `None`: it does not run, or is not known to have a health check.
pub fn health(pod: &Value, container: &str, now: i64) -> Option<Health> {
    let is_its = |entry: &&Value| text(entry, "/name") == container;
    let status = statuses(pod)
        .find(is_its)
        .filter(|status| present(status, "/state/running"))?;
    let entries = text(condition(pod, HEALTH_CONDITION), "/message").split(' ');
    let mut entries = entries.filter_map(|entry| entry.split_once('='));
    match entries.find(|(name, _)| *name == container) {
        Some((_, "healthy")) => return Some(Health::Healthy),
        Some((_, "unhealthy")) => return Some(Health::Unhealthy),
        Some(_) => return Some(Health::Starting),
        // None is known until a startup probe has passed.
        None => {}
    }

    let options = options(pod)?.containers.remove(container)?;
    let mut specs = list(pod, "/spec/containers")
        .iter()
        .chain(list(pod, "/spec/initContainers"));
    let probe = specs.find(is_its)?.field("readinessProbe");
    if boolean(status, "/ready") {
        return probe.is_object().then_some(Health::Healthy);
    }

    let timing = options.image_health_check.unwrap_or_default();
    let setting = |name: &str, default: i32| probe.field(name).as_i64().unwrap_or(default.into());
    let interval = setting(
        "periodSeconds",
        timing.period_seconds.unwrap_or(HEALTH_INTERVAL_SECONDS),
    );
    let retries = setting(
        "failureThreshold",
        timing.failure_threshold.unwrap_or(HEALTH_RETRIES),
    );
    let start_period = match options.start_period_seconds {
        0 if probe.is_null() => IMAGE_START_PERIOD_SECONDS,
        seconds => seconds.into(),
    };
    let allowed = start_period + interval * retries + CHECK_SECONDS;
    Some(if age(status, "/state/running/startedAt", now) > allowed {
        Health::Unhealthy
    } else {
        Health::Starting
    })
}

/// For a container that runs and is not ready. `None` if the general rule decides.
pub(crate) fn assess_health(pod: &Value, container: &str, now: i64) -> Option<Assessment> {
    match health(pod, container, now)? {
        Health::Starting => Some(Assessment {
            is_excused: true,
            ..Assessment::in_progress(format!("container {container:?} is starting"))
        }),
        Health::Unhealthy if condition(pod, HEALTH_CONDITION).is_object() => {
            Some(Assessment::waiting(
                age(condition(pod, HEALTH_CONDITION), "/lastTransitionTime", now),
                STEP_SECONDS,
                format!("container {container:?} is unhealthy"),
            ))
        }
        _ => None,
    }
}

fn statuses(pod: &Value) -> impl Iterator<Item = &Value> {
    list(pod, "/status/containerStatuses")
        .iter()
        .chain(list(pod, "/status/initContainerStatuses"))
}

fn exit_code(status: &Value) -> i64 {
    integer(status, "/state/terminated/exitCode")
}

/// Whether a person has stopped the pod, or somebody who sees its result has run it.
pub fn ends_on_request(pod: &Value) -> bool {
    pod.field(["metadata", "annotations", STOP]).is_string()
        || pod
            .field(["metadata", "annotations", PREFLIGHT])
            .is_string()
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

    // Its node starts it after a limited time.
    if statuses(pod).any(|status| text(status, "/state/waiting/message") == AWAITS_DEPENDENCIES) {
        return Some(Assessment {
            is_excused: true,
            ..Assessment::in_progress("it waits for the services that it depends on")
        });
    }

    if let Some(name) = paused_containers(pod).next() {
        return Some(Assessment::failed(format!("container {name:?} is paused")));
    }

    let has_failed = |status: &&Value| {
        has_ended(pod, status) && (exit_code(status) != 0 || is_ended_server(pod))
    };
    let failed = statuses(pod).find(has_failed)?;
    Some(Assessment::failed_for_good(format!(
        "container {:?} has exited with code {}",
        text(failed, "/name"),
        exit_code(failed)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(options: &Value, state: &Value) -> Value {
        json!({
            "metadata": {"annotations": {POD_OPTIONS: json!({"containers": {"app": options}}).to_string()}},
            "spec": {"nodeName": "pi", "containers": [{"name": "app"}]},
            "status": {"containerStatuses": [{"name": "app", "started": true, "state": state}]},
        })
    }

    #[test]
    fn a_service_has_its_start_period() {
        let running = json!({"running": {"startedAt": "1970-01-01T00:00:01Z"}});
        let mut slow = pod(&json!({}), &running);
        assert_eq!(health(&slow, "app", 300), Some(Health::Starting));
        assert!(!crate::assess("Pod", &slow, 300).has_failed());
        assert_eq!(health(&slow, "app", 800), Some(Health::Unhealthy));
        assert!(crate::assess("Pod", &slow, 800).has_failed());

        slow["spec"]["containers"][0]["readinessProbe"] = json!({});
        assert_eq!(health(&slow, "app", 300), Some(Health::Unhealthy));
        slow["status"]["conditions"] =
            json!([{"type": HEALTH_CONDITION, "message": "db=unhealthy app=starting"}]);
        assert_eq!(health(&slow, "app", 300), Some(Health::Starting));
        assert!(!crate::assess("Pod", &slow, 300).has_failed());
    }

    #[test]
    fn only_a_one_shot_may_end() {
        for (role, code, is_final) in [(None, 0, false), (None, 1, true), (Some(SERVER), 0, true)] {
            let mut ended = pod(
                &json!({"restart": "no"}),
                &json!({"terminated": {"exitCode": code}}),
            );
            ended["metadata"]["annotations"][ROLE] = json!(role);
            assert_eq!(
                crate::assess("Pod", &ended, 0).is_final,
                is_final,
                "{role:?} {code}"
            );
            assert_eq!(is_completed(&ended), !is_final);
        }
    }
}
