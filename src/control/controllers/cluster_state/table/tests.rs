//! Applies versions of an object from two sources in any order.
use super::*;
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::json;

fn map(name: &str, version: u64, owner: Option<&str>) -> ConfigMap {
    let owners = owner.map(|uid| json!([{"apiVersion": "v1", "kind": "K", "name": "o", "uid": uid, "controller": true}]));
    serde_json::from_value(json!({"metadata": {
        "namespace": "a", "name": name, "uid": name, "resourceVersion": version.to_string(), "ownerReferences": owners,
    }}))
    .unwrap()
}

fn names(table: &Table<ConfigMap>) -> Vec<(String, u64)> {
    let name = |m: &Arc<ConfigMap>| (key(&m.metadata).1, revision(&m.metadata));
    table.iter().map(name).collect()
}

#[test]
fn the_newer_version_wins() {
    let mut table = Table::default();
    assert!(!table.is_synced());
    table.apply(Event::Restarted(vec![map("x", 5, None)]));
    assert!(table.is_synced());
    assert!(table.apply_written(map("x", 9, None)).is_some());
    // The watch is behind.
    assert!(table.apply(Event::Applied(map("x", 7, None))).is_empty());
    assert_eq!(names(&table), [("x".to_owned(), 9)]);
    assert!(table.apply(Event::Applied(map("x", 9, None))).is_empty());
    // The deletion of an earlier object with this name.
    table.apply(Event::Deleted(map("x", 8, None)));
    assert_eq!(names(&table), [("x".to_owned(), 9)]);
    table.apply(Event::Deleted(map("x", 12, None)));
    assert_eq!(names(&table), []);
    // The result of a write arrives after the deletion event.
    assert!(table.apply_written(map("x", 11, None)).is_none());
    assert_eq!(names(&table), []);
}

#[test]
fn a_list_removes_missing_objects() {
    let mut table = Table::default();
    table.apply(Event::Restarted(vec![map("x", 1, None), map("y", 2, None)]));
    let diffs = table.apply(Event::Restarted(vec![map("y", 2, None)]));
    assert_eq!(diffs.len(), 1);
    assert_eq!(diffs[0].key().unwrap().1, "x");
    assert!(diffs[0].new.is_none());
}

#[test]
fn objects_are_found_by_owner() {
    let mut table = Table::default();
    table.apply(Event::Applied(map("x", 1, Some("u"))));
    table.apply(Event::Applied(map("y", 2, Some("u"))));
    assert_eq!(table.owned_by("u").count(), 2);
    let diffs = table.apply(Event::Applied(map("x", 3, Some("v"))));
    assert_eq!(
        diffs[0].controllers("K"),
        [("a".to_owned(), "o".to_owned())]
    );
    assert_eq!(
        (table.owned_by("u").count(), table.owned_by("v").count()),
        (1, 1)
    );
    assert!(
        table
            .apply_deleted(&("a".into(), "y".into()), "other")
            .is_none()
    );
    assert!(
        table
            .apply_deleted(&("a".into(), "y".into()), "y")
            .is_some()
    );
    assert_eq!(table.owned_by("u").count(), 0);
    assert_eq!(table.in_namespace("a").count(), 1);
    assert_eq!(table.in_namespace("b").count(), 0);
}

#[test]
fn labels_find_the_current_objects_of_their_namespace() {
    let labelled = |namespace: &str, name: &str, version: u64, app: &str| {
        let mut object = map(name, version, None);
        object.metadata.namespace = Some(namespace.to_owned());
        object.metadata.labels = serde_json::from_value(json!({"app": app, "all": "1"})).unwrap();
        object
    };
    let mut table = Table::default();
    table.apply(Event::Restarted(vec![
        labelled("a", "z", 1, "x"),
        labelled("a", "moves", 2, "x"),
        labelled("a", "goes", 3, "x"),
        labelled("b", "z", 4, "x"),
        labelled("a", "b", 5, "x"),
    ]));
    table.apply(Event::Applied(labelled("a", "moves", 6, "y")));
    table.apply(Event::Deleted(labelled("a", "goes", 7, "x")));
    table.apply(Event::Applied(labelled("a", "z", 8, "x")));
    for (selector, expected) in [
        ("all=1,app=x", &[5, 8][..]),
        ("app=y", &[6]),
        ("all=1,app!=x", &[6]),
        ("app in (x,y)", &[5, 6, 8]),
        ("", &[5, 6, 8]),
        ("app=x,other=1", &[]),
    ] {
        let parsed = LabelSelector::parse(selector).unwrap();
        let found = table
            .selected("a", &parsed)
            .map(|object| revision(&object.metadata));
        assert_eq!(found.collect::<Vec<_>>(), expected, "{selector}");
    }
}

#[test]
fn selectors_are_found_by_the_labels_that_they_match() {
    let selecting = |name: &str, version: u64, selector: serde_json::Value| ConfigMap {
        data: serde_json::from_value(selector).unwrap(),
        ..map(name, version, None)
    };
    let mut table = Table::<ConfigMap>::default().with_selector(|map| map.data.as_ref());
    table.apply(Event::Restarted(vec![
        selecting("both", 1, json!({"all": "1", "app": "x"})),
        selecting("other", 2, json!({"all": "1", "app": "y"})),
        selecting("changes", 3, json!({"app": "x"})),
        selecting("none", 4, json!(null)),
    ]));
    table.apply(Event::Applied(selecting("changes", 5, json!({"all": "1"}))));
    for (namespace, labels, expected) in [
        (
            "a",
            json!({"all": "1", "app": "x", "more": "1"}),
            &[1, 5][..],
        ),
        ("a", json!({"app": "x"}), &[]),
        ("b", json!({"all": "1"}), &[]),
    ] {
        let pod =
            serde_json::from_value(json!({"namespace": namespace, "labels": labels})).unwrap();
        let mut found: Vec<u64> = table
            .selecting(&pod)
            .map(|object| revision(&object.metadata))
            .collect();
        found.sort_unstable();
        assert_eq!(found, expected, "{namespace} {labels}");
    }
}
