//! Tests of the site's decisions.

mod guards;
mod hub;
mod overlap;
mod simulation;

use super::choice::{BlockedReason, Situation, Standing};
use super::error::SiteError;
use super::judge::{Baseline, Fault, Judge, LAST_RUN, Observation, Pods};
use super::plan::{Plan, Survey, Wanted, is_skipped, must_be_replaced};
use super::state::{Nodes, Retry, State, Verdict};
use super::{Settings, delivery};
use coracle_channel::channel::{Channel, ImagePlatform, Release, SignedImage, Withdrawal};
use coracle_channel::pod_specs::{add_checksums, job_outline, name};
use coracle_channel::requests::Requests;
use serde_json::{Value, json};
use std::time::Duration;

fn release(number: u64) -> Release {
    Release {
        number,
        serial: number,
        share: 100,
        ready_within_seconds: 2,
        stable_for_seconds: 2,
        ..Release::default()
    }
}

/// Withdraws the newest release, and returns its number.
fn withdraw(channel: &mut Channel) -> u64 {
    let Release { number, serial, .. } = channel.releases.pop().unwrap();
    channel.withdrawn.push(Withdrawal { number, serial });
    number
}

fn situation(requests: &Value) -> Situation {
    Situation {
        channel: Some(Channel {
            releases: (1..=3).map(release).collect(),
            ..Channel::default()
        }),
        requests: Requests::of(&json!({"data": requests})),
        nodes: Nodes::new(),
        now: 0,
    }
}

#[test]
fn an_undone_release_is_tried_again_only_with_other_values() {
    let mut situation = situation(&json!({"pin": "2"}));
    let mut state = State::default();
    for (pin, verdict) in [
        (Some(2), Verdict::Keep),
        (None, Verdict::failed(String::new())),
    ] {
        situation.requests.pin = pin;
        let mut attempt = state.choose(&situation).unwrap();
        attempt.checksum = "wrong values".to_owned();
        state.begin(attempt, Vec::new());
        state.conclude(verdict, &[]);
        state.finish(&Plan::default());
    }
    assert!(state.choose(&situation).is_none());

    let table = json!({"role": coracle_channel::channel::Role::Sites, "content": coracle_channel::Blob::default(), "encodings": []});
    let channel = situation.channel.as_mut().unwrap();
    channel.releases[2]
        .files
        .push(serde_json::from_value(table).unwrap());
    state.observe(channel);
    let amended = state.choose(&situation).unwrap().release;
    assert!(!state.has_failed_with(&amended, &situation, "corrected values"));
    assert!(state.has_failed_with(&amended, &situation, "wrong values"));

    state.confirm_failure(&amended);
    assert!(state.choose(&situation).is_none());
}

#[test]
fn requests_lead_to_their_trials() {
    let mut state = State::default();
    for (requests, trials, undone) in [
        (json!({"pin": "2"}), &[2][..], None),
        (json!({}), &[3], Some(3)),
        (json!({"repair": "a"}), &[2], Some(3)),
        (json!({"repair": "a", "retry": "b"}), &[3, 2], Some(3)),
        (json!({"pin": "1", "repair": "a"}), &[1], None),
        (
            json!({"pin": "1", "repair": "a", "value.A": "1"}),
            &[1],
            None,
        ),
        (
            json!({"pin": "9", "repair": "a", "value.A": "1"}),
            &[],
            None,
        ),
    ] {
        let situation = situation(&requests);
        for expected in trials {
            let attempt = state.choose(&situation).unwrap();
            assert_eq!(attempt.release.number, *expected, "{requests}");
            state.begin(attempt, Vec::new());
            state.conclude(
                if *expected == 3 {
                    Verdict::failed(String::new())
                } else {
                    Verdict::Keep
                },
                &[],
            );
            state.finish(&Plan::default());
        }

        assert_eq!(state.choose(&situation), None, "{requests}");
        assert_eq!(
            state
                .failure(&situation.requests)
                .map(|failure| failure.number),
            undone
        );
        assert_eq!(
            state.blocked_reason(&situation),
            trials.is_empty().then_some(BlockedReason::UnknownPin(9))
        );
    }
}

