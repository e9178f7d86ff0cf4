//! Owners and dependents in all states, and the garbage collector's actions for them.
use super::*;
use crate::cluster_state::ownership_graph::Meta;
use coracle_client::discovery::Resource;
use coracle_client::informer::Event;
use std::sync::Arc;

/// An object: name (also its uid), owners (`!` marks those it does not block), finalizers, whether it is terminating.
type Row<'a> = (&'a str, &'a [&'a str], &'a [&'a str], bool);

fn resource(api_version: &str, plural: &str, kind: &str, namespaced: bool) -> Arc<Resource> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    Arc::new(Resource {
        api_version: api_version.into(),
        is_stored_version: true,
        served_versions: vec![api_version.into()],
        group: group.into(),
        version: version.into(),
        plural: plural.into(),
        kind: kind.into(),
        namespaced,
        is_aggregated: false,
    })
}

fn graph(rows: &[Row]) -> Graph {
    let resource = resource("v1", "configmaps", "ConfigMap", true);
    let mut graph = Graph::default();
    graph.set_resources(std::slice::from_ref(&resource));
    let objects: Vec<Meta> = rows
        .iter()
        .map(|(name, owners, finalizers, ending)| {
            let owners: Vec<Value> = owners
                .iter()
                .map(|owner| {
                    let name = owner.trim_start_matches('!');
                    json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": name,
                        "blockOwnerDeletion": !owner.starts_with('!')})
                })
                .collect();
            meta(json!({"namespace": "a", "name": name, "uid": name,
                "resourceVersion": "1", "ownerReferences": owners, "finalizers": finalizers,
                "deletionTimestamp": ending.then_some("2026-01-01T00:00:00Z")}))
        })
        .collect();
    graph.apply(&resource, Event::Restarted(objects));
    assert!(graph.is_synced());
    graph
}

fn meta(metadata: Value) -> Meta {
    serde_json::from_value(json!({"metadata": metadata})).unwrap()
}

/// A short form of the actions for `name`.
fn actions_for(rows: &[Row], name: &str) -> Vec<String> {
    let graph = graph(rows);
    actions_in(&graph, name)
}

fn actions_in(graph: &Graph, name: &str) -> Vec<String> {
    let Some(node) = graph.get(uid_bits(name)) else {
        return Vec::new();
    };
    let describe = |action: &Action| match action {
        Action::ConfirmGone(target) => format!("gone? {}", target.name),
        Action::Delete {
            target,
            propagation,
            ..
        } => {
            format!("delete {} {}", target.name, propagation.unwrap_or_default())
        }
        Action::Patch { target, patch, .. } => {
            let owners = patch["metadata"]["ownerReferences"].as_array();
            let owners = owners.map(|o| {
                o.iter()
                    .map(|o| o["name"].as_str().unwrap())
                    .collect::<Vec<_>>()
            });
            format!(
                "{} {}",
                target.name,
                owners.map_or_else(|| patch["metadata"].to_string(), |o| format!("{o:?}"))
            )
        }
        Action::Event {
            reason, message, ..
        } => format!("{reason} {message}"),
        other => format!("{other:?}"),
    };
    actions(graph, node).iter().map(describe).collect()
}

#[test]
fn dependents_and_owners_are_deleted_in_order() {
    let foreground: &[&str] = &[FOREGROUND];
    let orphan: &[&str] = &[ORPHAN];
    let cases: &[(&[Row], &str, &[&str])] = &[
        (
            &[("o", &[], &[], false), ("d", &["o"], &[], false)],
            "d",
            &[],
        ),
        (
            &[("d", &["o"], &[], false)],
            "d",
            &["gone? o", "delete d Background"],
        ),
        (&[("d", &["o"], &[], true)], "d", &[]),
        // One owner still exists.
        (
            &[("p", &[], &[], false), ("d", &["o", "p"], &[], false)],
            "d",
            &["gone? o", "d [\"p\"]"],
        ),
        // An owner that is terminating for another reason still exists.
        (
            &[("o", &[], &["x"], true), ("d", &["o"], &[], false)],
            "d",
            &[],
        ),
        // Foreground: dependents are deleted first, and their own dependents before them.
        (
            &[("o", &[], foreground, true), ("d", &["o"], &[], false)],
            "o",
            &[],
        ),
        (
            &[("o", &[], foreground, true), ("d", &["o"], &[], false)],
            "d",
            &["delete d Background"],
        ),
        (
            &[
                ("o", &[], foreground, true),
                ("d", &["o"], &[], false),
                ("e", &["d"], &[], false),
            ],
            "d",
            &["delete d Foreground"],
        ),
        (
            &[("o", &[], foreground, true)],
            "o",
            &["o {\"finalizers\":null}"],
        ),
        (
            &[("o", &[], foreground, true), ("d", &["!o"], &[], false)],
            "o",
            &["o {\"finalizers\":null}"],
        ),
        // Orphan: dependents drop the owner reference.
        (
            &[
                ("o", &[], orphan, true),
                ("d", &["o"], &[], false),
                ("e", &["o", "p"], &[], false),
            ],
            "o",
            &[
                "d {\"ownerReferences\":null}",
                "e [\"p\"]",
                "o {\"finalizers\":null}",
            ],
        ),
        // A dependent deleted by the collector still orphans its own dependents if it has the `orphan` finalizer.
        (
            &[("d", &["o"], orphan, false)],
            "d",
            &["gone? o", "delete d Orphan"],
        ),
    ];
    for (rows, name, expected) in cases {
        // Dependents have no defined order.
        let mut found = actions_for(rows, name);
        found.sort();
        let mut expected: Vec<&str> = expected.to_vec();
        expected.sort_unstable();
        assert_eq!(found, expected, "{name} of {rows:?}");
    }
}

