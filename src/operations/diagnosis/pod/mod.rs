//! Finds the causes why a pod is not healthy: which checks apply, and in what order.

pub mod compose;
pub mod config;
mod container_exit;
pub mod containers;
mod deletion;
mod images;
pub mod pod_facts;
pub mod pod_failure;
pub mod probe_details;
mod problem;
mod readiness;
mod report;
pub mod scheduling;
pub mod storage;

pub use problem::{failing_pod, pod_problem};
pub use report::pod_report;

use super::cause::{Cause, PodFault};
use containers::{Container, Role, all_containers};
use coracle_client::status_texts::PULL_ADVANCES;
use coracle_object::json_fields::{Fields, boolean, list, present, text};
use coracle_object_status::assess;
use coracle_object_status::compose::{has_ended, is_completed};
use coracle_records::compose::PROJECT;
use coracle_records::compose_control::STOP;
use pod_facts::PodFacts;
use serde_json::Value;

/// The causes, the most immediate first; empty if nothing is wrong.
pub fn diagnose(facts: &PodFacts) -> Vec<Cause> {
    if present(&facts.pod, "/metadata/deletionTimestamp") {
        return deletion::causes(facts);
    }
    if finished(facts) {
        return Vec::new();
    }
    let phase = text(&facts.pod, "/status/phase");
    if phase == "Failed" {
        return failed_pod(facts);
    }
    if text(&facts.pod, "/spec/nodeName").is_empty() {
        let stranded = compose::stranded_pod(facts);
        return stranded.map_or_else(|| scheduling::causes(facts), |cause| vec![cause]);
    }
    let mut causes = scheduling::node_problems(facts);
    causes.extend(compose::stranded_pod(facts));
    if let Some(cause) = compose::ended_server(facts).or_else(|| compose::paused(facts)) {
        causes.push(cause);
        return causes;
    }
    let ready = text(facts.condition("Ready"), "/status") == "True";
    if ready && phase == "Running" {
        if assess("Pod", &facts.pod, facts.now).has_failed() {
            causes.extend(between_crashes(facts));
        }
        return causes;
    }
    causes.extend(storage::causes(facts));
    causes.extend(sandbox(facts));
    causes.extend(containers(facts));
    causes.extend(readiness::gates(facts));
    if causes.is_empty() {
        causes.push(starting(facts));
    }
    causes
}

/// The container that has restarted most.
fn between_crashes(facts: &PodFacts) -> Option<Cause> {
    let part = all_containers(&facts.pod)
        .into_iter()
        .max_by_key(Container::restarts)?;
    let end = part.last_exit()?;
    Some(Cause {
        problem: format!(
            "{} runs, but keeps exiting ({} restarts so far); its last run {}",
            part.description(),
            part.restarts(),
            container_exit::summary(end)
        ),
        ..container_exit::crash_loop(facts, &part)
    })
}

pub fn finished(facts: &PodFacts) -> bool {
    text(&facts.pod, "/status/phase") == "Succeeded"
        || is_completed(&facts.pod)
        || was_stopped(&facts.pod)
}

/// A person has stopped this pod of a Compose service, so its exit code is no failure.
pub fn was_stopped(pod: &Value) -> bool {
    text(pod, "/status/phase") == "Failed"
        && pod.field(["metadata", "annotations", STOP]).is_string()
}

/// Facts worth knowing that are no problem at present.
pub fn notes(facts: &PodFacts) -> Vec<String> {
    let mut notes = Vec::new();
    for part in all_containers(&facts.pod) {
        if part.restarts() > 0 && part.is_running() {
            let how = part.last_exit().map_or_else(String::new, |end| {
                format!("; the previous run {}", container_exit::summary(end))
            });
            notes.push(format!(
                "{} has restarted {} times{how}",
                part.description(),
                part.restarts()
            ));
        }
    }
    if boolean(&facts.pod, "/spec/hostNetwork")
        && text(&facts.pod, "/spec/dnsPolicy") == "ClusterFirst"
    {
        notes.push("with hostNetwork, it resolves the names of Services only if its dnsPolicy is ClusterFirstWithHostNet".to_owned());
    }
    if let Some(project) = facts.pod.field(["metadata", "labels", PROJECT]).as_str() {
        notes.push(format!(
            "this pod belongs to Compose project {project}: make lasting changes in its file"
        ));
    } else if let Some(owner) = list(&facts.pod, "/metadata/ownerReferences")
        .iter()
        .find(|owner| boolean(owner, "/controller"))
    {
        notes.push(format!(
            "this pod is managed by {}/{}: make lasting changes there",
            text(owner, "/kind"),
            text(owner, "/name")
        ));
    }
    notes
}