#[test]
fn the_options_that_changed_last_count() {
    let [first, second] = ["/a", "/b"].map(|channel| Settings {
        channel: channel.to_owned(),
        ..Settings::default()
    });
    let nodes = Nodes::from([("a".to_owned(), true), ("b".to_owned(), true)]);
    let mut state = State::default();
    for (server, options) in [("a", &first), ("b", &second), ("a", &first)] {
        state.configure(server, options);
        state.elect(server, &nodes);
    }
    assert_eq!(
        (state.settings.as_ref(), &*state.follower),
        (Some(&second), "b")
    );

    state.unconfigure("b", &nodes);
    assert_eq!(state.settings, Some(first));
    state.unconfigure("a", &nodes);
    assert!(!state.is_active());
}

#[test]
fn boards_that_are_off_neither_fail_nor_pass_a_daemon_set() {
    let set = name("DaemonSet", "", "shop");
    let baseline = Baseline {
        objects: [set.clone()].into(),
        changed: [set.clone()].into(),
        restarted: [set.clone()].into(),
        ..Baseline::default()
    };
    let postponed = Some(Retry::WithNodes(["off".to_owned()].into()));

    for ([new, old, unready], is_faulty, expected) in [
        ([3, 0, 0], false, None),
        ([3, 0, 0], true, None),
        ([1, 0, 2], true, Some(Retry::Never)),
        ([1, 2, 0], true, postponed.clone()),
        ([0, 0, 0], false, postponed),
    ] {
        let seen = Observation {
            faults: Vec::from_iter(is_faulty.then(|| Fault::new(set.clone(), String::new()))),
            workloads: [(
                set.clone(),
                Pods {
                    new,
                    old,
                    unready,
                    stranded: 2,
                    ..Pods::default()
                },
            )]
            .into(),
            absent_nodes: ["off".to_owned()].into(),
            ..Observation::default()
        };
        let mut judge = Judge::new(&release(1), &baseline);
        let retry = match (0..9)
            .find_map(|_| judge.observe(&seen, Duration::from_secs(1)))
            .unwrap()
        {
            Verdict::Keep => None,
            Verdict::Undo { retry, .. } => Some(retry),
        };
        assert_eq!(retry, expected, "{seen:?}");
    }
}

#[test]
fn images_go_to_the_nodes_that_can_run_them() {
    let platform = ImagePlatform {
        architecture: "arm64".to_owned(),
        variant: String::new(),
        id: String::new(),
    };
    let image = SignedImage {
        name: "a.test/shop:1".to_owned(),
        digest: format!("sha256:{:064}", 0),
        platforms: vec![platform],
    };
    let release = Release {
        images: vec![image.clone()],
        ..release(1)
    };
    let nodes = ["amd64", "arm64"].map(|name| {
        let status = json!({"nodeInfo": {"architecture": name}, "conditions": [{"type": "Ready", "status": "True"}]});
        serde_json::from_value(json!({"metadata": {"name": name, "labels": {"cpu": name}}, "status": status})).unwrap()
    });

    for (kind, selector, is_possible) in [
        ("Deployment", Value::Null, true),
        ("Deployment", json!({"cpu": "amd64"}), false),
        ("DaemonSet", Value::Null, false),
        ("DaemonSet", json!({"cpu": "arm64"}), true),
    ] {
        let pod = json!({"nodeSelector": selector, "containers": [{"image": image.reference()}]});
        let workload =
            json!({"apiVersion": "apps/v1", "kind": kind, "spec": {"template": {"spec": pod}}});
        match delivery::needs(&release, &[workload], &nodes) {
            Ok(needs) => assert!(
                is_possible && needs.keys().eq(["arm64"]),
                "{kind} {selector}"
            ),
            Err(error) => assert!(
                !is_possible && matches!(error, SiteError::Architecture { .. }),
                "{kind} {error}"
            ),
        }
    }
}

