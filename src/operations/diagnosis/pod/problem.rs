//! Makes a problem of a pod's cause.

use super::containers::{Container, all_containers};
use super::diagnose;
use super::pod_facts::PodFacts;
use crate::cause::Cause;
use crate::problem::{Code, FailingPod, ObjectName, Problem, Severity};
use coracle_object::json_fields::text;
use coracle_object_status::{assess, compose};
use serde_json::Value;

/// What keeps this pod from working. `None`: it works, has ended as it should, or still has time.
pub fn pod_problem(facts: &PodFacts) -> Option<Problem> {
    let assessment = assess("Pod", &facts.pod, facts.now);
    let severity = if assessment.has_failed() {
        Severity::Act
    } else if assessment.is_delayed {
        Severity::Watch
    } else {
        return None;
    };

    let cause = diagnose(facts).into_iter().next()?;
    let object = ObjectName::new("Pod", facts.namespace(), facts.name());
    Some(Problem {
        pod: Some(failing_pod(&facts.pod, &cause)),
        ..Problem::new(Code::PodsNotReady, severity, object, cause)
    })
}

/// `cause` is the pod's first.
pub fn failing_pod(pod: &Value, cause: &Cause) -> FailingPod {
    let containers = all_containers(pod);
    let has_run = |container: &Container| container.is_running() || container.last_exit().is_some();
    let has_log = match &cause.container {
        Some(name) => containers
            .iter()
            .any(|container| container.name == name && has_run(container)),
        None => containers.iter().any(has_run),
    };

    let options = compose::options(pod).zip(cause.container.as_ref());
    let service = options.and_then(|(mut options, name)| options.containers.remove(name));
    FailingPod {
        namespace: text(pod, "/metadata/namespace").to_owned(),
        name: text(pod, "/metadata/name").to_owned(),
        cause: cause.fault,
        container: cause.container.clone().filter(|_| containers.len() > 1),
        service: service.map(|options| options.service),
        has_log,
    }
}
