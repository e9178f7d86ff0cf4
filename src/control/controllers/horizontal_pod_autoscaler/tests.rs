//! Table tests: autoscalers, pods and their usage, and the resulting replicas.
#![allow(clippy::string_slice)]

use super::Autoscalers;
use crate::action::{Action, Plan, Target};
use crate::cluster_state::ClusterState;
use crate::cluster_state::custom_metrics::CustomMetric;
use crate::cluster_state::custom_scale::{CustomScale, Reference};
use crate::cluster_state::pod_usage::{HistoryUpdate, PodUsage, ScalingRecord};
use crate::runner::Controller;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::Deployment;
use serde_json::{Value, json};

const NOW: &str = "2026-01-01T01:00:00Z";

fn now() -> Timestamp {
    NOW.parse().unwrap()
}

fn autoscaler(change: &Value) -> Value {
    let mut object = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": {"namespace": "a", "name": "h", "uid": "h", "generation": 1},
        "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"},
            "minReplicas": 1, "maxReplicas": 10, "metrics": [{"type": "Resource", "resource": {"name": "cpu",
                "target": {"type": "Utilization", "averageUtilization": 50}}}]},
        "status": {"desiredReplicas": 0}});
    json_patch::merge(&mut object, change);
    object
}

/// `used`: CPU usage of each pod in thousandths of a processor (100 are requested). `None`: no metrics.
fn world(change: &Value, replicas: usize, used: &[Option<i128>]) -> ClusterState {
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "a", "name": "d"},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "d"}}, "template": {}},
        "status": {"replicas": replicas}});
    let mut objects = vec![autoscaler(change), deployment];
    for index in 0..used.len() {
        objects.push(json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"namespace": "a", "name": format!("p{index}"), "labels": {"app": "d"}},
            "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "100m"}}}]},
            "status": {"phase": "Running", "startTime": "2026-01-01T00:00:00Z", "conditions": [
                {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:05Z"}]}}));
    }
    let mut state = ClusterState::of(&objects);
    for metric in custom_metrics(&state) {
        let metrics = &mut state.usage.measured.custom_metrics;
        metrics.insert(metric, Err("down".to_owned()));
    }
    for (index, used) in used.iter().enumerate() {
        let Some(milli) = used else { continue };
        let resources = [("cpu".to_owned(), milli * 1_000_000)].into();
        let usage = PodUsage {
            at: now(),
            window: SignedDuration::from_secs(15),
            containers: [("c".to_owned(), resources)].into(),
        };
        state
            .usage
            .measured
            .pods
            .insert(("a".into(), format!("p{index}")), usage);
    }
    state
}

/// The autoscaler's metrics that an extension server must have.
fn custom_metrics(state: &ClusterState) -> Vec<CustomMetric> {
    let autoscaler = state.autoscalers.iter().next().unwrap();
    let metrics = autoscaler.spec.metrics.iter().flatten();
    metrics
        .filter_map(|metric| CustomMetric::of("a", metric))
        .collect()
}

/// Sets the values of the autoscaler's only such metric, in thousandths.
fn measure(state: &mut ClusterState, values: &[(&str, i128)]) {
    let values = values.iter();
    let values = values.map(|(name, milli)| ((*name).to_owned(), milli * 1_000_000));
    let metric = custom_metrics(state).remove(0);
    let metrics = &mut state.usage.measured.custom_metrics;
    metrics.insert(metric, Ok(values.collect()));
}

fn plan(state: &ClusterState) -> Plan {
    Autoscalers.reconcile(state, &("a".to_owned(), "h".to_owned()), now())
}

/// The replicas set on the target, and the status written.
fn outcome(plan: &Plan) -> (Option<i64>, Value) {
    let (mut replicas, mut written) = (None, Value::Null);
    for action in &plan.actions {
        match action {
            Action::WithFollowUp {
                action,
                on_success: done,
                ..
            } => {
                if let Action::Patch { patch, .. } = action.as_ref() {
                    replicas = patch["spec"]["replicas"].as_i64();
                }
                for action in done {
                    if let Action::SetStatus { status, .. } = action {
                        written = status.clone();
                    }
                }
            }
            Action::SetStatus { status, .. } => written = status.clone(),
            _ => {}
        }
    }
    (replicas, written)
}

fn reason(status: &Value, kind: &str) -> String {
    let conditions = status["conditions"].as_array().unwrap();
    let found = conditions.iter().find(|c| c["type"] == kind).unwrap();
    format!(
        "{} {}",
        found["status"].as_str().unwrap(),
        found["reason"].as_str().unwrap()
    )
}

#[test]
fn replicas_follow_what_pods_use() {
    let quick = json!({"spec": {"behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}}}});
    for (replicas, used, expected, limited) in [
        (1, vec![Some(100)], Some(2), "False DesiredWithinRange"),
        // Within the tolerance.
        (
            2,
            vec![Some(54), Some(54)],
            None,
            "False DesiredWithinRange",
        ),
        // Scale-up limit: 4 pods or 100 %, whichever is more.
        (1, vec![Some(900)], Some(5), "True ScaleUpLimit"),
        (8, vec![Some(100); 8], Some(10), "True TooManyReplicas"),
        (4, vec![Some(10); 4], Some(1), "False DesiredWithinRange"),
        (4, vec![Some(0); 4], Some(1), "True TooFewReplicas"),
        // Pods without metrics reduce the change in both directions.
        (2, vec![Some(100), None], None, "False DesiredWithinRange"),
        (
            4,
            vec![Some(10), Some(10), Some(10), None],
            Some(3),
            "False DesiredWithinRange",
        ),
    ] {
        let plan = plan(&world(&quick, replicas, &used));
        let (scaled, status) = outcome(&plan);
        assert_eq!(scaled, expected, "{replicas} {used:?}");
        assert_eq!(
            reason(&status, "ScalingLimited"),
            limited,
            "{replicas} {used:?}"
        );
        assert_eq!(reason(&status, "ScalingActive"), "True ValidMetricFound");
    }
}

#[test]
fn recent_recommendations_delay_scale_down() {
    let mut state = world(&json!({}), 4, &[Some(10), Some(10), Some(10), Some(10)]);
    for (seconds, replicas) in [(400, 9), (200, 3)] {
        let at = now()
            .checked_sub(SignedDuration::from_secs(seconds))
            .unwrap();
        state.record_scaling(&HistoryUpdate {
            autoscaler: ("a".into(), "h".into()),
            is_change: false,
            record: ScalingRecord { at, replicas },
        });
    }
    let (scaled, status) = outcome(&plan(&state));
    assert_eq!(scaled, Some(3));
    assert_eq!(
        reason(&status, "ScalingLimited"),
        "False DesiredWithinRange"
    );
}

#[test]
fn policies_include_earlier_changes() {
    let slow = json!({"spec": {"behavior": {"scaleUp": {"policies": [{"type": "Pods", "value": 3, "periodSeconds": 60}]}}}});
    let mut state = world(&slow, 3, &[Some(200), Some(200), Some(200)]);
    let at = now().checked_sub(SignedDuration::from_secs(30)).unwrap();
    state.record_scaling(&HistoryUpdate {
        autoscaler: ("a".into(), "h".into()),
        is_change: true,
        record: ScalingRecord { at, replicas: 2 },
    });
    assert_eq!(outcome(&plan(&state)).0, Some(4));
    let off = json!({"spec": {"behavior": {"scaleUp": {"selectPolicy": "Disabled"}}}});
    let still = super::tests::world(&off, 1, &[Some(200)]);
    assert_eq!(outcome(&plan(&still)).0, None);
}

#[test]
fn custom_kinds_are_scaled() {
    let target = json!({"apiVersion": "example.com/v1", "kind": "Site", "name": "s"});
    let change = json!({"spec": {"scaleTargetRef": target}});
    let mut state = world(&change, 1, &[Some(100), Some(100)]);
    assert_eq!(plan(&state), Plan::default());
    let reference = Reference {
        namespace: "a".to_owned(),
        api_version: "example.com/v1".to_owned(),
        kind: "Site".to_owned(),
        name: "s".to_owned(),
    };
    let mut scale = CustomScale {
        target: Target {
            plural: "sites".into(),
            ..Target::named::<Deployment>("a", "s")
        },
        replicas: 2,
        status_replicas: 2,
        selector: "app=d".to_owned(),
    };
    let scales = &mut state.usage.measured.custom_scales;
    scales.insert(reference.clone(), Ok(scale.clone()));
    assert_eq!(outcome(&plan(&state)).0, Some(4));
    scale.selector.clear();
    let scales = &mut state.usage.measured.custom_scales;
    scales.insert(reference, Ok(scale));
    let (scaled, status) = outcome(&plan(&state));
    assert_eq!(scaled, None);
    assert_eq!(reason(&status, "AbleToScale"), "False FailedGetScale");
}

#[test]
fn invalid_targets_are_reported() {
    let missing = json!({"spec": {"scaleTargetRef": {"name": "other"}}});
    let custom = json!({"spec": {"metrics": [{"type": "Pods", "pods": {"metric": {"name": "m"},
        "target": {"type": "AverageValue", "averageValue": "1"}}}]}});
    let none = json!({});
    for (change, replicas, used, kind, expected) in [
        (&missing, 1, vec![], "AbleToScale", "False FailedGetScale"),
        (
            &custom,
            1,
            vec![Some(10)],
            "ScalingActive",
            "False FailedGetPodsMetric",
        ),
        (
            &none,
            1,
            vec![None],
            "ScalingActive",
            "False FailedGetResourceMetric",
        ),
        (&none, 0, vec![], "ScalingActive", "False ScalingDisabled"),
    ] {
        let (scaled, status) = outcome(&plan(&world(change, replicas, &used)));
        assert_eq!(scaled, None);
        assert_eq!(reason(&status, kind), expected);
        // Reported only once.
        let mut with = change.clone();
        with["status"] = status;
        let again = plan(&world(&with, replicas, &used));
        assert!(again.actions.is_empty(), "{again:?}");
    }
    for (replicas, expected) in [(12, 10), (1, 2)] {
        let least = json!({"spec": {"minReplicas": 2}});
        assert_eq!(
            outcome(&plan(&world(&least, replicas, &[]))).0,
            Some(expected)
        );
    }
}

#[test]
fn a_paused_target_stays_at_zero() {
    let zero = json!({"spec": {"minReplicas": 0, "metrics": [{"type": "External",
        "external": {"metric": {"name": "nas_up"}, "target": {"type": "Value", "value": "1"}}}]}});
    let (scaled, status) = outcome(&plan(&world(&zero, 0, &[])));
    assert_eq!(scaled, None);
    assert_eq!(reason(&status, "ScalingActive"), "False ScalingDisabled");

    let (scaled, status) = outcome(&plan(&world(&zero, 1, &[Some(1)])));
    assert_eq!(scaled, None);
    let unserved = "False FailedGetExternalMetric";
    assert_eq!(reason(&status, "ScalingActive"), unserved);

    let mut own = zero.clone();
    own["status"]["conditions"] = json!([{"type": "ScaledToZero", "status": "True"}]);
    let (scaled, status) = outcome(&plan(&world(&own, 0, &[])));
    assert_eq!(scaled, None);
    assert_eq!(reason(&status, "ScalingActive"), unserved);
    own["spec"]["minReplicas"] = 1.into();
    let (scaled, status) = outcome(&plan(&world(&own, 0, &[])));
    assert_eq!(scaled, Some(1));
    assert_eq!(reason(&status, "ScaledToZero"), "False NotScaledToZero");
}

/// A metric of an extension server with this target.
fn custom_metric(source: &str, target: &Value) -> Value {
    let mut of = json!({"metric": {"name": "m"}, "target": target});
    if source == "object" {
        of["describedObject"] = json!({"kind": "Service", "name": "s"});
    }
    let mut metric = json!({"type": source[..1].to_uppercase() + &source[1..]});
    metric[source] = of;
    json!({"spec": {"minReplicas": 0, "metrics": [metric]}})
}

#[test]
fn replicas_follow_metrics_of_extension_servers() {
    let value = json!({"type": "Value", "value": "10"});
    let average = json!({"type": "AverageValue", "averageValue": "10"});
    for (source, target, replicas, values, expected, title) in [
        (
            "pods",
            &average,
            2,
            &[("p0", 20_000), ("p1", 10_000)][..],
            Some(3),
            "pods metric m",
        ),
        (
            "pods",
            &average,
            2,
            &[("p0", 10_000), ("p1", 10_500)],
            None,
            "pods metric m",
        ),
        // A pod without a value counts as if it had the target's.
        (
            "pods",
            &average,
            2,
            &[("p0", 1000), ("other", 9)],
            None,
            "pods metric m",
        ),
        (
            "object",
            &value,
            2,
            &[("s", 15_000)],
            Some(3),
            "Service metric m",
        ),
        (
            "object",
            &average,
            2,
            &[("s", 45_000)],
            Some(5),
            "external metric m",
        ),
        (
            "external",
            &value,
            2,
            &[("", 9000), ("", 21_000)],
            Some(6),
            "external metric m",
        ),
        (
            "external",
            &average,
            2,
            &[("", 21_000)],
            None,
            "external metric m",
        ),
        (
            "external",
            &average,
            2,
            &[("", 0)],
            Some(0),
            "external metric m",
        ),
    ] {
        let mut change = custom_metric(source, target);
        change["spec"]["behavior"] = json!({"scaleDown": {"stabilizationWindowSeconds": 0}});
        let mut state = world(&change, replicas, &vec![None; replicas]);
        measure(&mut state, values);
        let (scaled, status) = outcome(&plan(&state));
        assert_eq!(scaled, expected, "{change} {values:?}");
        let conditions = status["conditions"].as_array().unwrap();
        let active = conditions
            .iter()
            .find(|c| c["type"] == "ScalingActive")
            .unwrap();
        let message = active["message"].as_str().unwrap();
        assert!(message.ends_with(title), "{message}");
        let current = &status["currentMetrics"][0][source];
        assert_eq!(current["metric"]["name"], "m", "{status}");
        // A small change of the value is not written.
        change["status"] = status;
        if expected.is_none() {
            let mut state = world(&change, replicas, &vec![None; replicas]);
            let values: Vec<_> = values
                .iter()
                .map(|(name, value)| (*name, value + 10))
                .collect();
            measure(&mut state, &values);
            let writes = |action: &Action| matches!(action, Action::SetStatus { .. });
            assert!(!plan(&state).actions.iter().any(writes), "{change}");
        }
    }
}

#[test]
fn an_external_metric_scales_to_zero_and_back() {
    let mut change = custom_metric(
        "external",
        &json!({"type": "AverageValue", "averageValue": "10"}),
    );
    change["spec"]["behavior"] = json!({"scaleDown": {"stabilizationWindowSeconds": 0}});
    let (mut replicas, mut status) = (1, json!({}));
    for (value, expected, condition) in [
        (0, 0, "True ScaledToZero"),
        (0, 0, "True ScaledToZero"),
        (25_000, 3, "False NotScaledToZero"),
    ] {
        change["status"] = status.clone();
        let mut state = world(&change, replicas, &vec![None; replicas]);
        measure(&mut state, &[("", value)]);
        let (scaled, written) = outcome(&plan(&state));
        replicas = scaled.map_or(replicas, |scaled| scaled.try_into().unwrap());
        assert_eq!(replicas, expected);
        if !written.is_null() {
            status = written;
        }
        assert_eq!(reason(&status, "ScaledToZero"), condition);
    }
}

#[test]
fn nothing_is_decided_before_a_metric_was_requested() {
    let change = custom_metric("external", &json!({"type": "Value", "value": "10"}));
    let mut state = world(&change, 1, &[None]);
    state.usage.measured.custom_metrics.clear();
    assert_eq!(plan(&state), Plan::default());
}

#[test]
fn small_changes_of_usage_are_not_written() {
    let (_, status) = outcome(&plan(&world(&json!({}), 1, &[Some(50)])));
    assert_eq!(
        status["currentMetrics"][0]["resource"]["current"]["averageUtilization"],
        50
    );
    for (used, written) in [(52, false), (46, false), (44, true)] {
        let plan = plan(&world(&json!({"status": status}), 1, &[Some(used)]));
        let writes = |a: &Action| matches!(a, Action::SetStatus { .. });
        assert_eq!(plan.actions.iter().any(writes), written, "{used}");
    }
}
