//! Container configuration and volumes.

use super::*;

pub fn situations() -> Vec<Situation> {
    let without_class = |mut facts: PodFacts| {
        for reference in &mut facts.references {
            let message = "storageclass.storage.k8s.io \"slow\" not found";
            reference.events = vec![event("ProvisioningFailed", message)];
        }
        facts
    };
    let env = |field: &str| {
        let mut pod = waiting("CreateContainerConfigError", "x");
        pod["spec"]["containers"][0]["env"] =
            json!([{"name": "A", "valueFrom": {field: {"name": "settings", "key": "colour"}}}]);
        pod
    };
    let volume = |volume: Value| {
        let mut pod = waiting("ContainerCreating", "");
        pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": volume["name"]}]);
        pod["spec"]["volumes"] = json!([volume]);
        pod
    };
    let claim = || volume(json!({"name": "v", "persistentVolumeClaim": {"claimName": "data"}}));
    let mut secret = waiting("ErrImagePull", "r.io denies access to it: unauthorized");
    secret["spec"]["imagePullSecrets"] = json!([{"name": "login"}]);
    vec![
        (
            "no config map",
            with_references(
                env("configMapKeyRef"),
                ReferenceKind::ConfigMap,
                &Lookup::Missing,
            ),
            &[
                "configmap \"settings\" does not exist in namespace shop",
                "coracle -n shop create configmap settings",
            ],
        ),
        (
            "no secret",
            with_references(env("secretKeyRef"), ReferenceKind::Secret, &Lookup::Missing),
            &[
                "secret \"settings\" does not exist",
                "create secret generic settings",
            ],
        ),
        (
            "no key",
            with_references(
                env("configMapKeyRef"),
                ReferenceKind::ConfigMap,
                &Lookup::Found(json!({"data": {"color": "red"}})),
            ),
            &["has no key \"colour\"", "it has color"],
        ),
        (
            "root forbidden",
            facts(waiting(
                "CreateContainerConfigError",
                "container has runAsNonRoot and image will run as root",
            )),
            &["runAsUser"],
        ),
        (
            "volume of no config map",
            with_references(
                volume(json!({"name": "v", "configMap": {"name": "files"}})),
                ReferenceKind::ConfigMap,
                &Lookup::Missing,
            ),
            &["(FailedMount): configmap \"files\" does not exist"],
        ),
        (
            "volume of no secret",
            with_references(
                volume(json!({"name": "v", "projected": {"sources": [{"secret": {"name": "s"}}]}})),
                ReferenceKind::Secret,
                &Lookup::Missing,
            ),
            &["secret \"s\" does not exist"],
        ),
        (
            "host path",
            with_events(
                volume(json!({"name": "v", "hostPath": {"path": "/x", "type": "Directory"}})),
                &[(
                    "FailedMount",
                    "MountVolume.SetUp failed: hostPath type check failed: /x is not a directory",
                )],
            ),
            &["does not match hostPath.type", "DirectoryOrCreate"],
        ),
        (
            "no claim",
            with_references(claim(), ReferenceKind::Claim, &Lookup::Missing),
            &["claim \"data\" (PersistentVolumeClaim) does not exist"],
        ),
        (
            "unbound claim",
            with_references(
                claim(),
                ReferenceKind::Claim,
                &Lookup::Found(
                    json!({"spec": {"storageClassName": "slow"}, "status": {"phase": "Pending"}}),
                ),
            ),
            &[
                "not bound to a volume yet",
                "storage class \"slow\"",
                "describe pvc data",
            ],
        ),
        (
            "claim of a class that is not there",
            without_class(with_references(
                claim(),
                ReferenceKind::Claim,
                &Lookup::Found(
                    json!({"spec": {"storageClassName": "slow"}, "status": {"phase": "Pending"}}),
                ),
            )),
            &["the storage class \"slow\" does not exist"],
        ),
        (
            "lost claim",
            with_references(
                claim(),
                ReferenceKind::Claim,
                &Lookup::Found(json!({"spec": {"volumeName": "pv1"}, "status": {"phase": "Lost"}})),
            ),
            &["has lost its volume pv1"],
        ),
        (
            "sandbox",
            with_events(
                waiting("ContainerCreating", ""),
                &[("FailedCreatePodSandBox", "no veth")],
            ),
            &["namespaces and network", "coracle doctor"],
        ),
    ]
}
