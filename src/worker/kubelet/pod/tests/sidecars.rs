//! Sidecar containers.

use super::simulation::Simulation;
use crate::pod::phase::Phase;
use serde_json::json;

#[test]
fn sidecars_start_before_and_stop_after() {
    let mut simulation = Simulation::new(json!({
        "restartPolicy": "Never",
        "initContainers": [{"name": "s", "restartPolicy": "Always"}, {"name": "i"}], "containers": [{"name": "a"}]
    }));
    simulation.settle();
    assert_eq!(simulation.take_actions(), "sandbox, start s.0, start i.0");
    simulation.exit_container("i", 0);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "start a.0");
    simulation.exit_container("s", 1);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "remove s.0, start s.1");
    simulation.exit_container("a", 0);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "stop s");
    assert_eq!(simulation.phase(), Phase::Running);
    simulation.exit_container("s", 143);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "remove sandbox");
    assert_eq!(simulation.phase(), Phase::Succeeded);
}

#[test]
fn the_next_container_waits_for_a_sidecars_hook() {
    let mut simulation = Simulation::new(json!({
        "initContainers": [{"name": "s", "restartPolicy": "Always", "lifecycle": {"postStart": {}}}],
        "containers": [{"name": "a"}]
    }));
    simulation.settle();
    assert_eq!(simulation.take_actions(), "sandbox, start s.0");
    assert_eq!(simulation.phase(), Phase::Pending);
    simulation.record("s").post_start = false;
    simulation.settle();
    assert_eq!(simulation.take_actions(), "start a.0");
    assert_eq!(simulation.phase(), Phase::Running);
}

#[test]
fn sidecars_stop_last_and_in_reverse_order_of_their_start() {
    let mut simulation = Simulation::new(json!({
        "initContainers": [{"name": "z", "restartPolicy": "Always"}, {"name": "b", "restartPolicy": "Always"}],
        "containers": [{"name": "m"}]
    }));
    simulation.settle();
    assert_eq!(
        simulation.take_actions(),
        "sandbox, start z.0, start b.0, start m.0"
    );
    simulation.delete(30);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "stop m");
    simulation.exit_container("m", 0);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "stop b");
    simulation.exit_container("b", 0);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "stop z");
    simulation.now_ms += 30_000;
    simulation.settle();
    assert_eq!(simulation.take_actions(), "kill z");
}

#[test]
fn a_sidecar_that_ends_first_is_not_started_again_during_the_end() {
    let mut simulation = Simulation::new(json!({
        "initContainers": [{"name": "s", "restartPolicy": "Always"}], "containers": [{"name": "m"}]
    }));
    simulation.settle();
    simulation.take_actions();
    simulation.delete(30);
    simulation.settle();
    simulation.exit_container("s", 1);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "stop m");
    simulation.exit_container("m", 0);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "remove sandbox, clean, delete");
}
