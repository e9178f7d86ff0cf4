use crate::State::{Current, Failed, InProgress};
use crate::{Context, Pods, State, assess, assess_in};
use coracle_client::status_texts::PULL_ADVANCES;
use serde_json::{Value, json};

/// A full hour.
const NOW: i64 = 3_600_000;

fn ago(seconds: i64) -> String {
    jiff::Timestamp::from_second(NOW - seconds)
        .unwrap()
        .to_string()
}

fn object(age: i64, fields: &Value) -> Value {
    let mut object = json!({"metadata": {"creationTimestamp": ago(age)}});
    json_patch::merge(&mut object, fields);
    object
}

fn condition(kind: &str, status: &str, age: i64) -> Value {
    json!({"type": kind, "status": status, "lastTransitionTime": ago(age)})
}

/// A workload's pod with one container.
fn pod(age: i64, spec: &Value, status: &Value) -> Value {
    let ready = if status["ready"] == true {
        "True"
    } else {
        "False"
    };
    let conditions = [
        condition("Ready", ready, age),
        condition("PodReadyToStartContainers", "True", age),
    ];
    object(
        age,
        &json!({
            "metadata": {"ownerReferences": [{}]},
            "spec": {"nodeName": "n", "containers": [spec]},
            "status": {"phase": "Running", "conditions": conditions, "containerStatuses": [status]},
        }),
    )
}

fn running(age: i64) -> Value {
    json!({"state": {"running": {"startedAt": ago(age)}}})
}

fn ready_pod(age: i64) -> Value {
    pod(age, &json!({}), &json!({"ready": true}))
}

fn pulling_pod() -> Value {
    pod(
        9000,
        &json!({}),
        &json!({"state": {"waiting": {"reason": "ContainerCreating", "message": PULL_ADVANCES}}}),
    )
}

fn state(kind: &str, object: &Value, pods: &[Value]) -> State {
    let mut summary = Pods::default();
    for pod in pods {
        summary.add(pod, &assess("Pod", pod, NOW), NOW);
    }
    let context = Context {
        pods: Some(summary),
        ..Context::default()
    };
    assess_in(kind, object, &context, NOW).state
}

#[test]
fn a_container_has_the_time_that_its_probes_allow() {
    let startup = json!({"startupProbe": {"periodSeconds": 10, "failureThreshold": 30}});
    let delayed = json!({"readinessProbe": {"initialDelaySeconds": 120}});
    for (spec, age, want) in [
        (&json!({}), 50, InProgress),
        (&json!({}), 100, InProgress),
        (&json!({}), 130, Failed),
        (&startup, 101, InProgress),
        (&startup, 400, Failed),
        (&delayed, 150, InProgress),
        (&delayed, 250, Failed),
    ] {
        assert_eq!(
            state("Pod", &pod(age, spec, &running(age)), &[]),
            want,
            "{spec} {age}"
        );
    }

    let mut again = running(20);
    again["restartCount"] = 1.into();
    again["lastState"] = json!({"terminated": {"startedAt": ago(320), "finishedAt": ago(20)}});
    assert_eq!(state("Pod", &pod(321, &startup, &again), &[]), Failed);

    again["state"] = running(70)["state"].clone();
    for (run, want) in [(59, Failed), (2, InProgress)] {
        again["lastState"] =
            json!({"terminated": {"startedAt": ago(70 + run), "finishedAt": ago(70)}});
        assert_eq!(state("Pod", &pod(70 + run, &startup, &again), &[]), want);
    }

    let after_long_pull = pod(9000, &json!({}), &running(10));
    assert_eq!(state("Pod", &after_long_pull, &[]), InProgress);
}

#[test]
fn waiting_fails_without_a_known_cause() {
    for (reason, age, want) in [
        ("ContainerCreating", 10, InProgress),
        ("ContainerCreating", 70, Failed),
        ("ErrImagePull", 1, Failed),
        ("CrashLoopBackOff", 70, Failed),
    ] {
        let pod = pod(
            age,
            &json!({}),
            &json!({"state": {"waiting": {"reason": reason}}}),
        );
        assert_eq!(state("Pod", &pod, &[]), want, "{reason} {age}");
    }
    assert_eq!(state("Pod", &pulling_pod(), &[]), InProgress);
}

#[test]
fn an_init_container_has_ten_minutes_or_the_time_of_its_job() {
    for (policy, age, want) in [
        ("Always", 110, InProgress),
        ("Always", 700, Failed),
        ("Never", 9000, Current),
    ] {
        let fields = json!({"spec": {"restartPolicy": policy}, "status": {"initContainerStatuses": [running(age)]}});
        assert_eq!(
            state("Pod", &object(age, &fields), &[]),
            want,
            "{policy} {age}"
        );
    }
}