#[test]
fn owners_in_a_cycle_do_not_wait_for_each_other() {
    let foreground: &[&str] = &[FOREGROUND];
    let free = "finalizers\":null}";
    // The third is deleted last; its deletion would wait for the first's.
    let mut rows: Vec<Row> = vec![
        ("a", &["c"], foreground, true),
        ("b", &["a"], foreground, true),
        ("c", &["b"], &[], false),
    ];
    assert_eq!(actions_for(&rows, "a"), [""; 0]);
    assert_eq!(actions_for(&rows, "b"), [""; 0]);
    assert_eq!(actions_for(&rows, "c"), ["delete c Foreground"]);
    rows[2] = ("c", &["b"], foreground, true);
    for name in ["a", "b", "c"] {
        assert_eq!(
            actions_for(&rows, name),
            [format!("{name} {{\"{free}")],
            "{name}"
        );
    }
    // A leaf that others wait for, and that waits for none of them, still blocks its owner.
    rows.push(("leaf", &["a"], &["x"], true));
    assert_eq!(actions_for(&rows, "a"), [""; 0]);
    let own: &[Row] = &[("a", &["a"], foreground, true)];
    assert_eq!(actions_for(own, "a"), [format!("a {{\"{free}")]);
}

#[test]
fn an_owner_is_reconciled_when_a_dependent_drops_it() {
    let mut graph = graph(&[
        ("o", &[], &[FOREGROUND], true),
        ("d", &["o"], &["x"], false),
    ]);
    let kind = graph.get(uid_bits("o")).unwrap().resource.clone();
    let free = meta(json!({"namespace": "a", "name": "d", "uid": "d", "resourceVersion": "2"}));
    let touched = graph.apply(&kind, Event::Applied(free));
    assert!(touched.contains(&uid_bits("o")));
    assert_eq!(actions_in(&graph, "o"), ["o {\"finalizers\":null}"]);
}

/// Actions for an object in `namespace` with one owner. ConfigMap `o` is in namespace `a`; Node `n` is cluster-scoped.
fn actions_with_owner(namespace: &str, api_version: &str, kind: &str, owner: &str) -> Vec<String> {
    let kinds = [
        resource("v1", "configmaps", "ConfigMap", true),
        resource("v1", "nodes", "Node", false),
    ];
    let mut graph = Graph::default();
    graph.set_resources(&kinds);
    let reference = json!([{"apiVersion": api_version, "kind": kind, "name": owner, "uid": owner}]);
    let dependent = meta(json!({"namespace": namespace, "name": "d", "uid": "d",
        "resourceVersion": "2", "ownerReferences": reference}));
    let map = meta(json!({"namespace": "a", "name": "o", "uid": "o", "resourceVersion": "1"}));
    let node = meta(json!({"name": "n", "uid": "n", "resourceVersion": "1"}));
    let (maps, nodes) = if namespace.is_empty() {
        (vec![map], vec![node, dependent])
    } else {
        (vec![map, dependent], vec![node])
    };
    graph.apply(&kinds[0], Event::Restarted(maps));
    graph.apply(&kinds[1], Event::Restarted(nodes));
    actions_in(&graph, "d")
}

#[test]
fn only_objects_without_any_owner_are_deleted() {
    let nothing: &[&str] = &[];
    let deletion = &["gone? x", "delete d Background"];
    let invalid = |namespace: &str| {
        format!(
            "OwnerRefInvalidNamespace ownerRef [v1/ConfigMap, namespace: {namespace}, name: o, uid: o] does not exist in namespace {namespace:?}"
        )
    };
    for (namespace, api_version, kind, owner, expected) in [
        ("a", "v1", "ConfigMap", "o", nothing),
        ("a", "v1", "Node", "n", nothing),
        ("", "v1", "Node", "n", nothing),
        ("a", "v1", "ConfigMap", "x", deletion),
        ("", "v1", "Node", "x", deletion),
        // The API does not serve the kind, or not in this version. The owner may come back later.
        ("a", "example.com/v1", "Widget", "x", nothing),
        ("a", "v2", "ConfigMap", "x", nothing),
        ("a", "v2", "ConfigMap", "o", nothing),
        ("a", "example.com/v1", "ConfigMap", "o", nothing),
        // The uid belongs to an object of another kind.
        (
            "a",
            "v1",
            "ConfigMap",
            "n",
            &["gone? n", "delete d Background"],
        ),
        // The reference does not say in which namespace the owner is.
        ("", "v1", "ConfigMap", "x", nothing),
        ("", "v1", "ConfigMap", "o", &[&invalid("")]),
        (
            "b",
            "v1",
            "ConfigMap",
            "o",
            &[&invalid("b"), "gone? o", "delete d Background"],
        ),
    ] {
        let found = actions_with_owner(namespace, api_version, kind, owner);
        assert_eq!(
            found, expected,
            "{api_version} {kind} {owner} of one in {namespace:?}"
        );
    }
}
