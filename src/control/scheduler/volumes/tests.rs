//! Claims in all states, and their restrictions on nodes.
use super::*;
use crate::pod_and_node_info::ClaimName;
use serde_json::Value;

fn storage(volumes: &[Value], claims: &[Value]) -> VolumeCache {
    fn typed<K: serde::de::DeserializeOwned>(list: &[Value]) -> Event<K> {
        let all = list
            .iter()
            .map(|v| serde_json::from_value(v.clone()).unwrap());
        Event::Restarted(all.collect())
    }
    let mut storage = VolumeCache::default();
    storage.on_volume(typed(volumes));
    storage.on_claim(typed(claims));
    storage.on_class(typed(&[
        json!({"metadata": {"name": "late"}, "provisioner": "p", "volumeBindingMode": "WaitForFirstConsumer"}),
        json!({"metadata": {"name": "fixed"}, "provisioner": NO_PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer"}),
        json!({"metadata": {"name": "now"}, "provisioner": "p", "volumeBindingMode": "Immediate"}),
    ]));
    storage
}

fn claim_of(class: &str, change: &Value) -> Value {
    let mut claim = json!({"metadata": {"name": "c", "namespace": "n", "uid": "u"}, "spec": {"storageClassName": class,
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    json_patch::merge(&mut claim, change);
    claim
}

fn volume_on(node: &str, class: &str) -> Value {
    json!({"metadata": {"name": "v", "resourceVersion": "5"}, "spec": {"storageClassName": class, "capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOnce"], "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
            {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}]}}}})
}

fn pod() -> PodInfo {
    PodInfo {
        namespace: "n".to_owned(),
        claims: Box::new([ClaimName {
            name: "c".to_owned(),
            ephemeral: false,
        }]),
        ..PodInfo::default()
    }
}

fn node(name: &str) -> NodeInfo {
    NodeInfo {
        name: name.to_owned(),
        labels: std::sync::Arc::new(
            [("kubernetes.io/hostname".to_owned(), name.to_owned())].into(),
        ),
        ..NodeInfo::default()
    }
}

#[test]
fn unschedulable_claims() {
    let bound = json!({"metadata": {"annotations": {BIND_COMPLETED: "yes"}}, "spec": {"volumeName": "v", "accessModes": ["ReadWriteOncePod"]}});
    let ending = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
    for (claims, want) in [
        (vec![], "persistentvolumeclaim \"c\" not found"),
        (
            vec![claim_of("now", &ending)],
            "persistentvolumeclaim \"c\" is being deleted",
        ),
        (
            vec![claim_of("now", &json!({}))],
            "pod has unbound immediate PersistentVolumeClaims",
        ),
        (
            vec![claim_of("none", &json!({}))],
            "pod has unbound immediate PersistentVolumeClaims",
        ),
    ] {
        let storage = storage(&[], &claims);
        assert_eq!(storage.requirements(&pod()).unwrap_err(), want);
    }
    let missing = storage(&[], &[claim_of("now", &bound)]);
    assert!(missing.is_exclusive(&pod().namespace, "c"));
    assert_eq!(
        missing.requirements(&pod()).unwrap_err(),
        "persistentvolumeclaim \"c\" bound to non-existent persistentvolume \"v\""
    );
}

#[test]
fn a_bound_volume_restricts_nodes() {
    let bound =
        json!({"metadata": {"annotations": {BIND_COMPLETED: "yes"}}, "spec": {"volumeName": "v"}});
    let storage = storage(&[volume_on("a", "late")], &[claim_of("late", &bound)]);
    let needs = storage.requirements(&pod()).unwrap();
    assert_eq!(storage.binding_steps(&needs, &node("a")), Ok(vec![]));
    assert_eq!(
        storage.binding_steps(&needs, &node("b")).unwrap_err(),
        "node(s) didn't match PersistentVolume's node affinity"
    );
}

#[test]
fn the_first_consumer_selects_the_node() {
    let fixed = storage(&[volume_on("a", "fixed")], &[claim_of("fixed", &json!({}))]);
    let needs = fixed.requirements(&pod()).unwrap();
    let keep = vec![BindingStep::ReserveVolume {
        volume: "v".to_owned(),
        version: Some("5".to_owned()),
        claim: "c".to_owned(),
        uid: Some("u".to_owned()),
    }];
    assert_eq!(fixed.binding_steps(&needs, &node("a")), Ok(keep.clone()));
    assert!(!fixed.is_in_progress(&needs, &keep, &node("a")));
    assert_eq!(
        fixed.binding_steps(&needs, &node("b")).unwrap_err(),
        "node(s) didn't find available persistent volumes to bind"
    );
    let select = vec![BindingStep::SelectNode {
        claim: "c".to_owned(),
    }];
    let cache = storage(&[], &[claim_of("late", &json!({}))]);
    let needs = cache.requirements(&pod()).unwrap();
    assert_eq!(cache.binding_steps(&needs, &node("b")), Ok(select.clone()));
    assert!(!cache.is_in_progress(&needs, &select, &node("b")));
    let chosen = json!({"metadata": {"annotations": {SELECTED_NODE: "b"}}});
    let waiting = storage(&[], &[claim_of("late", &chosen)]);
    let needs = waiting.requirements(&pod()).unwrap();
    assert!(waiting.is_in_progress(&needs, &select, &node("b")));
    assert!(is_selected_node(&needs, &node("b")) && !is_selected_node(&needs, &node("a")));
}

#[test]
fn only_its_job_gets_a_reserved_claim() {
    let reserved = json!({"metadata": {"annotations": {RESERVED_FOR_JOB: "copy"}}});
    let cache = storage(&[], &[claim_of("late", &reserved)]);
    let of_job = |name: &str| PodInfo {
        labels: Arc::new([(JOB_NAME.to_owned(), name.to_owned())].into()),
        ..pod()
    };
    assert!(cache.requirements(&of_job("copy")).is_ok());
    assert!(cache.requirements(&of_job("other")).is_err());
    assert!(cache.requirements(&pod()).is_err());
}

#[test]
fn a_node_attaches_as_many_volumes_as_its_driver_can() {
    let volume = |name: &str| json!({"metadata": {"name": name}, "spec": {"csi": {"driver": "d", "volumeHandle": name}}});
    let bound =
        json!({"metadata": {"annotations": {BIND_COMPLETED: "yes"}}, "spec": {"volumeName": "v"}});
    let mut storage = storage(&[volume("v")], &[claim_of("late", &bound)]);
    let node = |count: i32| {
        let node = json!({"metadata": {"name": "a"}, "spec": {"drivers": [
            {"name": "d", "nodeID": "a", "allocatable": {"count": count}}]}});
        Event::Applied(serde_json::from_value(node).unwrap())
    };
    for (count, fits) in [(1, true), (0, false)] {
        storage.on_csi_node(node(count));
        let needs = storage.requirements(&pod()).unwrap();
        assert_eq!(storage.check_limits(&needs, "a", &[]).is_ok(), fits);
        assert!(storage.check_limits(&needs, "b", &[]).is_ok());
        assert!(storage.check_limits(&[], "a", &[]).is_ok());
    }
}

#[test]
fn volumes_are_created_where_class_and_driver_allow_it() {
    let mut storage = storage(&[], &[claim_of("late", &json!({}))]);
    let class = |allowed: &[&str]| {
        let terms = json!([{"matchLabelExpressions": [{"key": "kubernetes.io/hostname", "values": allowed}]}]);
        let class = json!({"metadata": {"name": "late"}, "provisioner": "p",
            "volumeBindingMode": "WaitForFirstConsumer", "allowedTopologies": terms});
        Event::Applied(serde_json::from_value(class).unwrap())
    };
    let check = |storage: &VolumeCache| {
        let needs = storage.requirements(&pod()).unwrap();
        let steps = ["a", "b"].map(|name| storage.binding_steps(&needs, &node(name)));
        steps.map(|steps| steps.map(|steps| steps.len()))
    };
    storage.on_class(class(&["b"]));
    let elsewhere = "node(s) didn't find available persistent volumes to bind".to_owned();
    assert_eq!(check(&storage), [Err(elsewhere), Ok(1)]);
    storage.on_class(class(&["a", "b"]));
    let capacity = |capacity: &str, largest: Option<&str>| {
        let free = json!({"metadata": {"name": "free", "namespace": "n"}, "storageClassName": "late",
            "capacity": capacity, "maximumVolumeSize": largest,
            "nodeTopology": {"matchLabels": {"kubernetes.io/hostname": "a"}}});
        Event::Applied(serde_json::from_value(free).unwrap())
    };
    storage.provisioning.on_capacity(capacity("10Gi", None));
    // Without this the driver's figures do not count.
    assert_eq!(check(&storage), [Ok(1), Ok(1)]);
    let driver = json!({"metadata": {"name": "p"}, "spec": {"storageCapacity": true}});
    let driver = Event::Applied(serde_json::from_value(driver).unwrap());
    storage.provisioning.on_driver(driver);
    let full = Err("node(s) did not have enough free storage".to_owned());
    assert_eq!(check(&storage), [Ok(1), full.clone()]);
    for too_small in [capacity("1023Mi", None), capacity("10Gi", Some("1Mi"))] {
        storage.provisioning.on_capacity(too_small);
        assert_eq!(check(&storage), [full.clone(), full.clone()]);
    }
}
