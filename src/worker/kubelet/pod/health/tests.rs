//! Tables of probe results and their effects.

use super::*;
use crate::pod::conditions::conditions;
use crate::pod::phase::Phase;
use crate::pod::record::Run;
use crate::pod::tests::simulation::Simulation;
use serde_json::json;

fn container(probes: serde_json::Value) -> Container {
    let mut value = json!({"name": "a"});
    json_patch::merge(&mut value, &probes);
    serde_json::from_value(value).unwrap()
}

fn health(probes: serde_json::Value) -> Health {
    Health::new(&checks(&container(probes)), RunInfo::default(), |_| 0.0)
}

/// Runs until `until_ms` with one result per attempt: `S+` is a successful startup probe, `L?` a liveness probe that
/// could not run. Returns each attempt with its second.
fn play(health: &mut Health, until_ms: i64, answers: &str) -> String {
    let mut answers = answers.split_whitespace();
    let mut log = Vec::new();
    while let Some(at) = health.next_ms().filter(|at| *at <= until_ms) {
        for kind in health.take_due(at) {
            let letter = kind.title().chars().next().unwrap();
            let answer = answers.next().unwrap_or("-+");
            assert!(
                answer.starts_with(letter) || answer.starts_with('-'),
                "{letter} at {at}, not {answer}"
            );
            log.push(format!("{letter}{}", at / 1000));
            let answer = match answer.chars().nth(1) {
                Some('+') => ProbeResult::Healthy,
                Some('-') => ProbeResult::Unhealthy,
                _ => ProbeResult::Unknown,
            };
            health.record(kind, answer, at);
        }
    }
    log.join(" ")
}

#[test]
fn defaults_are_upstreams() {
    let check = Check::of(Kind::Liveness, &Probe::default());
    assert_eq!(
        (
            check.initial_delay_ms,
            check.period_ms,
            check.success_threshold,
            check.failure_threshold
        ),
        (0, 10_000, 1, 3)
    );
}

#[test]
fn readiness_needs_its_first_success_and_falls_at_its_threshold() {
    let mut health = health(json!({"readinessProbe": {"periodSeconds": 2, "failureThreshold": 2}}));
    assert!(health.status().started && !health.status().ready);
    assert_eq!(play(&mut health, 0, "R+"), "R0");
    assert!(health.status().ready);
    assert_eq!(play(&mut health, 2_000, "R-"), "R2");
    assert!(health.status().ready, "one failure of two");
    play(&mut health, 4_000, "R-");
    assert!(!health.status().ready);
    play(&mut health, 6_000, "R+");
    assert!(health.status().ready);
    play(&mut health, 10_000, "R- R?");
    assert!(
        health.status().ready,
        "a try that could not be carried out does not count"
    );
    play(&mut health, 12_000, "R-");
    assert!(!health.status().ready, "nor does it break a row");
}

/// Probes a program that answers from `listens_ms` on. Returns the times of the attempts in its first two minutes.
fn attempts(health: &mut Health, listens_ms: i64) -> Vec<i64> {
    let mut times = Vec::new();
    while let Some(at) = health.next_ms().filter(|at| *at < 120_000) {
        for kind in health.take_due(at) {
            let answer = if at < listens_ms {
                ProbeResult::Unhealthy
            } else {
                ProbeResult::Healthy
            };
            health.record(kind, answer, at);
            times.push(at);
        }
    }
    times
}

#[test]
fn a_new_run_is_ready_soon_after_it_listens_and_then_keeps_its_period() {
    for kind in ["readinessProbe", "startupProbe"] {
        for listens_ms in [1, 300, 2_000, 11_000] {
            let mut health = health(json!({kind: {"tcpSocket": {"port": 80}}}));
            let mut times = attempts(&mut health, listens_ms);
            times.retain(|at| *at >= listens_ms);

            assert!(health.status().ready);
            assert!(times[0] <= 20 + listens_ms * 4 / 3, "{kind}: {times:?}");
            assert!(times[1..].iter().all(|at| at % 10_000 == 0), "{times:?}");
        }
    }
}

#[test]
fn extra_attempts_keep_the_initial_delay_and_the_time_to_start() {
    let probe = json!({"tcpSocket": {"port": 80}, "initialDelaySeconds": 5});
    let mut health = health(json!({"startupProbe": probe}));
    let times = attempts(&mut health, i64::MAX);
    assert_eq!((times[0], times.last()), (5_000, Some(&30_000)));
    assert_eq!(health.status().failed, Some(Kind::Startup));
}

