//! Pod conditions.
//! <https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#pod-conditions>

use super::health::{self, is_ready, is_started};
use super::phase::Phase;
use super::resize::ResizeProblem;
use super::restart::{could_restart_all, restarts_all};
use super::state::{PodState, Sandbox};
use crate::spec::containers;
use coracle_object::pod::ContainerSpec;
use coracle_records::compose_state::{HEALTH_CONDITION, PAUSED_CONDITION};
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// The pod's conditions: ours updated, those of others kept. Unchanged ones keep their transition time.
pub fn conditions(pod: &Pod, state: &PodState, phase: Phase, now: &Time) -> Vec<PodCondition> {
    let mut list = pod
        .status
        .as_ref()
        .and_then(|s| s.conditions.clone())
        .unwrap_or_default();
    let generation = pod.metadata.generation;
    let containers_ready = containers_ready(pod, state, phase);
    let mut ready = ready(pod, &list, containers_ready.clone());
    // Services must drop the pod during its `preStop` hook, as they do when it is deleted.
    if ready.is_true && state.shutdown_deadline_ms.is_some() {
        ready = ConditionStatus::of(
            false,
            "NodeShutdown",
            "the node is shutting down".to_owned(),
        );
    }
    if ready.is_true && state.restart_deadline_ms.is_some() {
        let message = "the node restarts the pod".to_owned();
        ready = ConditionStatus::of(false, "ProcessOutdated", message);
    }
    // A finished pod loses its sandbox next, which would cost another status.
    let address = matches!(phase, Phase::Pending | Phase::Running)
        && matches!(&state.sandbox, Sandbox::Alive { ip } if !ip.is_empty());
    for (kind, verdict) in [
        (
            "PodReadyToStartContainers",
            ConditionStatus::of(address, "", String::new()),
        ),
        ("Initialized", initialized(pod, state, phase)),
        ("Ready", ready),
        ("ContainersReady", containers_ready),
        ("PodScheduled", ConditionStatus::of(true, "", String::new())),
    ] {
        set(&mut list, kind, verdict, generation, now);
    }
    if let Some(message) = &state.disruption {
        // <https://kubernetes.io/docs/concepts/workloads/pods/disruptions/#pod-disruption-conditions>
        let verdict = ConditionStatus::of(true, "TerminationByKubelet", message.clone());
        set(&mut list, "DisruptionTarget", verdict, generation, now);
    }
    resizing(&mut list, state, generation, now);
    match services_healthy(pod, state) {
        Some(verdict) => set(&mut list, HEALTH_CONDITION, verdict, generation, now),
        None => list.retain(|condition| condition.type_ != HEALTH_CONDITION),
    }
    match services_paused(state) {
        Some(verdict) => set(&mut list, PAUSED_CONDITION, verdict, generation, now),
        None => list.retain(|condition| condition.type_ != PAUSED_CONDITION),
    }
    if could_restart_all(pod) {
        let restarting = all_restarting(pod, state, phase);
        set(
            &mut list,
            "AllContainersRestarting",
            restarting,
            generation,
            now,
        );
    }
    list
}

fn services_paused(state: &PodState) -> Option<ConditionStatus> {
    let paused = (state.containers.iter()).filter(|(_, record)| record.is_paused());
    let names: Vec<&str> = paused.map(|(name, _)| name.as_str()).collect();
    (!names.is_empty()).then(|| ConditionStatus::of(true, "", names.join(" ")))
}

/// Readiness alone does not tell a Compose service that starts from one that is unhealthy.
fn services_healthy(pod: &Pod, state: &PodState) -> Option<ConditionStatus> {
    let entries: Vec<String> = containers(pod)
        .filter_map(|(_, container)| {
            let word = health::of_service(container, state.record(&container.name)?)?;
            Some(format!("{}={word}", container.name))
        })
        .collect();
    let is_true = !entries.iter().any(|entry| entry.ends_with("=unhealthy"));
    (!entries.is_empty()).then(|| ConditionStatus::of(is_true, "", entries.join(" ")))
}

/// The resize conditions, present only while a resize is pending or in progress.
/// <https://kubernetes.io/docs/tasks/configure-pod-container/resize-container-resources/#pod-resize-status>
fn resizing(list: &mut Vec<PodCondition>, state: &PodState, generation: Option<i64>, now: &Time) {
    let pending = match &state.resize_problem {
        Some(ResizeProblem::Deferred(message)) => Some(("Deferred", message)),
        Some(ResizeProblem::Infeasible(message)) => Some(("Infeasible", message)),
        _ => None,
    };
    let in_progress = match &state.resize_problem {
        Some(ResizeProblem::Error(message)) => Some(("Error", message.clone())),
        _ if !state.applied.is_empty() => Some(("", String::new())),
        _ => None,
    };
    let pending = pending.map(|(reason, message)| (reason, message.clone()));
    for (kind, found) in [
        ("PodResizePending", pending),
        ("PodResizeInProgress", in_progress),
    ] {
        match found {
            Some((reason, message)) => {
                let verdict = ConditionStatus::of(true, reason, message);
                set(list, kind, verdict, generation, now);
            }
            None => list.retain(|c| c.type_ != kind),
        }
    }
}

