//! Table tests for claims, volumes and ephemeral volumes.
use super::{Claims, EphemeralVolumes, Volumes};
use crate::action::Action;
use crate::cluster_state::{ClusterState, controller, key};
use crate::runner::Controller;
use coracle_object::storage::{
    BIND_COMPLETED, DEFAULT_CLASS, LOCAL_PATH_PROVISIONER, PROVISIONED_BY, SELECTED_NODE,
};
use coracle_records::replacement::NEW_VOLUME_FOR;
use jiff::Timestamp;
use serde_json::{Value, json};

fn world(volumes: &[Value], claims: &[Value], classes: &[Value], pods: &[Value]) -> ClusterState {
    let all = [
        ("v1", "PersistentVolume", volumes),
        ("v1", "PersistentVolumeClaim", claims),
        ("storage.k8s.io/v1", "StorageClass", classes),
        ("v1", "Pod", pods),
    ];
    let typed = all.into_iter().flat_map(|(version, kind, list)| {
        list.iter().map(move |object| {
            let mut object = object.clone();
            object["apiVersion"] = version.into();
            object["kind"] = kind.into();
            object
        })
    });
    ClusterState::of(&typed.collect::<Vec<_>>())
}

fn volume(name: &str, size: &str, change: &Value) -> Value {
    let mut volume = json!({"metadata": {"name": name}, "spec": {"capacity": {"storage": size},
        "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/x"}}, "status": {"phase": "Available"}});
    json_patch::merge(&mut volume, change);
    volume
}

fn claim(change: &Value) -> Value {
    let mut claim = json!({"metadata": {"name": "c", "namespace": "n", "uid": "u"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "storageClassName": ""},
        "status": {"phase": "Pending"}});
    json_patch::merge(&mut claim, change);
    claim
}

/// A short form of all plans.
fn steps(state: &ClusterState) -> Vec<String> {
    let now = Timestamp::UNIX_EPOCH;
    let mut pods: Vec<_> = state.pods.iter().map(|p| key(&p.metadata)).collect();
    for claim in state.claims.iter() {
        let namespace = claim.metadata.namespace.clone().unwrap();
        pods.extend(controller(&claim.metadata).map(|o| (namespace, o.name.clone())));
    }
    pods.sort();
    pods.dedup();
    let mut actions = Vec::new();
    for pod in pods {
        actions.extend(EphemeralVolumes.reconcile(state, &pod, now).actions);
    }
    for claim in state.claims.iter() {
        actions.extend(Claims.reconcile(state, &key(&claim.metadata), now).actions);
    }
    for volume in state.volumes.iter() {
        actions.extend(
            Volumes
                .reconcile(state, &key(&volume.metadata), now)
                .actions,
        );
    }
    let on = |part: Option<&str>| part.map_or(String::new(), |part| format!("/{part}"));
    let lines = actions.into_iter().filter_map(|action| {
        Some(match action {
            Action::Patch {
                target,
                subresource: part,
                patch,
                ..
            } => {
                let kind = if target.kind == "PersistentVolume" {
                    "volume"
                } else {
                    "claim"
                };
                let name = target.name;
                match patch["status"]["phase"].as_str() {
                    Some(phase) => format!("{kind} {name} {phase}"),
                    None => match patch["spec"]["storageClassName"].as_str() {
                        Some(class) => format!("{kind} {name} of {class}"),
                        None => format!("{kind} {name}{}", on(part)),
                    },
                }
            }
            Action::ConfirmGone(target) => format!("gone {} {}", target.kind, target.name),
            Action::ConfirmUnused(target) => format!("unused {}", target.name),
            Action::Create { target, .. } => format!("create {}", target.name),
            Action::Delete { target, .. } => format!("delete {}", target.name),
            Action::Event { reason, .. } => format!("tell {reason}"),
            _ => return None,
        })
    });
    lines.collect()
}

#[test]
fn the_released_volume_of_a_removed_node_is_deleted() {
    let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["a"]});
    for (policy, node, expected) in [
        ("Delete", "b", "gone Node a, delete v"),
        ("Delete", "a", ""),
        ("Retain", "b", ""),
    ] {
        let change = json!({"apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": {"annotations": {PROVISIONED_BY: LOCAL_PATH_PROVISIONER}},
            "spec": {"persistentVolumeReclaimPolicy": policy, "claimRef": {"uid": "u"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}}},
            "status": {"phase": "Released"}});
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": node}});
        let state = ClusterState::of(&[volume("v", "1Gi", &change), node]);
        assert_eq!(steps(&state).join(", "), expected);
    }
}

