//! Keeps the times that a pod's status has reported, which a step of the cluster time would otherwise rewrite.

use k8s_openapi::api::core::v1::{ContainerStatus, PodStatus};

pub fn keep(status: &mut PodStatus, reported: &PodStatus) {
    if status.start_time.is_some() && reported.start_time.is_some() {
        status.start_time.clone_from(&reported.start_time);
    }

    for (new, old) in [
        (
            &mut status.init_container_statuses,
            &reported.init_container_statuses,
        ),
        (&mut status.container_statuses, &reported.container_statuses),
        (
            &mut status.ephemeral_container_statuses,
            &reported.ephemeral_container_statuses,
        ),
    ] {
        for (new, old) in new.iter_mut().flatten().zip(old.iter().flatten()) {
            keep_of_container(new, old);
        }
    }
}

fn keep_of_container(new: &mut ContainerStatus, old: &ContainerStatus) {
    let is_same_run =
        new.container_id == old.container_id && new.restart_count == old.restart_count;
    for state in new.state.iter_mut().chain(&mut new.last_state) {
        for reported in old.state.iter().chain(&old.last_state) {
            if is_same_run && state.running.is_some() && reported.running.is_some() {
                state.running.clone_from(&reported.running);
            }
            if let (Some(end), Some(reported)) = (&mut state.terminated, &reported.terminated)
                && end.container_id.is_some()
                && (&end.container_id, &end.reason) == (&reported.container_id, &reported.reason)
            {
                end.started_at.clone_from(&reported.started_at);
                end.finished_at.clone_from(&reported.finished_at);
            }
        }
    }
}

/// After a power cut the sandbox is back before the first report, so its condition would keep the time of the old one.
pub fn date_new_sandbox(status: &mut PodStatus) {
    let containers = status
        .init_container_statuses
        .iter()
        .chain(&status.container_statuses)
        .flatten();
    let lost = containers
        .flat_map(|container| container.state.iter().chain(&container.last_state))
        .filter_map(|state| state.terminated.as_ref())
        .filter(|end| end.reason.as_deref() == Some("Unknown"))
        .filter_map(|end| end.finished_at.clone())
        .max();

    let mut conditions = status.conditions.iter_mut().flatten();
    if let Some(sandbox) =
        conditions.find(|condition| condition.type_ == "PodReadyToStartContainers")
    {
        sandbox.last_transition_time = sandbox.last_transition_time.take().max(lost);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_lost_container_renews_the_time_of_the_sandbox() {
        let before = "2026-01-01T00:00:00Z";
        let after = "2026-01-02T00:00:00Z";
        for (reason, want) in [("Unknown", after), ("Error", before)] {
            let mut status: PodStatus = serde_json::from_value(json!({
                "conditions": [{"type": "PodReadyToStartContainers", "lastTransitionTime": before}],
                "containerStatuses": [{"lastState": {"terminated": {"reason": reason, "finishedAt": after}}}],
            }))
            .unwrap();

            date_new_sandbox(&mut status);
            assert_eq!(json!(status)["conditions"][0]["lastTransitionTime"], want);
        }
    }
}
