//! The controller loop against an in-memory API server.
use super::action::{Action, Plan, Target};
use super::cluster_state::{Change, ClusterState, Key};
use super::execute::Outcome;
use super::fake_transport;
use super::runner::{Controller, NextPlan, Runner};
use coracle_client::ClientError;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Namespace;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A controller that always wants the same write for every namespace, and pauses after it.
struct AlwaysWriting;

impl Controller for AlwaysWriting {
    fn name(&self) -> &'static str {
        "stubborn"
    }

    fn affected_keys(&self, _: &ClusterState, _: &Change) -> Vec<Key> {
        vec![("a".into(), "one".into())]
    }

    fn pause_after(&self, _: &ClusterState, _: &Key, _: &Plan) -> Duration {
        Duration::from_secs(5)
    }

    fn reconcile(&self, _: &ClusterState, key: &Key, _: Timestamp) -> Plan {
        let target = Target::named::<Namespace>("", &key.1);
        Plan::of(vec![Action::ConfirmExists(target)])
    }
}

#[test]
fn changes_during_a_pause_are_reconciled_at_its_end() {
    let (mut runner, start) = (Runner::new(vec![Box::new(AlwaysWriting)]), Instant::now());
    let reconciled = (0..12).filter(|second| {
        let now = start + Duration::from_secs(*second);
        if *second < 8 {
            runner.on_changes([Change::ObjectCount(Arc::from("a"))], now);
        }
        let NextPlan::Execute(key, _) = runner.next_plan(now, Timestamp::UNIX_EPOCH) else {
            return false;
        };
        runner.finish(&key, Outcome::default(), now);
        true
    });
    assert_eq!(reconciled.collect::<Vec<_>>(), [0, 5, 10]);
}

#[test]
fn failing_plans_back_off() {
    for outdated in [false, true] {
        let mut runner = Runner::new(vec![Box::new(AlwaysWriting)]);
        let mut now = Instant::now();
        let end = now + Duration::from_hours(1);
        runner.on_changes([Change::ObjectCount(Arc::from("a"))], now);
        let mut tries = 0;
        while now < end {
            if let NextPlan::Execute(key, _) = runner.next_plan(now, Timestamp::UNIX_EPOCH) {
                tries += 1;
                let outcome = Outcome {
                    failure: (!outdated).then(|| ClientError::Decode("no".into())),
                    outdated,
                    ..Outcome::default()
                };
                runner.finish(&key, outcome, now);
            }
            now = runner.next_due().unwrap();
        }
        // About twice a minute, after the first few.
        assert!((100..=130).contains(&tries), "{tries}");
    }
}

#[tokio::test]
async fn the_loop_creates_namespace_defaults_and_finalizes_namespaces() {
    let namespaces = json!({"items": [
        {"metadata": {"name": "a", "resourceVersion": "1"}, "spec": {"finalizers": ["kubernetes"]}},
        {"metadata": {"name": "b", "resourceVersion": "1", "deletionTimestamp": "2026-01-01T00:00:00Z"},
         "spec": {"finalizers": ["kubernetes"]}}
    ]});
    let discovery = json!({"resources": [
        {"name": "secrets", "namespaced": true, "verbs": ["list", "delete"]}
    ]});
    let (client, mut receiver) = fake_transport::client(&[
        ("/api/v1/namespaces", namespaces),
        ("/api/v1/serviceaccounts", json!({"items": []})),
        ("/api/v1/configmaps", json!({"items": []})),
        ("/api/v1/pods", json!({"items": []})),
        ("/api/v1/nodes", json!({"items": []})),
        ("/api/v1/secrets", json!({"items": []})),
        ("/api/v1/persistentvolumes", json!({"items": []})),
        ("/api/v1/persistentvolumeclaims", json!({"items": []})),
        (
            "/apis/storage.k8s.io/v1/storageclasses",
            json!({"items": []}),
        ),
        (
            "/apis/rbac.authorization.k8s.io/v1/clusterroles",
            json!({"items": []}),
        ),
        ("/api/v1/replicationcontrollers", json!({"items": []})),
        ("/apis/apps/v1/deployments", json!({"items": []})),
        ("/apis/apps/v1/replicasets", json!({"items": []})),
        ("/apis/apps/v1/daemonsets", json!({"items": []})),
        ("/apis/apps/v1/statefulsets", json!({"items": []})),
        ("/apis/apps/v1/controllerrevisions", json!({"items": []})),
        ("/apis/batch/v1/jobs", json!({"items": []})),
        ("/apis/batch/v1/cronjobs", json!({"items": []})),
        ("/apis/apps/v1/statefulsets", json!({"items": []})),
        ("/api/v1/services", json!({"items": []})),
        ("/api/v1/endpoints", json!({"items": []})),
        (
            "/apis/discovery.k8s.io/v1/endpointslices",
            json!({"items": []}),
        ),
        ("/apis/policy/v1/poddisruptionbudgets", json!({"items": []})),
        (
            "/apis/autoscaling/v2/horizontalpodautoscalers",
            json!({"items": []}),
        ),
        ("/api/v1/resourcequotas", json!({"items": []})),
        ("/api/v1", discovery),
    ]);
    let stop = CancellationToken::new();
    let running = tokio::spawn(super::run(client, super::Settings::test(), stop.clone()));
    let mut writes = Vec::new();
    for _ in 0..3 {
        writes.push(receiver.recv().await.unwrap());
    }
    writes.sort_by(|a, b| a.0.cmp(&b.0));
    assert_eq!(writes[0].0, "POST /api/v1/namespaces/a/configmaps");
    assert_eq!(writes[0].1["data"]["ca.crt"], "certificate");
    assert_eq!(writes[1].0, "POST /api/v1/namespaces/a/serviceaccounts");
    assert_eq!(writes[1].1["metadata"]["name"], "default");
    assert_eq!(writes[2].0, "PUT /api/v1/namespaces/b/finalize");
    assert_eq!(writes[2].1["spec"]["finalizers"], json!([]));
    stop.cancel();
    running.await.unwrap();
}
