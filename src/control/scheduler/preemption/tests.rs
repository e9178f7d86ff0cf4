//! Which pods are preempted.
use super::*;
use crate::cluster::Cluster;
use crate::disruption_budgets::Budgets;
use crate::schedule_pod::schedule_pod as decide_pod;
use crate::testing::*;
use crate::volumes::VolumeCache;
use coracle_client::informer::Event;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::json;

fn nodes(names: &[&str]) -> Vec<Node> {
    let capacity = json!({"status": {"allocatable": {"memory": "1000"}}});
    names.iter().map(|name| node(name, &capacity)).collect()
}

fn sized(name: &str, priority: i32, memory: u32, on: Option<&str>) -> Pod {
    pod(
        name,
        &json!({"metadata": {"labels": {"app": name}}, "spec": {"nodeName": on, "priority": priority, "containers": [
            {"name": "c", "resources": {"requests": {"memory": memory.to_string()}}}]}}),
    )
}

fn decided(cluster: &mut Cluster, budgets: &Budgets, pod: Pod) -> Decision {
    let tracked = track(cluster, pod);
    let mut scene = SchedulingContext {
        devices: &crate::devices::DeviceCache::default(),
        cluster,
        storage: &VolumeCache::default(),
        budgets,
        nominated: &[],
        start: &mut 0,
        seed: 1,
    };
    decide_pod(&mut scene, &tracked)
}

/// `node: victims`, or the message after "preemption: ".
fn outcome(nodes: Vec<Node>, pods: Vec<Pod>, budgets: &Budgets, pod: Pod) -> String {
    let mut cluster = cluster(nodes, pods);
    let before: Vec<_> = cluster
        .nodes()
        .map(|(_, s, _)| (s.used.clone(), s.pods.len()))
        .collect();
    let decision = decided(&mut cluster, budgets, pod);
    let after: Vec<_> = cluster
        .nodes()
        .map(|(_, s, _)| (s.used.clone(), s.pods.len()))
        .collect();
    assert_eq!(before, after, "a trial leaves the cluster unchanged");
    match decision {
        Decision::Preempt { node, victims, .. } => {
            let names: Vec<&str> = victims.iter().map(|v| v.name.as_str()).collect();
            format!("{node}: {}", names.join(" "))
        }
        Decision::Unschedulable { message, .. } => {
            message.split_once("preemption: ").unwrap().1.to_owned()
        }
        other => format!("{other:?}"),
    }
}

#[test]
fn only_necessary_pods_of_lower_priority_are_preempted() {
    let preemptor = |priority| sized("p", priority, 500, None);
    let none = Budgets::default();
    let full = || {
        vec![
            sized("a", 1, 300, Some("n")),
            sized("b", 2, 300, Some("n")),
            sized("c", 3, 300, Some("n")),
        ]
    };
    let found = |priority| outcome(nodes(&["n"]), full(), &none, preemptor(priority));
    assert_eq!(found(10), "n: b a");
    assert_eq!(
        found(2),
        "0/1 nodes are available: 1 Insufficient memory.",
        "without a alone there is too little room"
    );
    assert_eq!(
        found(1),
        "0/1 nodes are available: 1 No preemption victims found for incoming pod."
    );
    let mut polite = preemptor(10);
    polite.spec.as_mut().unwrap().preemption_policy = Some("Never".into());
    assert_eq!(
        outcome(nodes(&["n"]), full(), &none, polite),
        "not eligible due to preemptionPolicy=Never."
    );
    let huge = sized("p", 10, 5000, None);
    assert_eq!(
        outcome(nodes(&["n"]), full(), &none, huge),
        "0/1 nodes are available: 1 Preemption is not helpful for scheduling."
    );
}

#[test]
fn the_least_important_victims_are_chosen() {
    let none = Budgets::default();
    let preemptor = || sized("p", 10, 600, None);
    // The lower top priority, then the smaller sum, then the younger pod.
    for (pods, want) in [
        (
            vec![sized("x", 5, 600, Some("m")), sized("y", 4, 600, Some("n"))],
            "n: y",
        ),
        (
            vec![
                sized("x", 4, 600, Some("m")),
                sized("y", 4, 450, Some("n")),
                sized("z", 4, 450, Some("n")),
            ],
            "m: x",
        ),
    ] {
        assert_eq!(outcome(nodes(&["m", "n"]), pods, &none, preemptor()), want);
    }
    let since = |name: &str, on: &str, started: &str| {
        let mut pod = sized(name, 4, 600, Some(on));
        pod.status = serde_json::from_value(json!({"startTime": started})).unwrap();
        pod
    };
    let pods = vec![
        since("old", "m", "2026-01-01T00:00:00Z"),
        since("young", "n", "2026-01-02T00:00:00Z"),
    ];
    assert_eq!(
        outcome(nodes(&["m", "n"]), pods, &none, preemptor()),
        "n: young"
    );
}

#[test]
fn budgets_are_respected_if_possible() {
    let mut budgets = Budgets::default();
    let budget = json!({"metadata": {"namespace": "n", "name": "b"}, "spec": {"selector": {"matchLabels": {"app": "x"}}},
        "status": {"disruptionsAllowed": 0, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1}});
    budgets.apply(Event::Applied(serde_json::from_value(budget).unwrap()));
    let preemptor = || sized("p", 10, 600, None);
    let pods = vec![sized("x", 1, 600, Some("m")), sized("y", 5, 600, Some("n"))];
    assert_eq!(
        outcome(nodes(&["m", "n"]), pods, &budgets, preemptor()),
        "n: y"
    );
    let only = vec![sized("x", 1, 600, Some("m"))];
    assert_eq!(outcome(nodes(&["m"]), only, &budgets, preemptor()), "m: x");
}

#[test]
fn pods_with_anti_affinity_can_be_preempted() {
    let alone = both(
        &required("podAntiAffinity", &[term("p", "kubernetes.io/hostname")]),
        &json!({"spec": {"nodeName": "n", "priority": 1}}),
    );
    let preemptor = sized("p", 10, 1, None);
    let none = Budgets::default();
    let found = outcome(nodes(&["n"]), vec![pod("alone", &alone)], &none, preemptor);
    assert_eq!(found, "n: alone");
}