/// Causes for a pod in phase Failed.
fn failed_pod(facts: &PodFacts) -> Vec<Cause> {
    if let Some(cause) = pod_failure::cause(facts) {
        return vec![cause];
    }
    let mut causes: Vec<Cause> = all_containers(&facts.pod)
        .iter()
        .filter(|part| part.role != Role::Debug)
        .filter_map(|part| {
            let end = part.exit()?;
            (end["exitCode"] != 0).then(|| {
                container_exit::cause(facts, part, end, container_exit::AfterExit::Stopped)
            })
        })
        .collect();
    if causes.is_empty() {
        let reason = text(&facts.pod, "/status/reason");
        causes.push(
            Cause::new(format!("the pod has failed{}", in_parentheses(reason)))
                .said(text(&facts.pod, "/status/message"))
                .mend("a failed pod never restarts: delete it and create it again")
                .command(facts.command(&format!("delete pod {}", facts.name()))),
        );
    }
    causes
}

pub fn in_parentheses(reason: &str) -> String {
    if reason.is_empty() {
        String::new()
    } else {
        format!(" ({reason})")
    }
}

/// The node cannot create the pod's sandbox: its namespaces and network.
fn sandbox(facts: &PodFacts) -> Option<Cause> {
    if !nothing_started(facts) {
        return None;
    }
    let event = facts.event(
        &[
            "FailedCreatePodSandBox",
            "FailedCreatePodSandbox",
            "FailedSync",
            "NetworkNotReady",
        ],
        "",
    )?;
    Some(
        Cause::new("the node cannot set up the pod's namespaces and network")
            .said(text(event, "/message"))
            .mend("check the node's requirements (run this on the node)")
            .command("sudo coracle doctor"),
    )
}

/// Whether the pod may still wait for its volumes or its sandbox. Once a container is tried, events about these are out of date.
pub fn nothing_started(facts: &PodFacts) -> bool {
    all_containers(&facts.pod).iter().all(|part| {
        let is_tried = part.waiting().is_some_and(|(reason, message)| {
            message == PULL_ADVANCES
                || !matches!(reason, "" | "ContainerCreating" | "PodInitializing")
        });
        // After a reboot, the pod needs its volumes and its sandbox again.
        let has_ended = part.role != Role::Init
            && part
                .exit()
                .is_some_and(|end| text(end, "/reason") != "Unknown");
        let has_failed_init = part.role == Role::Init
            && part
                .exit()
                .is_some_and(|end| text(end, "/reason") == "Error");
        !is_tried && !part.is_running() && !has_ended && !has_failed_init
    })
}

fn containers(facts: &PodFacts) -> Vec<Cause> {
    let parts = all_containers(&facts.pod);
    // The other containers wait until the init containers are done.
    let blocked = parts
        .iter()
        .position(|part| matches!(part.role, Role::Init | Role::Sidecar) && !init_done(part));
    let due: Vec<&Container> = match blocked {
        Some(first) => parts.iter().take(first + 1).collect(),
        None => parts
            .iter()
            .filter(|part| part.role != Role::Debug)
            .collect(),
    };
    let mut causes = Vec::new();
    for part in due {
        let mut found = container(facts, part).map(|cause| cause.in_container(part.name));
        if let (Role::Init, Some(cause), true) = (part.role, found.as_mut(), blocked.is_some()) {
            cause.because.insert(
                0,
                "the pod's containers start after its init containers have succeeded".to_owned(),
            );
        }
        causes.extend(found);
    }
    causes
}

/// Whether the containers after this init container may start.
fn init_done(part: &Container) -> bool {
    match part.role {
        Role::Sidecar => boolean(part.status, "/started"),
        _ => part.exit().is_some_and(|end| end["exitCode"] == 0),
    }
}

