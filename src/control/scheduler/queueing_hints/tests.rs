//! Which events requeue which pods.
use super::*;
use crate::testing::*;
use serde_json::{Value, json};

fn info(change: &Value) -> NodeInfo {
    NodeInfo::read(node("n", change))
}

#[test]
fn node_events_requeue_pods_that_could_run_there() {
    let cluster = Cluster::default();
    let plain = PodInfo::read(pod("p", &json!({})));
    let picky = PodInfo::read(pod("p", &json!({"spec": {"nodeSelector": {"a": "b"}}})));
    let labelled = json!({"metadata": {"labels": {"a": "b"}}});
    let tainted = json!({"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}});
    let cordoned = json!({"spec": {"unschedulable": true}});
    let larger = json!({"status": {"allocatable": {"cpu": "8"}}});
    let none = json!({});
    for (pod, failed, before, now, want) in [
        (&plain, FilterSet::RESOURCES, None, &none, true),
        (&plain, FilterSet::RESOURCES, Some(&none), &larger, true),
        (&plain, FilterSet::RESOURCES, Some(&none), &labelled, false),
        (&plain, FilterSet::RESOURCES, None, &tainted, false),
        (&plain, FilterSet::TAINTS, Some(&tainted), &none, true),
        (&plain, FilterSet::TAINTS, Some(&none), &tainted, false),
        (&plain, FilterSet::CORDON, Some(&cordoned), &none, true),
        // After an uncordon the taint is removed a moment later; only that makes the pod schedulable.
        (
            &plain,
            FilterSet::CORDON,
            Some(&both(&cordoned, &tainted)),
            &tainted,
            false,
        ),
        (&plain, FilterSet::CORDON, Some(&tainted), &none, true),
        (
            &picky,
            FilterSet::NODE_AFFINITY,
            Some(&none),
            &labelled,
            true,
        ),
        (&picky, FilterSet::NODE_AFFINITY, None, &none, false),
        (&plain, FilterSet::SPREAD, Some(&none), &labelled, true),
    ] {
        let (before, now) = (before.map(info), info(now));
        let event = ClusterEvent::Node {
            before: before.as_ref(),
            now: &now,
        };
        assert_eq!(
            may_help(pod, failed, &event, &cluster),
            want,
            "{failed:?} {now:?}"
        );
    }
    let helps = |failed| may_help(&plain, failed, &ClusterEvent::NodeGone, &cluster);
    assert!(helps(FilterSet::SPREAD) && !helps(FilterSet::RESOURCES));
}

#[test]
fn removed_pods_requeue_those_they_blocked() {
    let full = json!({"status": {"allocatable": {"cpu": "1"}}});
    let requesting = |name: &str, cpu: &str, on: Option<&str>| {
        pod(
            name,
            &json!({"spec": {"nodeName": on, "containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]}}),
        )
    };
    let cluster = cluster(
        vec![node("n", &full)],
        vec![requesting("there", "600m", Some("n"))],
    );
    let left = PodInfo::read(requesting("left", "300m", Some("n")));
    for (cpu, want) in [("400m", true), ("500m", false)] {
        let waiting = PodInfo::read(requesting("p", cpu, None));
        let found = may_help(
            &waiting,
            FilterSet::RESOURCES,
            &ClusterEvent::PodRemoved(&left),
            &cluster,
        );
        assert_eq!(found, want, "{cpu}");
        assert!(!may_help(
            &waiting,
            FilterSet::TAINTS,
            &ClusterEvent::PodRemoved(&left),
            &cluster
        ));
    }
}

#[test]
fn affinity_waits_for_added_pods_and_anti_affinity_for_removed_ones() {
    let cluster = Cluster::default();
    let zone = "zone";
    let near = PodInfo::read(pod("p", &required("podAffinity", &[term("web", zone)])));
    let apart = PodInfo::read(pod("p", &required("podAntiAffinity", &[term("web", zone)])));
    let spread = json!({"spec": {"topologySpreadConstraints": [spread("web", zone, &json!({}))]}});
    let spread = PodInfo::read(pod("p", &spread));
    let web = PodInfo::read(labelled("w", "web", Some("n")));
    let db = PodInfo::read(labelled("d", "db", Some("n")));
    let inter = FilterSet::INTER_POD;
    for (pod, failed, event, want) in [
        (&near, inter, ClusterEvent::PodAdded(&web), true),
        (&near, inter, ClusterEvent::PodAdded(&db), false),
        (&apart, inter, ClusterEvent::PodAdded(&web), false),
        (&apart, inter, ClusterEvent::PodRemoved(&web), true),
        (&apart, inter, ClusterEvent::PodRemoved(&db), false),
        // The anti-affinity of the removed pod had excluded this one.
        (&web, inter, ClusterEvent::PodRemoved(&apart), true),
        (&db, inter, ClusterEvent::PodRemoved(&apart), false),
        (
            &spread,
            FilterSet::SPREAD,
            ClusterEvent::PodAdded(&web),
            true,
        ),
        (
            &spread,
            FilterSet::SPREAD,
            ClusterEvent::PodRemoved(&web),
            true,
        ),
        (
            &spread,
            FilterSet::SPREAD,
            ClusterEvent::PodRemoved(&db),
            false,
        ),
        (&near, inter, ClusterEvent::Namespace, true),
        (&near, FilterSet::RESOURCES, ClusterEvent::Namespace, false),
        (&near, FilterSet::VOLUMES, ClusterEvent::Storage, true),
    ] {
        assert_eq!(may_help(pod, failed, &event, &cluster), want, "{event:?}");
    }
    let relabelled = ClusterEvent::PodChanged {
        before: &db,
        now: &web,
    };
    assert!(may_help(&near, inter, &relabelled, &cluster));
}
