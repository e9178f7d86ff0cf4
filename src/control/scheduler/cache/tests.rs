//! Which pods wait, which are assumed, and what requeues them.
use super::*;
use crate::testing::{self, labelled, node, pod, required, spread, term, track};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

const ZONE: &str = "topology.kubernetes.io/zone";
const HOST: &str = "kubernetes.io/hostname";
const NO_VICTIMS: &str =
    "preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.";

fn node_with(name: &str, memory: u64, pods: u64) -> Node {
    node(
        name,
        &json!({"status": {"allocatable": {"memory": memory.to_string(), "pods": pods.to_string()}}}),
    )
}

fn sized(name: &str, memory: u64, on: Option<&str>) -> Pod {
    pod(
        name,
        &json!({"spec": {"nodeName": on, "containers": [
            {"name": "c", "resources": {"requests": {"memory": memory.to_string()}}}]}}),
    )
}

fn with_priority(name: &str, memory: u64, priority: i32, on: Option<&str>) -> Pod {
    let mut pod = sized(name, memory, on);
    pod.spec.as_mut().unwrap().priority = Some(priority);
    pod
}

fn key(name: &str) -> PodKey {
    ("n".to_owned(), name.to_owned())
}

/// The next decision: `=node`, or the message.
fn decided(cache: &mut Cache) -> String {
    match cache.schedule_next().unwrap().1 {
        Decision::Bind(node) => format!("={node}"),
        Decision::Unschedulable { message, .. } => message,
        other => format!("{other:?}"),
    }
}

fn advance(cache: &mut Cache, seconds: u64) {
    cache.tick(cache.now + Duration::from_secs(seconds));
}

#[test]
fn an_unschedulable_pod_is_reported_once_and_retried_when_resources_are_free() {
    let mut cache = Cache::default();
    cache.on_pod(Event::Applied(sized("a", 600, None)));
    assert_eq!(decided(&mut cache), "no nodes available to schedule pods");
    assert!(cache.schedule_next().is_none());
    advance(&mut cache, 1);
    cache.on_node(Event::Applied(node_with("n", 1000, 10)));
    assert_eq!(decided(&mut cache), "=n");
    cache.on_pod(Event::Applied(sized("b", 600, None)));
    assert_eq!(
        decided(&mut cache),
        format!("0/1 nodes are available: 1 Insufficient memory. {NO_VICTIMS}")
    );
    advance(&mut cache, 1);
    cache.on_node(Event::Applied(node_with("n", 1000, 10)));
    cache.on_pod(Event::Applied(sized("a", 600, None)));
    cache.on_pod(Event::Applied(sized("a", 600, Some("n"))));
    cache.on_node(Event::Applied(node_with("small", 100, 10)));
    assert!(
        cache.schedule_next().is_none(),
        "nothing changed that could help"
    );
    cache.on_pod(Event::Deleted(sized("a", 600, Some("n"))));
    assert_eq!(decided(&mut cache), "=n");
}

#[test]
fn requeued_pods_wait_for_their_back_off_and_others_for_the_flush() {
    let mut cache = Cache::default();
    cache.on_node(Event::Applied(node_with("n", 100, 10)));
    cache.on_pod(Event::Applied(sized("a", 600, None)));
    decided(&mut cache);
    cache.on_node(Event::Applied(node_with("n", 1000, 10)));
    assert!(cache.schedule_next().is_none());
    advance(&mut cache, 1);
    assert_eq!(decided(&mut cache), "=n");
    cache.on_pod(Event::Applied(sized("b", 6000, None)));
    let first = cache.schedule_next().unwrap();
    advance(&mut cache, 300);
    let (pod, again) = cache.schedule_next().unwrap();
    let Decision::Unschedulable { message, .. } = &again else {
        panic!("{again:?}")
    };
    assert_eq!(again, first.1);
    // The API already has this message, so nothing is written.
    assert_eq!(pod.reported_message.as_ref(), Some(message));
}

#[test]
fn a_failed_binding_frees_the_resources() {
    let mut cache = Cache::default();
    cache.on_node(Event::Restarted(vec![node_with("n", 1000, 10)]));
    cache.on_pod(Event::Restarted(vec![
        sized("a", 600, None),
        sized("b", 600, None),
    ]));
    assert_eq!(decided(&mut cache), "=n");
    assert!(decided(&mut cache).contains("Insufficient memory"));
    advance(&mut cache, 1);
    cache.binding_failed(&key("a"), "a");
    let (second, decision) = cache.schedule_next().unwrap();
    assert_eq!(second.name, "b");
    assert_eq!(decision, Decision::Bind("n".to_owned()));
    assert!(cache.schedule_next().is_none(), "a waits after its failure");
    advance(&mut cache, 1);
    assert!(decided(&mut cache).contains("Insufficient memory"));
}

#[test]
fn the_node_with_more_free_resources_wins() {
    let mut cache = Cache::default();
    cache.on_node(Event::Restarted(vec![
        node_with("m", 1000, 1),
        node_with("n", 1000, 1),
    ]));
    cache.on_pod(Event::Applied(sized("old", 500, Some("m"))));
    cache.on_pod(Event::Applied(sized("new", 1, None)));
    assert_eq!(decided(&mut cache), "=n");
    cache.on_pod(Event::Applied(sized("more", 1, None)));
    let message = decided(&mut cache);
    assert!(
        message.starts_with("0/2 nodes are available: 2 Too many pods."),
        "{message}"
    );
}