#[test]
fn a_crash_loop_lasts_until_a_run_outlives_the_previous_one() {
    for (age, reason, want) in [
        (20, "Error", Failed),
        (60, "Error", Current),
        (20, "Unknown", Current),
        (20, "Completed", Current),
    ] {
        let end =
            json!({"reason": reason, "startedAt": ago(age + 70), "finishedAt": ago(age + 40)});
        let mut status = running(age);
        json_patch::merge(
            &mut status,
            &json!({"ready": true, "restartCount": 4, "lastState": {"terminated": end}}),
        );
        assert_eq!(
            state("Pod", &pod(900, &json!({}), &status), &[]),
            want,
            "{age} {reason}"
        );
    }
}

#[test]
fn a_workload_fails_when_neither_it_nor_a_pod_moves() {
    let fields = json!({"spec": {"replicas": 2}, "status": {"desiredNumberScheduled": 2}});
    for kind in [
        "Deployment",
        "ReplicaSet",
        "ReplicationController",
        "StatefulSet",
        "DaemonSet",
        "Job",
    ] {
        let mut old = object(900, &fields);
        assert_eq!(state(kind, &object(10, &fields), &[]), InProgress, "{kind}");
        assert_eq!(state(kind, &old, &[ready_pod(900)]), Failed, "{kind}");
        assert_eq!(state(kind, &old, &[ready_pod(5)]), InProgress, "{kind}");
        assert_eq!(state(kind, &old, &[pulling_pod()]), InProgress, "{kind}");
        assert_eq!(assess(kind, &old, NOW).state, InProgress, "{kind}");

        old["metadata"]["managedFields"] = json!([{"time": ago(3)}]);
        assert_eq!(state(kind, &old, &[]), InProgress, "{kind}");
    }
}

#[test]
fn a_pull_outweighs_the_progress_deadline() {
    let late = json!({"type": "Progressing", "reason": "ProgressDeadlineExceeded"});
    let deployment = object(10, &json!({"status": {"conditions": [late]}}));
    assert_eq!(state("Deployment", &deployment, &[]), Failed);
    assert_eq!(
        state("Deployment", &deployment, &[pulling_pod()]),
        InProgress
    );
}

#[test]
fn a_daemon_set_needs_every_desired_pod() {
    for (available, want) in [(1, Failed), (3, Current)] {
        let status = json!({"desiredNumberScheduled": 3, "updatedNumberScheduled": 3, "numberAvailable": available});
        assert_eq!(
            state("DaemonSet", &object(900, &json!({"status": status})), &[]),
            want
        );
    }
}

#[test]
fn runs_of_a_cron_job_begin_and_end_in_time() {
    let idle = |began, succeeded| json!({"lastScheduleTime": ago(began), "lastSuccessfulTime": ago(succeeded)});
    let active = |began| json!({"lastScheduleTime": ago(began), "active": [{}]});
    let deadline = json!({"jobTemplate": {"spec": {"activeDeadlineSeconds": 900}}});
    for (spec, status, run_age, want) in [
        (json!({}), idle(60, 55), 0, Current),
        (json!({}), idle(180, 175), 0, Failed),
        (json!({"suspend": true}), idle(180, 175), 0, Current),
        (json!({"schedule": "0 0 31 2 *"}), json!({}), 0, Current),
        (json!({}), active(120), 119, Current),
        (json!({}), active(240), 239, Failed),
        (deadline, active(240), 239, Current),
        (
            json!({"concurrencyPolicy": "Replace"}),
            active(0),
            0,
            Failed,
        ),
        (
            json!({"failedJobsHistoryLimit": 0}),
            idle(60, 115),
            0,
            Failed,
        ),
        (
            json!({"failedJobsHistoryLimit": 0}),
            idle(60, 55),
            0,
            Current,
        ),
    ] {
        let mut cron_job = object(
            9000,
            &json!({"spec": {"schedule": "* * * * *"}, "status": status}),
        );
        json_patch::merge(&mut cron_job["spec"], &spec);
        assert_eq!(
            state("CronJob", &cron_job, &[ready_pod(run_age)]),
            want,
            "{cron_job}"
        );
    }

    let after_the_night = Context {
        uptime_seconds: Some(30),
        ..Context::default()
    };
    let cron_job = object(9000, &json!({"spec": {"schedule": "* * * * *"}}));
    assert!(assess_in("CronJob", &cron_job, &after_the_night, NOW).is_current());
}