#[test]
fn the_smallest_that_fits_is_bound() {
    let volumes = [
        volume("large", "10Gi", &json!({})),
        volume("small", "512Mi", &json!({})),
        volume("fits", "2Gi", &json!({})),
        volume(
            "other-class",
            "1Gi",
            &json!({"spec": {"storageClassName": "x"}}),
        ),
        volume(
            "many",
            "1Gi",
            &json!({"spec": {"accessModes": ["ReadOnlyMany"]}}),
        ),
    ];
    assert_eq!(
        steps(&world(&volumes, &[claim(&json!({}))], &[], &[])),
        [
            "volume fits",
            "volume fits Bound",
            "claim c",
            "claim c Bound"
        ]
    );
    let picky = claim(&json!({"spec": {"selector": {"matchLabels": {"disk": "ssd"}}}}));
    assert_eq!(
        steps(&world(&volumes, &[picky], &[], &[])),
        ["tell FailedBinding"]
    );
    let named = claim(&json!({"spec": {"volumeName": "large"}}));
    assert_eq!(
        steps(&world(&volumes, &[named], &[], &[])),
        [
            "volume large",
            "volume large Bound",
            "claim c",
            "claim c Bound"
        ]
    );
    let too_small = claim(&json!({"spec": {"volumeName": "small"}}));
    assert_eq!(
        steps(&world(&volumes, &[too_small], &[], &[])),
        ["tell VolumeMismatch"]
    );
}

#[test]
fn one_volume_serves_one_claim() {
    let second = claim(&json!({"metadata": {"name": "d", "uid": "w"}}));
    let both = [claim(&json!({})), second];
    let chosen = json!({"spec": {"claimRef": {"namespace": "n", "name": "c", "uid": "u"}}});
    let planned = steps(&world(&[volume("v", "1Gi", &chosen)], &both, &[], &[]));
    assert_eq!(
        planned,
        [
            "volume v Bound",
            "claim c",
            "claim c Bound",
            "tell FailedBinding"
        ]
    );
    // Both claims may select it at once: the second write conflicts.
    let state = world(&[volume("v", "1Gi", &json!({}))], &both, &[], &[]);
    for name in ["c", "d"] {
        let key = ("n".to_owned(), name.to_owned());
        let plan = Claims.reconcile(&state, &key, Timestamp::UNIX_EPOCH);
        assert!(matches!(
            plan.actions.first(),
            Some(Action::Patch {
                resource_version: Some(_),
                ..
            })
        ));
    }
}

#[test]
fn classes_and_their_provisioners() {
    let class = |mode: &str| {
        json!({"metadata": {"name": "local-path", "annotations": {DEFAULT_CLASS: "true"}},
        "provisioner": LOCAL_PATH_PROVISIONER, "volumeBindingMode": mode})
    };
    let late = [class("WaitForFirstConsumer")];
    let open = claim(&json!({"spec": {"storageClassName": null}}));
    assert_eq!(
        steps(&world(&[], &[open], &late, &[])),
        ["claim c of local-path"]
    );
    let of_class = |annotations: Value| {
        claim(
            &json!({"metadata": {"annotations": annotations}, "spec": {"storageClassName": "local-path"}}),
        )
    };
    assert_eq!(
        steps(&world(&[], &[of_class(json!({}))], &late, &[])),
        ["tell WaitForFirstConsumer"]
    );
    let selected = of_class(json!({SELECTED_NODE: "here"}));
    assert_eq!(
        steps(&world(&[], std::slice::from_ref(&selected), &late, &[])),
        ["claim c", "tell ExternalProvisioning"]
    );
    // The volume was created for the claim and is bound to it.
    let provisioned = volume(
        "pvc-u",
        "1Gi",
        &json!({"spec": {"storageClassName": "local-path",
        "claimRef": {"namespace": "n", "name": "c", "uid": "u"}}, "status": {"phase": "Pending"}}),
    );
    assert_eq!(
        steps(&world(&[provisioned], &[selected], &late, &[])),
        ["volume pvc-u Bound", "claim c", "claim c Bound"]
    );
    let nowhere = claim(&json!({"spec": {"storageClassName": "nowhere"}}));
    assert_eq!(
        steps(&world(&[], &[nowhere], &late, &[])),
        ["tell ProvisioningFailed"]
    );
}