#[test]
fn extra_attempts_are_few_and_only_for_cheap_probes_that_delay_a_start() {
    for (probes, expected) in [
        (
            json!({"readinessProbe": {"httpGet": {"port": 80}}}),
            30..=42,
        ),
        (
            json!({"readinessProbe": {"httpGet": {"port": 80}, "successThreshold": 2}}),
            12..=12,
        ),
        (json!({"readinessProbe": {"exec": {}}}), 12..=12),
        (json!({"livenessProbe": {"httpGet": {"port": 80}}}), 3..=3),
    ] {
        let count = attempts(&mut health(probes.clone()), i64::MAX).len();
        assert!(expected.contains(&count), "{probes}: {count}");
    }
}

#[test]
fn success_threshold() {
    let mut health = health(json!({"readinessProbe": {"periodSeconds": 1, "successThreshold": 3}}));
    play(&mut health, 1_000, "R+ R+");
    assert!(!health.status().ready);
    play(&mut health, 2_000, "R+");
    assert!(health.status().ready);
}

#[test]
fn startup_holds_the_others_back() {
    let mut health = health(json!({
        "startupProbe": {"periodSeconds": 3, "failureThreshold": 5},
        "livenessProbe": {"periodSeconds": 4},
        "readinessProbe": {"periodSeconds": 4, "initialDelaySeconds": 1},
    }));
    assert!(!health.status().started && !health.status().ready);
    assert_eq!(
        play(&mut health, 12_000, "S- S- S+ R- L+ R+"),
        "S0 S3 S6 R6 L8 R10 L12"
    );
    assert_eq!(
        health.status(),
        HealthStatus {
            attempt: 0,
            started: true,
            ready: true,
            ..HealthStatus::default()
        }
    );
}

#[test]
fn a_failed_startup_or_liveness_probe_is_reported_once() {
    let mut slow = health(json!({"startupProbe": {"periodSeconds": 1}, "livenessProbe": {}}));
    assert_eq!(play(&mut slow, 100_000, "S- S- S-"), "S0 S1 S2");
    assert_eq!(slow.status().failed, Some(Kind::Startup));
    assert!(slow.is_over());
    let mut dead = health(json!({
        "livenessProbe": {"periodSeconds": 1, "failureThreshold": 2},
        "readinessProbe": {"periodSeconds": 100},
    }));
    assert_eq!(
        play(&mut dead, 50_000, "L+ R+ L- L+ L- L-"),
        "L0 R0 L1 L2 L3 L4"
    );
    assert_eq!(dead.status().failed, Some(Kind::Liveness));
    assert!(dead.status().ready && !dead.is_over());
}

#[test]
fn delays_and_phases() {
    let probes = json!({
        "livenessProbe": {"periodSeconds": 10, "initialDelaySeconds": 7},
        "readinessProbe": {"periodSeconds": 10, "initialDelaySeconds": 7},
    });
    let list = checks(&container(probes));
    let mut fresh = Health::new(&list, RunInfo::default(), |_| 0.5);
    assert_eq!(play(&mut fresh, 20_000, ""), "R7 L15 R17");
    // Ticks are at 3, 13, 23…; the first attempt is at the first tick after the delay.
    let mut early = Health::new(&list, RunInfo::default(), |_| 0.3);
    assert_eq!(play(&mut early, 20_000, ""), "R7 L13 R17");
    // Adopted by a new kubelet process: the reported state stays valid, and attempts are spread.
    let adopted = RunInfo {
        attempt: 2,
        age_ms: 100_000,
        reported: Some((true, true)),
        start_period: None,
    };
    let mut adopted = Health::new(&list, adopted, |_| 0.5);
    assert!(adopted.status().ready);
    assert_eq!(play(&mut adopted, 106_000, "L+ R-"), "L105 R105");
    assert!(adopted.status().ready);
}

#[test]
fn an_adopted_run_skips_its_startup_probe() {
    let list = checks(&container(
        json!({"startupProbe": {}, "readinessProbe": {}}),
    ));
    let from = |reported| RunInfo {
        attempt: 0,
        age_ms: 5_000,
        reported,
        start_period: None,
    };
    let health = Health::new(&list, from(Some((true, false))), |_| 0.0);
    assert!(health.status().started && !health.status().ready);
    let health = Health::new(&list, from(Some((false, false))), |_| 0.0);
    assert!(!health.status().started);
}