#[test]
fn conditions_count_by_their_polarity_and_age() {
    for (conditions, want) in [
        (
            vec![("Ready", "True", 900), ("BackupReady", "False", 900)],
            Current,
        ),
        (
            vec![("NotReady", "False", 900), ("Issuing", "False", 900)],
            Current,
        ),
        (
            vec![("NotSynced", "False", 900), ("NoError", "True", 900)],
            Current,
        ),
        (vec![("BackendNotAvailable", "True", 900)], Failed),
        (
            vec![
                ("Paused", "True", 900),
                ("Available", "True", 900),
                ("Healthy", "False", 900),
            ],
            Current,
        ),
        (
            vec![("Paused", "True", 900), ("Available", "False", 900)],
            Failed,
        ),
        (vec![("Ready", "False", 30)], InProgress),
        (vec![("Ready", "False", 200)], Failed),
        (
            vec![("Ready", "False", 200), ("Issuing", "True", 200)],
            InProgress,
        ),
        (vec![("DatabaseReady", "Unknown", 900)], Failed),
        (
            vec![("Ready", "True", 900), ("Degraded", "True", 900)],
            Failed,
        ),
    ] {
        let conditions: Vec<Value> = conditions
            .into_iter()
            .map(|(kind, status, age)| condition(kind, status, age))
            .collect();
        let custom = object(
            9000,
            &json!({"apiVersion": "a.test/v1", "status": {"conditions": conditions}}),
        );
        assert_eq!(state("Service", &custom, &[]), want, "{custom}");
    }
}

#[test]
fn addresses_volumes_and_deletions_have_their_time() {
    let balancer = json!({"spec": {"type": "LoadBalancer"}});
    let deleted = |age| json!({"metadata": {"deletionTimestamp": ago(age)}});
    for (kind, age, fields, want) in [
        ("Service", 900, json!({}), Current),
        ("Service", 10, balancer.clone(), InProgress),
        ("Service", 70, balancer, Failed),
        (
            "PersistentVolumeClaim",
            900,
            json!({"spec": {"storageClassName": "local"}}),
            Current,
        ),
        ("PersistentVolumeClaim", 900, json!({}), Failed),
        ("ConfigMap", 900, deleted(10), InProgress),
        ("ConfigMap", 900, deleted(200), Failed),
        ("Pod", 900, deleted(-300), InProgress),
        ("Pod", 900, deleted(70), Failed),
    ] {
        assert_eq!(
            state(kind, &object(age, &fields), &[]),
            want,
            "{kind} {fields}"
        );
    }
}

#[test]
fn a_new_pod_may_wait_for_its_secret() {
    let config = "CreateContainerConfigError";
    for (reason, message, age, may_recover) in [
        (config, "secret \"db\" not found", 40, true),
        (config, "secret \"db\" not found", 70, false),
        (config, "image will run as root", 1, false),
        ("CrashLoopBackOff", "", 30, true),
        ("CrashLoopBackOff", "", 70, false),
    ] {
        let waiting = json!({"reason": reason, "message": message});
        let found = assess(
            "Pod",
            &pod(age, &json!({}), &json!({"state": {"waiting": waiting}})),
            NOW,
        );
        assert_eq!(
            (found.state, found.may_recover),
            (Failed, may_recover),
            "{waiting} {age}"
        );
    }
}

#[test]
fn preemption_and_the_start_of_an_operators_pods_have_ten_minutes() {
    for (age, want) in [(200, InProgress), (700, Failed)] {
        let nominated = object(age, &json!({"status": {"nominatedNodeName": "n"}}));
        assert_eq!(state("Pod", &nominated, &[]), want);

        let status = json!({"conditions": [condition("Ready", "False", age)]});
        let database = object(age, &json!({"status": status}));
        assert_eq!(state("Database", &database, &[pulling_pod()]), want);
    }
}

#[test]
fn the_time_without_power_does_not_count_against_a_deployment() {
    let status = json!({"conditions": [condition("Available", "False", 9000)]});
    let deployment = object(9000, &json!({"status": status}));
    for (uptime, want) in [(30, InProgress), (700, Failed)] {
        let context = Context {
            pods: Some(Pods {
                in_progress: 1,
                ..Pods::default()
            }),
            uptime_seconds: Some(uptime),
            ..Context::default()
        };
        assert_eq!(
            assess_in("Deployment", &deployment, &context, NOW).state,
            want
        );
    }
}

#[test]
fn an_init_container_that_runs_again_is_measured_by_its_last_success() {
    for (reason, run, want) in [
        ("Completed", 1, Failed),
        ("Completed", 100, InProgress),
        ("Unknown", 1, InProgress),
    ] {
        let mut status = running(300);
        status["lastState"]["terminated"] =
            json!({"reason": reason, "startedAt": ago(900 + run), "finishedAt": ago(900)});
        let pod = object(
            9000,
            &json!({"status": {"initContainerStatuses": [status]}}),
        );
        assert_eq!(state("Pod", &pod, &[]), want, "{reason} {run}");
    }
}