#[test]
fn deleted_claims_and_volumes() {
    let bound = json!({"spec": {"claimRef": {"namespace": "n", "name": "c", "uid": "u"}}, "status": {"phase": "Bound"}});
    assert_eq!(
        steps(&world(&[volume("v", "1Gi", &bound)], &[], &[], &[])),
        ["gone PersistentVolumeClaim c", "volume v Released"]
    );
    let mut released = bound.clone();
    released["status"]["phase"] = json!("Released");
    released["spec"]["persistentVolumeReclaimPolicy"] = json!("Delete");
    assert_eq!(
        steps(&world(&[volume("v", "1Gi", &released)], &[], &[], &[])),
        ["volume v Failed"]
    );
    released["metadata"] = json!({"annotations": {PROVISIONED_BY: LOCAL_PATH_PROVISIONER}});
    assert!(steps(&world(&[volume("v", "1Gi", &released)], &[], &[], &[])).is_empty());
    let lost = claim(
        &json!({"metadata": {"annotations": {BIND_COMPLETED: "yes"}}, "spec": {"volumeName": "v"}}),
    );
    assert_eq!(
        steps(&world(&[], &[lost], &[], &[])),
        ["claim c Lost", "tell ClaimLost"]
    );
}

#[test]
fn a_temporary_claim_warns_only_if_its_volume_is_gone() {
    let annotations = json!({BIND_COMPLETED: "yes", NEW_VOLUME_FOR: "data"});
    let temporary = [claim(
        &json!({"metadata": {"annotations": annotations}, "spec": {"volumeName": "v"}}),
    )];
    let passed_on = json!({"spec": {"claimRef": {"namespace": "n", "name": "data"}}});
    let warns = |volumes: &[Value]| {
        let steps = steps(&world(volumes, &temporary, &[], &[]));
        steps.iter().any(|step| step == "tell ClaimLost")
    };

    assert!(!warns(&[volume("v", "1Gi", &passed_on)]));
    assert!(warns(&[]));
}

#[test]
fn claims_and_volumes_in_use_are_protected() {
    let ending = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z",
        "finalizers": ["kubernetes.io/pvc-protection", "kubernetes.io/pv-protection"]}});
    let pod = |phase: &str| {
        json!({"metadata": {"name": "p", "namespace": "n", "uid": "1"}, "status": {"phase": phase},
        "spec": {"nodeName": "a", "containers": [], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}})
    };
    let claims = [claim(&ending)];
    assert!(steps(&world(&[], &claims, &[], &[pod("Running")])).is_empty());
    assert_eq!(
        steps(&world(&[], &claims, &[], &[pod("Succeeded")])),
        ["unused c", "claim c"]
    );
    let mut bound = ending.clone();
    bound["spec"]["claimRef"] = json!({"namespace": "n", "name": "c", "uid": "u"});
    let volumes = [volume("v", "1Gi", &bound)];
    assert!(steps(&world(&volumes, &claims, &[], &[pod("Running")])).is_empty());
    assert_eq!(
        steps(&world(&volumes, &[], &[], &[])),
        ["gone PersistentVolumeClaim c", "volume v"]
    );
}

#[test]
fn ephemeral_claims_are_created_and_deleted_with_their_pod() {
    let pod = json!({"metadata": {"name": "p", "namespace": "n", "uid": "1"}, "spec": {"containers": [],
        "volumes": [{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": {"accessModes": ["ReadWriteOnce"]}}}}]}});
    assert_eq!(
        steps(&world(&[], &[], &[], std::slice::from_ref(&pod))),
        ["create p-v"]
    );
    let owned = claim(&json!({"metadata": {"name": "p-v", "ownerReferences": [
        {"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "1", "controller": true}]}}));
    assert_eq!(
        steps(&world(&[], std::slice::from_ref(&owned), &[], &[pod])),
        ["tell FailedBinding"]
    );
    assert_eq!(
        steps(&world(&[], &[owned], &[], &[])),
        ["gone Pod p", "delete p-v", "tell FailedBinding"]
    );
}