#[test]
fn an_attempt_longer_than_its_period_is_followed_immediately() {
    let mut health = health(json!({"livenessProbe": {"periodSeconds": 2}}));
    assert_eq!(health.take_due(0), [Kind::Liveness]);
    assert_eq!(health.next_ms(), None);
    assert!(!health.is_over());
    health.record(Kind::Liveness, ProbeResult::Healthy, 5_000);
    assert_eq!(health.next_ms(), Some(5_000));
    assert_eq!(health.take_due(5_000), [Kind::Liveness]);
    health.record(Kind::Liveness, ProbeResult::Healthy, 5_100);
    assert_eq!(health.next_ms(), Some(7_000));
}

#[test]
fn while_the_pod_ends_only_readiness_goes_on() {
    let probes = json!({
        "startupProbe": {"periodSeconds": 1}, "livenessProbe": {"periodSeconds": 1},
        "readinessProbe": {"periodSeconds": 1, "failureThreshold": 1},
    });
    let mut health = health(probes);
    play(&mut health, 0, "S-");
    health.pod_terminating(500);
    assert!(health.status().started && !health.status().ready);
    assert_eq!(play(&mut health, 3_000, "R+ R- R-"), "R0 R1 R2");
    assert!(!health.status().ready);
    assert_eq!(health.status().failed, None);
}

#[test]
fn a_result_after_the_pods_end_restarts_nothing() {
    let mut health = health(json!({"livenessProbe": {"failureThreshold": 1}}));
    health.take_due(0);
    health.pod_terminating(1);
    health.record(Kind::Liveness, ProbeResult::Unhealthy, 2);
    assert_eq!(health.status().failed, None);
    assert!(health.is_over());
}

fn running(attempt: u32) -> ContainerRecord {
    ContainerRecord {
        run: Run::Running {
            attempt,
            id: String::new(),
            started_ms: 0,
        },
        ..ContainerRecord::default()
    }
}

#[test]
fn only_the_current_runs_status_counts() {
    let both = container(json!({"startupProbe": {}, "readinessProbe": {}}));
    let none = container(json!({}));
    let mut record = running(1);
    assert!(is_started(&none, &record) && is_ready(&none, &record));
    assert!(!is_started(&both, &record) && !is_ready(&both, &record));
    for (attempt, started, ready, expected) in [
        (1, true, true, (true, true)),
        (1, true, false, (true, false)),
        (1, false, false, (false, false)),
        (0, true, true, (false, false)),
    ] {
        record.health = Some(HealthStatus {
            attempt,
            started,
            ready,
            ..HealthStatus::default()
        });
        assert_eq!(
            (is_started(&both, &record), is_ready(&both, &record)),
            expected
        );
    }
    record.run = Run::Never;
    assert!(!is_started(&none, &record) && !is_ready(&none, &record));
}

#[test]
fn stopping_gives_the_probes_grace_or_the_pods_and_then_kills() {
    let pod = |spec| Pod {
        spec: serde_json::from_value(spec).unwrap(),
        ..Pod::default()
    };
    let own = container(
        json!({"livenessProbe": {"terminationGracePeriodSeconds": 5}, "startupProbe": {}}),
    );
    for (spec, kind, grace_ms) in [
        (json!({"containers": []}), Kind::Liveness, 5_000),
        (json!({"containers": []}), Kind::Startup, 30_000),
        (
            json!({"containers": [], "terminationGracePeriodSeconds": 0}),
            Kind::Startup,
            2_000,
        ),
    ] {
        assert_eq!(
            unhealthy(&pod(spec), &own, 0, kind, 1_000).deadline_ms,
            1_000 + grace_ms
        );
    }
}

#[test]
fn events_say_whether_a_restart_follows() {
    let of = |kind| Unhealthy {
        attempt: 0,
        kind,
        deadline_ms: 0,
    };
    assert_eq!(
        killing_message("web", &of(Kind::Liveness), true),
        "Container web failed liveness probe, will be restarted"
    );
    assert_eq!(
        killing_message("web", &of(Kind::Startup), false),
        "Container web failed startup probe"
    );
}

fn standing_of(simulation: &mut Simulation, container: &str, started: bool, failed: Option<Kind>) {
    let record = simulation.state.containers.get_mut(container).unwrap();
    record.health = Some(HealthStatus {
        attempt: record.attempt().unwrap(),
        started,
        ready: started,
        failed,
        has_been_unready: false,
    });
}

