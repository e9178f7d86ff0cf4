//! Starts and restarts of containers.

use super::simulation::{Simulation, pod, run, sandbox};
use crate::pod::decide::{decide, is_complete};
use crate::pod::phase::Phase;
use crate::pod::record::{Blocked, ImageState, Run};
use crate::pod::restart::RestartPolicy;
use crate::pod::state::{PodState, Volumes};
use crate::pod::status::{END_SHOWN_MS, PULL_ERROR_SHOWN_MS};
use coracle_runtime::ContainerState;
use serde_json::json;

#[test]
fn init_containers_in_order_then_all_containers() {
    let mut simulation = Simulation::new(json!({
        "initContainers": [{"name": "i1"}, {"name": "i2"}], "containers": [{"name": "a"}, {"name": "b"}]
    }));
    simulation.settle();
    assert_eq!(simulation.take_actions(), "sandbox, start i1.0");
    assert_eq!(simulation.phase(), Phase::Pending);
    simulation.exit_container("i1", 0);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "start i2.0");
    simulation.exit_container("i2", 1);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "remove i2.0, start i2.1");
    simulation.exit_container("i2", 0);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "start a.0, start b.0");
    assert_eq!(simulation.phase(), Phase::Running);
}

#[test]
fn a_failed_init_container_ends_a_pod_that_never_restarts() {
    let mut simulation = Simulation::new(json!({
        "restartPolicy": "Never", "initContainers": [{"name": "i"}], "containers": [{"name": "a"}]
    }));
    simulation.settle();
    simulation.exit_container("i", 2);
    simulation.settle();
    assert_eq!(
        simulation.take_actions(),
        "sandbox, start i.0, remove sandbox"
    );
    assert_eq!(simulation.phase(), Phase::Failed);
}

#[test]
fn restart_policies() {
    for (policy, code, restarts, expected) in [
        ("Always", 0, true, Phase::Running),
        ("Always", 1, true, Phase::Running),
        ("OnFailure", 0, false, Phase::Succeeded),
        ("OnFailure", 1, true, Phase::Running),
        ("Never", 0, false, Phase::Succeeded),
        ("Never", 1, false, Phase::Failed),
    ] {
        let mut simulation =
            Simulation::new(json!({"restartPolicy": policy, "containers": [{"name": "a"}]}));
        simulation.settle();
        simulation.take_actions();
        simulation.exit_container("a", code);
        simulation.settle();
        let done = if restarts {
            "remove a.0, start a.1"
        } else {
            "remove sandbox"
        };
        assert_eq!(simulation.take_actions(), done, "{policy} {code}");
        assert_eq!(simulation.phase(), expected, "{policy} {code}");
    }
}

#[test]
fn crash_loops_back_off_and_reset() {
    let mut simulation = Simulation::new(json!({"containers": [{"name": "a"}]}));
    simulation.settle();
    simulation.exit_container("a", 1);
    simulation.settle();
    assert_eq!(
        simulation.take_actions(),
        "sandbox, start a.0, remove a.0, start a.1"
    );
    for delay_s in [10, 20, 40, 80, 160, 300, 600] {
        simulation.exit_container("a", 1);
        assert_eq!(simulation.settle(), Some(simulation.now_ms + END_SHOWN_MS));
        simulation.now_ms += END_SHOWN_MS;
        let left_ms = delay_s * 1000 - END_SHOWN_MS;
        assert_eq!(simulation.settle(), Some(simulation.now_ms + left_ms));
        assert_eq!(simulation.take_actions(), "");
        assert_eq!(simulation.phase(), Phase::Running);
        simulation.now_ms += left_ms;
        simulation.settle();
        assert!(simulation.take_actions().contains("start a."));
    }
    simulation.now_ms += 601_000;
    simulation.exit_container("a", 1);
    assert_eq!(simulation.settle(), None);
    assert!(simulation.take_actions().contains("start a."));
}

#[test]
fn a_dead_sandbox_is_replaced_by_policy() {
    for (policy, done, expected) in [
        ("Always", "sandbox, start i.1, start a.1", Phase::Running),
        ("OnFailure", "sandbox, start i.1, start a.1", Phase::Running),
        ("Never", "", Phase::Failed),
    ] {
        let mut simulation = Simulation::new(json!({
            "restartPolicy": policy, "initContainers": [{"name": "i"}], "containers": [{"name": "a"}]
        }));
        simulation.settle();
        simulation.exit_container("i", 0);
        simulation.settle();
        simulation.take_actions();
        simulation.state.observe(None, simulation.now_ms);
        simulation.settle();
        if policy != "Never" {
            simulation.exit_container("i", 0);
            simulation.settle();
        }
        assert_eq!(simulation.take_actions(), done, "{policy}");
        assert_eq!(simulation.phase(), expected, "{policy}");
        let ended = simulation.state.containers["a"]
            .previous
            .clone()
            .or(simulation.state.containers["a"].ended().cloned());
        assert_eq!(ended.unwrap().exit.code, 255, "{policy}");
    }
}

#[test]
fn back_offs_delay_the_start() {
    let mut simulation = Simulation::new(json!({"containers": [{"name": "a"}]}));
    simulation.state.volumes = Volumes::Retry {
        at_ms: simulation.now_ms + 500,
        failures: 0,
    };
    assert_eq!(simulation.settle(), Some(simulation.now_ms + 500));
    simulation.now_ms += 500;
    simulation
        .state
        .containers
        .get_mut("a")
        .unwrap()
        .image_state = ImageState::Failed {
        reason: "ErrImagePull",
        message: "no".to_string(),
        failed_ms: simulation.now_ms,
        retry_ms: simulation.now_ms + 10_000,
    };
    assert_eq!(
        simulation.settle(),
        Some(simulation.now_ms + PULL_ERROR_SHOWN_MS)
    );
    simulation.now_ms += 10_000;
    simulation.state.containers.get_mut("a").unwrap().blocked = Some(Blocked {
        reason: "CreateContainerConfigError",
        message: "configmap \"x\" not found".to_string(),
        retry_ms: simulation.now_ms + 10_000,
    });
    assert_eq!(simulation.settle(), Some(simulation.now_ms + 10_000));
    simulation.now_ms += 10_000;
    simulation.settle();
    assert_eq!(simulation.take_actions(), "sandbox, start a.0");
}

