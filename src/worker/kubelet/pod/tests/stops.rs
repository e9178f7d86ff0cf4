//! Deletion, deadlines, hooks and other stops of containers.

use super::simulation::Simulation;
use crate::pod::phase::Phase;
use crate::pod::record::StopProgress;
use serde_json::json;

#[test]
fn deletion_stops_then_kills_then_confirms() {
    let mut simulation = Simulation::new(json!({"containers": [{"name": "a"}, {"name": "b"}]}));
    simulation.settle();
    simulation.take_actions();
    simulation.delete(30);
    assert_eq!(simulation.settle(), Some(simulation.now_ms + 30_000));
    assert_eq!(simulation.take_actions(), "stop a, stop b");
    simulation.exit_container("a", 143);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "");
    // A second deletion shortens the grace.
    simulation.delete(5);
    let deadline = simulation.now_ms + 5_000;
    assert_eq!(simulation.settle(), Some(deadline));
    simulation.now_ms = deadline;
    simulation.settle();
    assert_eq!(simulation.take_actions(), "kill b");
    simulation.exit_container("b", 137);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "remove sandbox, clean, delete");
    assert_eq!(simulation.phase(), Phase::Failed);
    simulation.state.deleted = true;
    simulation.settle();
    assert_eq!(simulation.take_actions(), "exit");
}

#[test]
fn a_container_that_outlives_sigkill_goes_with_its_sandbox() {
    let mut simulation = Simulation::new(json!({"containers": [{"name": "a"}]}));
    simulation.settle();
    simulation.take_actions();
    simulation.delete(3);
    for expected in ["stop a", "kill a"] {
        simulation.now_ms = simulation.settle().unwrap();
        assert_eq!(simulation.take_actions(), expected);
    }
    simulation.settle();
    assert_eq!(simulation.take_actions(), "remove sandbox, clean, delete");
}

#[test]
fn deletion_during_init_and_of_a_pod_that_never_ran() {
    let mut simulation =
        Simulation::new(json!({"initContainers": [{"name": "i"}], "containers": [{"name": "a"}]}));
    simulation.settle();
    simulation.take_actions();
    // Even with a grace period of 0 there are two seconds.
    simulation.delete(0);
    assert_eq!(simulation.settle(), Some(simulation.now_ms + 2_000));
    assert_eq!(simulation.take_actions(), "stop i");
    simulation.now_ms += 2_000;
    simulation.settle();
    assert_eq!(simulation.take_actions(), "kill i");
    simulation.exit_container("i", 137);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "remove sandbox, clean, delete");
    let mut world = Simulation::new(json!({"containers": [{"name": "a"}]}));
    world.delete(30);
    world.settle();
    assert_eq!(world.take_actions(), "clean, delete");
    assert_eq!(world.phase(), Phase::Failed);
}

#[test]
fn a_pod_removed_by_force_is_stopped_and_cleaned() {
    let mut simulation = Simulation::new(
        json!({"terminationGracePeriodSeconds": 30, "containers": [{"name": "a"}]}),
    );
    simulation.settle();
    simulation.take_actions();
    simulation.pod.metadata.deletion_grace_period_seconds = Some(0);
    simulation.state.deleted = true;
    assert_eq!(simulation.settle(), Some(simulation.now_ms + 2_000));
    assert_eq!(simulation.take_actions(), "stop a");
    simulation.exit_container("a", 0);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "remove sandbox, clean, exit");
}

#[test]
fn the_active_deadline_ends_a_pod() {
    let mut simulation =
        Simulation::new(json!({"activeDeadlineSeconds": 1100, "containers": [{"name": "a"}]}));
    assert_eq!(simulation.settle(), Some(1_100_000));
    simulation.take_actions();
    simulation.now_ms = 1_100_000;
    simulation.settle();
    assert_eq!(simulation.take_actions(), "stop a");
    // The phase changes only when nothing is running any more.
    assert_eq!(simulation.phase(), Phase::Running);
    simulation.exit_container("a", 143);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "remove sandbox");
    assert_eq!(
        simulation.state.failure.as_ref().unwrap().reason,
        "DeadlineExceeded"
    );
    assert_eq!(simulation.phase(), Phase::Failed);
}

#[test]
fn pre_stop_hooks_count_within_the_grace() {
    let hook = json!({"preStop": {"exec": {"command": ["x"]}}});
    let mut simulation =
        Simulation::new(json!({"containers": [{"name": "a", "lifecycle": hook}, {"name": "b"}]}));
    simulation.settle();
    simulation.take_actions();
    simulation.delete(30);
    let deadline = simulation.now_ms + 30_000;
    assert_eq!(simulation.settle(), Some(deadline));
    assert_eq!(simulation.take_actions(), "hook a, stop b");
    simulation.now_ms += 10_000;
    simulation.record("a").stop = StopProgress::SignalDue;
    assert_eq!(simulation.settle(), Some(deadline));
    assert_eq!(simulation.take_actions(), "stop a");
    simulation.now_ms = deadline;
    simulation.settle();
    assert_eq!(simulation.take_actions(), "kill a, kill b");

    // A hanging hook is aborted at the end of the grace period; after the signal there are two seconds more.
    let mut world = Simulation::new(json!({"containers": [{"name": "a", "lifecycle": hook}]}));
    world.settle();
    world.take_actions();
    world.delete(5);
    world.settle();
    assert_eq!(world.take_actions(), "hook a");
    world.now_ms += 5_000;
    assert_eq!(world.settle(), Some(world.now_ms + 2_000));
    assert_eq!(world.take_actions(), "stop a");
    world.now_ms += 2_000;
    world.settle();
    assert_eq!(world.take_actions(), "kill a");
}

