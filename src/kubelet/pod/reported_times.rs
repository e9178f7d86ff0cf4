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