#[test]
fn a_running_container_is_adopted() {
    let mut pod = pod(json!({"containers": [{"name": "a"}]}));
    let reported = json!({"phase": "Running", "startTime": "2025-01-01T00:00:00Z", "containerStatuses": [{
        "name": "a", "image": "i", "imageID": "x", "ready": true, "restartCount": 3, "containerID": "coracle://a3",
        "state": {"running": {"startedAt": "2025-01-01T00:00:00Z"}},
        "lastState": {"terminated": {"exitCode": 7, "reason": "Error"}}}]});
    pod.status = Some(serde_json::from_value(reported).unwrap());
    let running = run(
        "a",
        3,
        ContainerState::Running {
            pid: 9,
            started_at_ms: 77,
        },
    );
    let state = PodState::restore(&pod, Some(&sandbox(vec![running])), Some("10.42.0.2"), 5);
    assert_eq!(state.containers["a"].attempt(), Some(3));
    assert!(state.containers["a"].is_running());
    assert_eq!(
        state.containers["a"].previous.as_ref().unwrap().exit.code,
        7
    );
    let decision = decide(&pod, &state, 5);
    assert!(decision.actions.is_empty(), "{decision:?}");

    // After a reboot nothing is running: the container restarts with one restart more, or stays down with Never.
    for (policy, complete) in [("Always", false), ("Never", true)] {
        pod.spec.as_mut().unwrap().restart_policy = Some(policy.to_string());
        let state = PodState::restore(&pod, None, None, 5);
        assert_eq!(state.containers["a"].next_attempt, 4);
        assert!(matches!(&state.containers["a"].run, Run::Ended(e) if e.exit.code == 255));
        assert_eq!(is_complete(&pod, &state), complete);
    }
    assert_eq!(RestartPolicy::of(&pod), RestartPolicy::Never);

    // A restart that was not reported yet counts too.
    let newer = run(
        "a",
        4,
        ContainerState::Running {
            pid: 9,
            started_at_ms: 99,
        },
    );
    let state = PodState::restore(&pod, Some(&sandbox(vec![newer])), Some("10.42.0.2"), 5);
    assert_eq!(state.containers["a"].attempt(), Some(4));
}

#[test]
fn one_exit_can_restart_all_containers() {
    let rules = json!([{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}]);
    let mut simulation = Simulation::new(json!({
        "restartPolicy": "Never", "initContainers": [{"name": "i"}],
        "containers": [
            {"name": "a", "lifecycle": {"preStop": {"sleep": {"seconds": 5}}}},
            {"name": "b", "restartPolicy": "Never", "restartPolicyRules": rules}
        ]
    }));
    simulation.settle();
    simulation.exit_container("i", 0);
    simulation.settle();
    assert_eq!(
        simulation.take_actions(),
        "sandbox, start i.0, start a.0, start b.0"
    );
    simulation.exit_container("b", 42);
    // Without a hook, and with two seconds of grace.
    assert_eq!(simulation.settle(), Some(simulation.now_ms + 2_000));
    assert_eq!(simulation.take_actions(), "stop a");
    simulation.exit_container("a", 143);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "reset, start i.1");
    assert_eq!(simulation.phase(), Phase::Running);
    simulation.exit_container("i", 0);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "start a.1, start b.1");
    let last = simulation.record("a").previous.clone().unwrap();
    assert_eq!(
        (last.exit.code, last.reason.as_str()),
        (137, "RestartingAllContainers")
    );
    // Other exit codes do not restart all.
    simulation.exit_container("b", 1);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "");
    simulation.exit_container("a", 0);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "remove sandbox");
    assert_eq!(simulation.phase(), Phase::Failed);
}

#[test]
fn a_sidecar_restarts_all_containers_unless_the_pod_has_finished() {
    let rules = json!([{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}]);
    for (exits, phase) in [
        ([("s", 42), ("a", 143)], Phase::Running),
        ([("a", 0), ("s", 42)], Phase::Succeeded),
    ] {
        let mut simulation = Simulation::new(json!({
            "restartPolicy": "Never", "containers": [{"name": "a"}],
            "initContainers": [{"name": "s", "restartPolicy": "Always", "restartPolicyRules": rules}]
        }));
        for (container, code) in exits {
            simulation.settle();
            simulation.now_ms += 100;
            simulation.exit_container(container, code);
        }
        assert_eq!(simulation.phase(), phase);

        simulation.settle();
        assert_eq!(simulation.record("a").is_running(), phase == Phase::Running);
    }
}

#[test]
fn repeated_restarts_of_all_containers_back_off() {
    let rules = json!([{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}]);
    let mut simulation = Simulation::new(
        json!({"containers": [{"name": "a", "restartPolicy": "Never", "restartPolicyRules": rules}]}),
    );
    simulation.settle();
    for _ in 0..2 {
        simulation.exit_container("a", 42);
        simulation.settle();
    }
    assert_eq!(
        simulation.take_actions(),
        "sandbox, start a.0, reset, start a.1, reset"
    );

    simulation.now_ms += 10_000;
    simulation.settle();
    assert_eq!(simulation.take_actions(), "start a.2");
}