#[test]
fn a_sidecar_has_started_after_its_startup_probe() {
    let mut simulation = Simulation::new(json!({
        "initContainers": [
            {"name": "s", "restartPolicy": "Always", "startupProbe": {}, "readinessProbe": {}},
            {"name": "i"},
        ],
        "containers": [{"name": "a"}],
    }));
    simulation.settle();
    assert_eq!(simulation.take_actions(), "sandbox, start s.0");
    assert_eq!(simulation.phase(), Phase::Pending);
    standing_of(&mut simulation, "s", true, None);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "start i.0");
    simulation.exit_container("i", 0);
    simulation.settle();
    assert_eq!(simulation.take_actions(), "start a.0");
    // Not ready, it keeps the whole pod from being so.
    simulation
        .state
        .containers
        .get_mut("s")
        .unwrap()
        .health
        .as_mut()
        .unwrap()
        .ready = false;
    let now = crate::pod::status::time(0);
    let list = conditions(&simulation.pod, &simulation.state, simulation.phase(), &now);
    let ready = list.iter().find(|c| c.type_ == "ContainersReady").unwrap();
    assert_eq!(
        ready.message.as_deref(),
        Some("containers with unready status: [s]")
    );
}

#[test]
fn a_failed_check_stops_the_container_and_its_policy_restarts_it() {
    for (policy, code, expected) in [
        ("Always", 137, "start a.1"),
        // A clean exit after the stop signal still counts as a failure.
        ("OnFailure", 0, "start a.1"),
        ("Never", 137, "remove sandbox"),
    ] {
        let mut simulation = Simulation::new(json!({
            "restartPolicy": policy, "terminationGracePeriodSeconds": 5,
            "containers": [{"name": "a", "livenessProbe": {}}],
        }));
        simulation.settle();
        simulation.take_actions();
        let at_ms = simulation.now_ms;
        let failed = unhealthy(
            &simulation.pod,
            &simulation.pod.spec.as_ref().unwrap().containers[0],
            0,
            Kind::Liveness,
            at_ms,
        );
        simulation.state.containers.get_mut("a").unwrap().unhealthy = Some(failed);
        assert_eq!(simulation.settle(), Some(at_ms + 5_000));
        assert_eq!(simulation.take_actions(), "stop a");
        simulation.now_ms = at_ms + 5_000;
        simulation.settle();
        assert_eq!(simulation.take_actions(), "kill a");
        simulation.exit_container("a", code);
        simulation.settle();
        let actions = simulation.take_actions();
        assert!(actions.ends_with(expected), "{policy}: {actions}");
        assert!(failed.attempt == 0 && simulation.settle().is_none());
    }
}

#[test]
fn flapping_readiness_is_damped_until_it_is_steady() {
    let mut health = health(json!({"readinessProbe": {"periodSeconds": 1, "failureThreshold": 1}}));
    let mut probe = |result, second: i64| {
        health.record(Kind::Readiness, result, second * 1000);
        health.status().ready
    };

    let mut recoveries = 0;
    for second in (0..3100).step_by(2) {
        recoveries += u32::from(probe(ProbeResult::Healthy, second));
        assert!(!probe(ProbeResult::Unhealthy, second + 1));
    }
    assert_eq!(recoveries, 25);
    assert_eq!(
        (3100..3600).find(|second| probe(ProbeResult::Healthy, *second)),
        Some(3159)
    );
}

#[test]
fn a_service_is_checked_at_dockers_times() {
    let health = |length_ms| {
        let probes = json!({"readinessProbe": {"exec": {}, "periodSeconds": 30}});
        let from = RunInfo {
            start_period: Some(StartPeriod {
                length_ms,
                interval_ms: 5000,
            }),
            ..RunInfo::default()
        };
        Health::new(&checks(&container(probes)), from, |_| 0.0)
    };
    assert_eq!(play(&mut health(0), 61_000, "R- R+"), "R30 R60");
    assert_eq!(
        play(&mut health(12_000), 46_000, "R- R- R- R-"),
        "R5 R10 R15 R45"
    );
    assert_eq!(play(&mut health(60_000), 41_000, "R- R+ R+"), "R5 R10 R40");

    // Three failures make it unhealthy, and those of the start period do not count.
    for (until_ms, answers, expected) in [
        (46_000, "R- R- R- R-", false),
        (76_000, "R- R- R- R- R-", true),
    ] {
        let mut health = health(12_000);
        play(&mut health, until_ms, answers);
        assert_eq!(health.status().has_been_unready, expected);
    }
}