#[test]
fn one_container_ends_while_the_others_go_on() {
    let mut simulation = Simulation::new(json!({
        "restartPolicy": "Never", "containers": [{"name": "a", "image": "one"}, {"name": "b", "image": "one"}]
    }));
    simulation.settle();
    simulation.take_actions();
    let now_ms = simulation.now_ms;
    simulation
        .record("a")
        .request_stop("why".to_string(), 30, now_ms);
    assert_eq!(simulation.settle(), Some(now_ms + 30_000));
    assert_eq!(simulation.take_actions(), "stop a");
    simulation.exit_container("a", 143);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "");
    assert!(simulation.state.containers["b"].is_running());

    // A changed image restarts the container whatever the policy.
    simulation.pod.spec.as_mut().unwrap().containers[1].image = Some("two".to_string());
    simulation.settle();
    assert_eq!(simulation.take_actions(), "stop b");
    assert_eq!(
        simulation.record("b").ending.as_ref().unwrap().message,
        "Container b definition changed, will be restarted"
    );
    simulation.exit_container("b", 143);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "remove b.0, start b.1");
}

#[test]
fn the_status_waits_briefly_for_the_restart_of_an_edited_container() {
    use crate::pod::report_delay::delayed_until;

    let mut simulation = Simulation::new(json!({"containers": [{"name": "a", "image": "one"}]}));
    simulation.settle();
    assert_eq!(delayed_until(&simulation.state, 0, 0), Some(250));
    assert_eq!(delayed_until(&simulation.state, 0, 250), None);

    simulation.pod.spec.as_mut().unwrap().containers[0].image = Some("two".to_string());
    simulation.settle();
    simulation.exit_container("a", 143);
    assert_eq!(delayed_until(&simulation.state, 0, 250), Some(3_000));
    assert_eq!(delayed_until(&simulation.state, 0, 3_000), None);

    simulation.settle();
    assert_eq!(delayed_until(&simulation.state, 0, 250), None);
}

mod properties {
    use super::{Phase, Simulation, StopProgress};
    use proptest::prelude::*;
    use serde_json::json;

    const NAMES: [&str; 5] = ["s", "i", "a", "b", "t"];

    proptest! {
        /// Whatever containers do and users request, a deleted pod terminates and starts nothing after the deletion. No
        /// container waits for a sidecar to stop first, and no hook blocks the termination.
        #[test]
        fn deletion_always_ends(
            policy in prop::sample::select(vec!["Always", "OnFailure", "Never"]),
            steps in prop::collection::vec((0_usize..5, 0_i32..5, 0_i64..400_000), 0..30),
        ) {
            let hook = json!({"preStop": {"exec": {"command": ["x"]}}});
            let mut simulation = Simulation::new(json!({
                "restartPolicy": policy,
                "initContainers": [
                    {"name": "s", "restartPolicy": "Always", "lifecycle": hook}, {"name": "i"}, {"name": "t", "restartPolicy": "Always"}
                ],
                "containers": [{"name": "a", "restartPolicy": "OnFailure"}, {"name": "b", "lifecycle": hook}]
            }));
            simulation.settle();
            for (which, code, pause_ms) in steps {
                let name = NAMES[which];
                simulation.now_ms += pause_ms;
                let now_ms = simulation.now_ms;
                if simulation.state.containers[name].is_running() {
                    match code {
                        3 => simulation.record(name).request_stop("why".to_string(), 5, now_ms),
                        4 => simulation.record(name).post_start = true,
                        code => simulation.exit_container(name, code),
                    }
                }
                simulation.settle();
            }
            simulation.take_actions();
            simulation.delete(30);
            // Enough time for the sidecars to stop one after the other.
            for _ in 0..3 {
                simulation.settle();
                simulation.now_ms += 30_000;
                simulation.settle();
                simulation.now_ms += 2_000;
                simulation.settle();
                for name in NAMES {
                    if simulation.state.containers[name].is_running() {
                        let is_killed = matches!(simulation.state.containers[name].stop, StopProgress::Killed { .. });
                        prop_assert!(is_killed, "{}", name);
                        simulation.exit_container(name, 137);
                    }
                }
            }
            simulation.settle();
            let actions = simulation.take_actions();
            prop_assert!(actions.contains("clean, delete"), "{}", actions);
            prop_assert!(!actions.contains("start"), "{}", actions);
            prop_assert!(matches!(simulation.phase(), Phase::Succeeded | Phase::Failed | Phase::Pending));
        }
    }
}