#[test]
fn a_pod_that_was_ready_is_no_standby() {
    let standbys = [300, 900].map(|age| {
        let mut status = running(age);
        status["started"] = json!(true);
        assess("Pod", &pod(300, &json!({}), &status), NOW).may_be_standby
    });
    assert_eq!(standbys, [true, false]);
}

#[test]
#[rustfmt::skip]
fn add_ons_are_judged_by_conditions_and_the_table_or_not_at_all() {
    let unmet = |kind| condition(kind, "False", 900);
    let ready = condition("Ready", "True", 900);
    for (group, kind, status, want) in [
        ("argoproj.io", "Application", json!({"conditions": [{"type": "ComparisonError"}]}), "Failed"),
        ("argoproj.io", "Application", json!({"conditions": [{"type": "OrphanedResourceWarning"}]}), "Current"),
        ("argoproj.io", "Application", json!({"health": {"status": "Degraded", "lastTransitionTime": ago(9)}}), "InProgress"),
        ("argoproj.io", "Application", json!({"health": {"status": "Degraded"}, "operationState": {"phase": "Error"}}), "Failed"),
        ("postgresql.cnpg.io", "Cluster", json!({"conditions": [ready, unmet("LastBackupSucceeded")]}), "Failed"),
        ("postgresql.cnpg.io", "Cluster", json!({"conditions": [ready]}), "Current"),
        ("longhorn.io", "Volume", json!({"robustness": "faulted"}), "Failed"),
        ("longhorn.io", "Volume", json!({"robustness": "degraded"}), "minor"),
        ("snapshot.storage.k8s.io", "VolumeSnapshot", json!({"error": {"message": "no class"}}), "Failed"),
        ("gateway.networking.k8s.io", "HTTPRoute", json!({"parents": [{"conditions": [unmet("Accepted")]}]}), "Failed"),
        ("gateway.networking.k8s.io", "Gateway", json!({"conditions": [{"type": "Programmed", "status": "Unknown", "lastTransitionTime": "1970-01-01T00:00:00Z"}]}), "Failed"),
        ("a.test", "Run", json!({"phase": "Failed"}), "minor"),
        ("a.test", "Run", json!({"conditions": [unmet("Succeeded")]}), "minor"),
        ("a.test", "Database", json!({"phase": "Failed", "conditions": [unmet("Ready")]}), "Failed"),
        ("a.test", "Volume", json!({"robustness": "faulted", "conditions": [unmet("Warm")]}), "not judged"),
    ] {
        let custom = object(9000, &json!({"apiVersion": format!("{group}/v1"), "kind": kind, "status": status}));
        let verdict = match assess(kind, &custom, NOW) {
            _ if !crate::conditions::can_judge(&custom) => "not judged".to_owned(),
            assessment if assessment.is_minor => "minor".to_owned(),
            assessment => format!("{:?}", assessment.state),
        };
        assert_eq!(verdict, want, "{custom}");
    }
}

#[test]
fn a_program_that_serves_nobody_may_end_at_once() {
    let end = |reason| json!({"reason": reason, "startedAt": ago(11), "finishedAt": ago(10)});
    let waiting = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    for (spec, reason, state_now, want) in [
        (json!({}), "Completed", &waiting, InProgress),
        (
            json!({}),
            "Completed",
            &json!({"terminated": {"exitCode": 0}}),
            InProgress,
        ),
        (
            json!({}),
            "Completed",
            &json!({"terminated": {"exitCode": 1}}),
            Failed,
        ),
        (json!({}), "Error", &waiting, Failed),
        (json!({"ports": [{}]}), "Completed", &waiting, Failed),
    ] {
        let status = json!({"restartCount": 5, "state": state_now, "lastState": {"terminated": end(reason)}});
        assert_eq!(
            state("Pod", &pod(900, &spec, &status), &[]),
            want,
            "{spec} {status}"
        );
    }
}

#[test]
fn a_long_first_run_that_holds_the_others_back_is_minor() {
    let mut pods = Pods::default();
    let running = ready_pod(600);
    pods.add(&running, &assess("Pod", &running, NOW), NOW);
    let context = Context {
        pods: Some(pods),
        ..Context::default()
    };

    for (policy, succeeded, is_minor) in [
        ("Forbid", None, true),
        ("Forbid", Some(ago(660)), false),
        ("Allow", None, false),
    ] {
        let status =
            json!({"lastScheduleTime": ago(600), "lastSuccessfulTime": succeeded, "active": [{}]});
        let cron_job = object(
            9000,
            &json!({"spec": {"schedule": "* * * * *", "concurrencyPolicy": policy}, "status": status}),
        );
        let found = assess_in("CronJob", &cron_job, &context, NOW);
        assert_eq!(
            (found.state, found.is_minor),
            (Failed, is_minor),
            "{cron_job}"
        );
    }
}