#[test]
fn neither_silence_nor_the_loss_of_all_pods_is_a_success() {
    let set = name("DaemonSet", "", "shop");
    let seen = |old| Observation {
        workloads: [(
            set.clone(),
            Pods {
                old,
                ..Pods::default()
            },
        )]
        .into(),
        ..Observation::default()
    };
    let mut baseline = Baseline {
        restarted: [set.clone()].into(),
        ..Baseline::default()
    };
    baseline.record(seen(1));

    let judge = || Judge::new(&release(1), &baseline);
    let hour = Duration::from_hours(1);
    assert!(matches!(
        judge().observe(&seen(0), hour),
        Some(Verdict::Undo {
            retry: Retry::Never,
            ..
        })
    ));
    assert!(matches!(
        judge().not_observed("", hour),
        Some(Verdict::Undo {
            retry: Retry::At(_),
            ..
        })
    ));
}

/// Runs trials until the site rests, and returns their releases. Only `good` is kept.
fn trials(state: &mut State, situation: &Situation, good: u64) -> Vec<u64> {
    let next = || {
        state.observe(situation.channel.as_ref()?);
        let attempt = state.choose(situation)?;
        let number = attempt.release.number;
        let verdict = if number == good {
            Verdict::Keep
        } else {
            Verdict::failed(String::new())
        };

        state.begin(attempt, Vec::new());
        state.conclude(verdict, &[]);
        state.finish(&Plan::default());
        Some(number)
    };
    std::iter::from_fn(next).take(10).collect()
}

#[test]
fn a_request_repeats_only_the_target_and_the_running_release() {
    let mut state = State::default();
    for (requests, good, expected) in [
        (json!({}), 0, &[3][..]),
        (json!({"retry": "a"}), 1, &[3]),
        (json!({"retry": "a", "pin": "1"}), 1, &[1]),
        (json!({"retry": "b"}), 1, &[3, 1]),
        (json!({"retry": "b", "value.A": "1"}), 1, &[3, 1]),
        (json!({"retry": "c", "pin": "2"}), 2, &[2]),
    ] {
        assert_eq!(
            trials(&mut state, &situation(&requests), good),
            expected,
            "{requests}"
        );
    }
}

#[test]
fn a_withdrawn_release_with_a_bad_value_is_tried_once() {
    let mut state = State::default();
    trials(&mut state, &situation(&json!({})), 3);

    let mut pinned = situation(&json!({"pin": "3", "value.A": "bad"}));
    withdraw(pinned.channel.as_mut().unwrap());
    assert_eq!(trials(&mut state, &pinned, 0), [3]);
}

#[test]
fn a_withdrawal_ends_a_trial_unless_it_is_pinned() {
    let mut state = State::default();
    let mut now = situation(&json!({"pin": "3"}));
    state.begin(state.choose(&now).unwrap(), Vec::new());
    assert_eq!(state.standing(&situation(&json!({}))), Standing::Wanted);

    withdraw(now.channel.as_mut().unwrap());
    assert_ne!(state.standing(&now), Standing::Withdrawn);
    now.requests = Requests::default();
    assert_eq!(state.standing(&now), Standing::Withdrawn);
}

