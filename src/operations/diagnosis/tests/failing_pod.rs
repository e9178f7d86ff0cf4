//! The typed cause of a pod, and the container whose log explains it.

use super::*;
use crate::cause::PodFault;
use crate::pod::pod_problem;
use coracle_records::compose_control::STOP;

fn status_of(pod: &Value, name: &str) -> Value {
    let mut status = pod["status"]["containerStatuses"][0].clone();
    status["name"] = name.into();
    status
}

#[test]
fn a_problem_names_its_cause_and_its_container() {
    let second = pod(json!({
        "spec": {"containers": [{"name": "app"}, {"name": "side"}]},
        "status": {"phase": "Running", "containerStatuses": [status_of(&healthy(), "app"), status_of(&crashed(1, "Error"), "side")]},
    }));
    let init = pod(json!({
        "spec": {"initContainers": [{"name": "setup"}]},
        "status": {"initContainerStatuses": [status_of(&crashed(1, "Error"), "setup")],
            "containerStatuses": [status_of(&waiting("PodInitializing", ""), "app")]},
    }));

    #[rustfmt::skip]
    let table = [
        (crashed(1, "Error"), PodFault::Crashing, None, true),
        (crashed(137, "OOMKilled"), PodFault::OutOfMemory, None, true),
        (waiting("ImagePullBackOff", ""), PodFault::ImageMissing, None, false),
        (waiting("InvalidImageName", ""), PodFault::ImageNameInvalid, None, false),
        (over("Evicted", ""), PodFault::Other, None, false),
        (second, PodFault::Crashing, Some("side"), true),
        (init, PodFault::Crashing, Some("setup"), true),
    ];
    for (pod, cause, container, has_log) in table {
        let found = pod_problem(&facts(pod)).unwrap().pod.unwrap();
        assert_eq!(
            (found.cause, found.container.as_deref(), found.has_log),
            (cause, container, has_log)
        );
    }
    assert_eq!(pod_problem(&facts(healthy())), None);
}

#[test]
fn a_stopped_service_has_not_failed() {
    let mut pod = over("", "");
    pod["metadata"]["annotations"] = json!({STOP: "{}"});
    let facts = facts(pod);

    let report = pod_report(&facts, &diagnose(&facts));
    assert!(report.contains("was stopped"), "{report}");
}