fn container(facts: &PodFacts, part: &Container) -> Option<Cause> {
    if let Some((reason, message)) = part.waiting() {
        return waiting(facts, part, reason, message);
    }
    if part.is_running() {
        return match part.role {
            Role::Init => Some(
                Cause::new(format!("{} is still running", part.description()))
                    .mend("wait, or read its log")
                    .command(part.logs(facts, false)),
            ),
            _ => readiness::cause(facts, part),
        };
    }
    let end = part.exit()?;
    let has_ended = has_ended(&facts.pod, part.status);
    if end["exitCode"] == 0 && (part.role == Role::Init || has_ended) {
        return None;
    }
    let after = if !has_ended && restarts(facts, part, end) {
        container_exit::AfterExit::Restarts
    } else {
        container_exit::AfterExit::Stopped
    };
    Some(container_exit::cause(facts, part, end, after))
}

/// Whether the container restarts after this exit.
fn restarts(facts: &PodFacts, part: &Container, end: &Value) -> bool {
    let own = text(part.spec, "/restartPolicy");
    let policy = if own.is_empty() {
        text(&facts.pod, "/spec/restartPolicy")
    } else {
        own
    };
    match policy {
        "Never" => false,
        "OnFailure" => end["exitCode"] != 0,
        _ => true,
    }
}

fn waiting(facts: &PodFacts, part: &Container, reason: &str, message: &str) -> Option<Cause> {
    match reason {
        "ErrImagePull"
        | "ImagePullBackOff"
        | "ErrImageNeverPull"
        | "InvalidImageName"
        | "ImageInspectError"
        | "RegistryUnavailable"
        | "SignatureValidationFailed" => {
            let fault = match reason {
                "InvalidImageName" => PodFault::ImageNameInvalid,
                "ImageInspectError" | "SignatureValidationFailed" => PodFault::Other,
                _ => PodFault::ImageMissing,
            };
            let cause = images::cause(facts, part, reason, message).with_fault(fault);
            Some(compose::with_recorded_image(facts, part, cause))
        }
        "CreateContainerConfigError" => Some(config::cause(facts, part, message)),
        "CrashLoopBackOff" => Some(container_exit::crash_loop(facts, part)),
        "PostStartHookError" => Some(readiness::post_start_failure(facts, part, message)),
        "RunContainerError" | "CreateContainerError" | "StartError" => {
            Some(config::start_failure(facts, part, reason, message))
        }
        "ContainerCreating" | "PodInitializing" | "" => creating(facts, part, message),
        _ => Some(
            Cause::new(format!("{} is waiting: {reason}", part.description()))
                .said(message)
                .mend("read its events")
                .command(facts.command(&format!("describe pod {}", facts.name()))),
        ),
    }
}

/// A container that is being created; the only known cause is a running image pull.
fn creating(facts: &PodFacts, part: &Container, message: &str) -> Option<Cause> {
    let progress = if message == PULL_ADVANCES {
        "and data is arriving".to_owned()
    } else {
        let when = |event: &Value| crate::pod::pod_facts::last_seen(event).to_owned();
        let pulling = facts.event(&["Pulling"], part.name)?;
        let done = facts.event(&["Pulled", "Failed"], part.name);
        if done.is_some_and(|done| when(done) >= when(pulling)) {
            return None;
        }
        format!(
            "for {} so far",
            coracle_object::time::age(&when(pulling), facts.now)
        )
    };
    Some(
        Cause::new(format!(
            "the image {} of {} is being pulled, {progress}",
            part.image(),
            part.description()
        ))
        .mend("wait; the speed depends on the network and the disk")
        .command(facts.command(&format!("events --for pod/{} -w", facts.name()))),
    )
}

/// The pod is not ready and no check found a cause.
fn starting(facts: &PodFacts) -> Cause {
    let node = text(&facts.pod, "/spec/nodeName");
    let has_hook =
        |part: &Container| !part.is_ready() && present(part.spec, "/lifecycle/postStart");
    if let Some(part) = all_containers(&facts.pod).into_iter().find(has_hook)
        && facts.event(&["Started"], part.name).is_some()
    {
        return Cause::new(format!(
            "{} waits for its postStart hook",
            part.description()
        ))
        .mend("make the hook end; the container counts as running only then");
    }

    let condition = facts.condition("Ready");
    Cause::new(
        if list(&facts.pod, "/status/containerStatuses").is_empty() {
            format!("node {node} has not started the pod yet")
        } else {
            "it is still starting; no error is known".to_owned()
        },
    )
    .said(text(condition, "/message"))
    .mend("wait and watch its events; if there are none, check the node")
    .command(facts.command(&format!("events --for pod/{} -w", facts.name())))
    .command(format!("coracle describe node {node}"))
}