#[test]
fn a_bad_value_blocks_neither_a_release_nor_a_repair() {
    let mut state = State::default();
    trials(
        &mut state,
        &situation(&json!({"pin": "2", "value.A": "good"})),
        2,
    );

    for (requests, expected) in [
        (json!({"value.A": "bad"}), &["3 bad", "2 bad", "3 good"][..]),
        (
            json!({"value.A": "bad", "repair": "a"}),
            &["3 bad", "3 good"],
        ),
    ] {
        let situation = situation(&requests);
        for expected in expected {
            let attempt = state.choose(&situation).unwrap();
            assert_eq!(
                format!("{} {}", attempt.release.number, attempt.values["A"]),
                *expected
            );
            state.begin(attempt, Vec::new());
            let verdict = if expected.ends_with("good") {
                Verdict::Keep
            } else {
                Verdict::failed(String::new())
            };
            state.conclude(verdict, &[]);
            state.finish(&Plan::default());
        }

        assert_eq!(state.choose(&situation), None);
        assert!(state.failure(&situation.requests).is_some());
    }
}

#[test]
fn a_repair_that_waits_for_a_finalizer_blocks_no_release() {
    let mut state = State::default();
    trials(&mut state, &situation(&json!({"pin": "1"})), 1);

    let pinned = situation(&json!({"pin": "2"}));
    state.begin(state.choose(&pinned).unwrap(), Vec::new());
    state.await_finalizer("", Retry::Never);
    assert_eq!(trials(&mut state, &situation(&json!({})), 1), [3, 1]);
}

#[test]
fn a_clock_that_is_set_back_does_not_postpone_a_retry_for_years() {
    let situation = situation(&json!({"pin": "1"}));
    for (time, is_due) in [(0, true), (3600, false), (1 << 30, true)] {
        let mut state = State::default();
        state.fail(&state.choose(&situation).unwrap(), "", Retry::At(time));
        assert_eq!(state.choose(&situation).is_some(), is_due, "{time}");
    }
}

#[test]
fn an_inherited_job_runs_again_only_after_a_change() {
    let pod = json!({"volumes": [{"configMap": {"name": "sql"}}]});
    let mut live =
        json!({"apiVersion": "batch/v1", "kind": "Job", "spec": {"template": {"spec": pod}}});
    let [same, changed] = ["1", "2"].map(|script| {
        let mut objects = [
            live.clone(),
            json!({"kind": "ConfigMap", "metadata": {"name": "sql"}, "data": {"a": script}}),
        ];
        add_checksums(&mut objects, b"");
        objects[0].clone()
    });
    live["status"] = json!({"conditions": [{"type": "Complete", "status": "True"}]});

    let mut state = State::default();
    state.remember_jobs(&[job_outline(&live, &[])]);
    let wanted = vec![Wanted {
        object: same.clone(),
        live: None,
        predicted: None,
    }];
    let plan = Plan::new(
        &state,
        &release(1),
        Survey {
            wanted,
            ..Survey::default()
        },
    );
    assert!(plan.objects.is_empty());

    state.remember_jobs(&plan.skipped_jobs);
    assert!(is_skipped(&state, &release(2), &same, Some(&live)));
    assert!(!is_skipped(&state, &release(2), &changed, Some(&live)));
    assert!(must_be_replaced(&live, &changed));
}

#[test]
fn a_failed_run_counts_if_the_release_has_broken_its_cron_job() {
    let cron_job = name("CronJob", "", "report");
    let seen = Observation {
        faults: vec![Fault {
            subject: Some(LAST_RUN.to_owned()),
            ..Fault::new(cron_job.clone(), String::new())
        }],
        ..Observation::default()
    };

    for (is_changed, failed_before, is_kept) in [
        (true, false, false),
        (true, true, true),
        (false, false, true),
    ] {
        let mut baseline = Baseline::default();
        baseline.objects.insert(cron_job.clone());
        baseline
            .restarted
            .extend(is_changed.then(|| cron_job.clone()));
        if failed_before {
            baseline.record(seen.clone());
        }

        let mut judge = Judge::new(&release(1), &baseline);
        let verdict = (0..9).find_map(|_| judge.observe(&seen, Duration::from_secs(1)));
        assert_eq!(verdict == Some(Verdict::Keep), is_kept);
    }
}