/// Only for pods with a rule that restarts all containers.
fn all_restarting(pod: &Pod, state: &PodState, phase: Phase) -> ConditionStatus {
    match phase {
        Phase::Succeeded => return ConditionStatus::of(false, "PodCompleted", String::new()),
        Phase::Failed => return ConditionStatus::of(false, "PodFailed", String::new()),
        Phase::Pending | Phase::Running => {}
    }
    let waits = state
        .containers
        .values()
        .any(super::record::ContainerRecord::is_reset);
    if waits || restarts_all(pod, state) {
        let message = "container exited with restart policy rule".to_string();
        return ConditionStatus::of(true, "RestartAllContainersStarted", message);
    }
    ConditionStatus::of(false, "", String::new())
}

#[derive(Clone)]
struct ConditionStatus {
    is_true: bool,
    reason: Option<String>,
    message: Option<String>,
}

impl ConditionStatus {
    fn of(is_true: bool, reason: &str, message: String) -> ConditionStatus {
        ConditionStatus {
            is_true,
            reason: (!reason.is_empty()).then(|| reason.to_string()),
            message: (!message.is_empty()).then_some(message),
        }
    }
}

fn set(
    list: &mut Vec<PodCondition>,
    kind: &str,
    verdict: ConditionStatus,
    generation: Option<i64>,
    now: &Time,
) {
    let status = if verdict.is_true { "True" } else { "False" };
    let old = list.iter_mut().find(|c| c.type_ == kind);
    let last_transition_time = old
        .as_deref()
        .filter(|c| c.status == status)
        .and_then(|c| c.last_transition_time.clone())
        .unwrap_or_else(|| now.clone());
    let condition = PodCondition {
        type_: kind.to_string(),
        status: status.to_string(),
        reason: verdict.reason,
        message: verdict.message,
        last_transition_time: Some(last_transition_time),
        last_probe_time: None,
        observed_generation: generation,
    };
    match old {
        Some(old) => *old = condition,
        None => list.push(condition),
    }
}

fn initialized(pod: &Pod, state: &PodState, phase: Phase) -> ConditionStatus {
    if phase == Phase::Succeeded {
        return ConditionStatus::of(true, "PodCompleted", String::new());
    }
    let incomplete: Vec<&str> = containers(pod)
        .filter(|(init, c)| {
            *init
                && !state.record(&c.name).is_some_and(|r| {
                    if c.is_sidecar() {
                        is_started(c, r) || r.stays_ended()
                    } else {
                        r.succeeded()
                    }
                })
        })
        .map(|(_, c)| c.name.as_str())
        .collect();
    // If a main container ran once, this sandbox was initialized; upstream then keeps the condition true.
    let mains_ran = containers(pod)
        .any(|(init, c)| !init && state.record(&c.name).is_some_and(|r| r.in_current_sandbox));
    if incomplete.is_empty() || mains_ran {
        return ConditionStatus::of(true, "", String::new());
    }
    ConditionStatus::of(
        false,
        "ContainersNotInitialized",
        format!(
            "containers with incomplete status: [{}]",
            incomplete.join(" ")
        ),
    )
}

fn containers_ready(pod: &Pod, state: &PodState, phase: Phase) -> ConditionStatus {
    match phase {
        Phase::Succeeded => return ConditionStatus::of(false, "PodCompleted", String::new()),
        Phase::Failed => return ConditionStatus::of(false, "PodFailed", String::new()),
        Phase::Pending | Phase::Running => {}
    }
    let unready: Vec<&str> = containers(pod)
        .filter(|(init, c)| {
            (!init || c.is_sidecar())
                && !state
                    .record(&c.name)
                    .is_some_and(|r| is_ready(c, r) || (r.stays_ended() && r.succeeded()))
        })
        .map(|(_, c)| c.name.as_str())
        .collect();
    if unready.is_empty() {
        return ConditionStatus::of(true, "", String::new());
    }
    ConditionStatus::of(
        false,
        "ContainersNotReady",
        format!("containers with unready status: [{}]", unready.join(" ")),
    )
}

fn ready(pod: &Pod, list: &[PodCondition], containers_ready: ConditionStatus) -> ConditionStatus {
    if !containers_ready.is_true {
        return containers_ready;
    }
    let gates = pod
        .spec
        .as_ref()
        .and_then(|s| s.readiness_gates.as_deref())
        .unwrap_or_default();
    let messages: Vec<String> = gates
        .iter()
        .filter_map(|gate| {
            let name = &gate.condition_type;
            match list.iter().find(|c| &c.type_ == name) {
                None => Some(format!(
                    "corresponding condition of pod readiness gate \"{name}\" does not exist."
                )),
                Some(c) if c.status != "True" => Some(format!(
                    "the status of pod readiness gate \"{name}\" is not \"True\", but {}",
                    c.status
                )),
                Some(_) => None,
            }
        })
        .collect();
    ConditionStatus::of(
        messages.is_empty(),
        if messages.is_empty() {
            ""
        } else {
            "ReadinessGatesNotReady"
        },
        messages.join(", "),
    )
}