#[test]
fn pods_with_gates_or_other_schedulers_are_ignored() {
    let mut cache = Cache::default();
    cache.on_node(Event::Restarted(vec![node_with("n", 1000, 10)]));
    let gated = pod(
        "p",
        &json!({"spec": {"schedulingGates": [{"name": "wait"}]}}),
    );
    cache.on_pod(Event::Applied(gated));
    let foreign = pod("q", &json!({"spec": {"schedulerName": "mine"}}));
    cache.on_pod(Event::Applied(foreign));
    assert!(cache.schedule_next().is_none());
    cache.on_pod(Event::Applied(pod("p", &json!({}))));
    assert_eq!(decided(&mut cache), "=n");
}

#[test]
fn preemption_reserves_the_freed_resources() {
    let mut cache = Cache::default();
    cache.on_node(Event::Restarted(vec![node_with("n", 1000, 10)]));
    cache.on_pod(Event::Applied(with_priority("low", 600, 0, Some("n"))));
    cache.on_pod(Event::Applied(with_priority("high", 600, 10, None)));
    let (_, decision) = cache.schedule_next().unwrap();
    let Decision::Preempt {
        node,
        victims,
        message,
        ..
    } = decision
    else {
        panic!("{decision:?}")
    };
    assert_eq!((node.as_str(), victims.len()), ("n", 1));
    assert_eq!(message, "0/1 nodes are available: 1 Insufficient memory.");
    // The writes are done, but the victim has not terminated yet.
    cache.preemption_succeeded(&key("high"));
    assert!(matches!(
        cache.schedule_next().unwrap().1,
        Decision::Wait(_)
    ));
    assert!(cache.schedule_next().is_none());
    // The watch lags behind: the nomination and the deletion are still known.
    cache.on_pod(Event::Applied(with_priority("low", 600, 0, Some("n"))));
    // A third pod cannot use the resources that become free, but a small one can use the rest.
    cache.on_pod(Event::Deleted(with_priority("low", 600, 0, Some("n"))));
    cache.on_pod(Event::Applied(with_priority("thief", 600, 9, None)));
    cache.on_pod(Event::Applied(with_priority("small", 300, 0, None)));
    assert_eq!(decided(&mut cache), "=n", "the nominated pod comes first");
    assert!(decided(&mut cache).contains("1 Insufficient memory"));
    assert_eq!(decided(&mut cache), "=n");
}

#[test]
fn nominated_resources_are_not_given_to_others() {
    let mut cache = Cache::default();
    cache.on_node(Event::Restarted(vec![node_with("n", 1000, 10)]));
    let mut waiting = with_priority("high", 600, 10, None);
    waiting.status = serde_json::from_value(json!({"nominatedNodeName": "n"})).unwrap();
    waiting.spec.as_mut().unwrap().scheduling_gates = None;
    cache.on_pod(Event::Applied(waiting));
    // It would be next, but another pod with the same priority comes first.
    cache.queue.take();
    cache.on_pod(Event::Applied(with_priority("equal", 600, 10, None)));
    assert!(decided(&mut cache).contains("1 Insufficient memory"));
    cache.on_pod(Event::Applied(with_priority("higher", 600, 11, None)));
    assert_eq!(decided(&mut cache), "=n");
}

#[test]
fn a_failed_preemption_clears_the_nomination() {
    let mut cache = Cache::default();
    cache.on_node(Event::Restarted(vec![node_with("n", 1000, 10)]));
    cache.on_pod(Event::Applied(with_priority("low", 600, 0, Some("n"))));
    cache.on_pod(Event::Applied(with_priority("high", 600, 10, None)));
    assert!(matches!(
        cache.schedule_next().unwrap().1,
        Decision::Preempt { .. }
    ));
    cache.preemption_failed(&key("high"));
    assert!(cache.schedule_next().is_none());
    assert!(!cache.pods[&key("low")].pod.terminating);
    advance(&mut cache, 1);
    assert!(matches!(
        cache.schedule_next().unwrap().1,
        Decision::Preempt { .. }
    ));
}

#[test]
fn namespace_labels_requeue_pods_that_select_them() {
    let mut cache = Cache::default();
    cache.on_node(Event::Restarted(vec![node_with("n", 1000, 10)]));
    let mut friend = labelled("friend", "web", Some("n"));
    friend.metadata.namespace = Some("other".into());
    cache.on_pod(Event::Applied(friend));
    let mut near = term("web", HOST);
    near["namespaceSelector"] = json!({"matchLabels": {"team": "a"}});
    cache.on_pod(Event::Applied(pod("p", &required("podAffinity", &[near]))));
    assert!(decided(&mut cache).contains("didn't match pod affinity rules"));
    advance(&mut cache, 1);
    let namespace = json!({"metadata": {"name": "other", "labels": {"team": "a"}}});
    cache.on_namespace(Event::Applied(serde_json::from_value(namespace).unwrap()));
    assert_eq!(decided(&mut cache), "=n");
}

#[test]
fn unused_counters_are_released() {
    let mut cluster = testing::cluster(vec![node("n", &json!({}))], vec![]);
    let constraints = [
        spread("web", ZONE, &json!({})),
        spread("web", HOST, &json!({})),
    ];
    let change = json!({"spec": {"topologySpreadConstraints": constraints}});
    let tracked = track(&mut cluster, pod("p", &change));
    assert_eq!(cluster.counts.sizes(), [2, 2, 0, 1]);
    cluster.counts.release(&tracked.counters);
    assert_eq!(cluster.counts.sizes(), [0; 4]);
}
