//! What real software assumes of a cluster, although no conformance test asks for it.

use crate::busybox::IMAGE;
use crate::common::{eventually, seen};
use crate::volumes::{apply, output, pod};

tests![
    a_pod_with_a_terminal_limits_of_its_own_and_an_unused_volume,
    a_migration_lets_a_definition_drop_its_old_version,
    a_claim_gets_a_volume_with_its_attributes,
    a_claim_says_whether_a_pod_needs_it,
    a_running_init_container_has_started,
    a_strategic_patch_may_name_another_kind,
];

fn a_pod_with_a_terminal_limits_of_its_own_and_an_unused_volume() {
    let namespace = "expectations";
    let node = crate::namespace(namespace);
    node.apply(&format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: p, namespace: {namespace}}}
spec:
  terminationGracePeriodSeconds: 0
  resources: {{limits: {{memory: 64Mi}}, requests: {{memory: 32Mi}}}}
  containers:
  - name: c
    image: {IMAGE}
    tty: true
    command: [sh, -c, 'echo limit $LIMIT > /dev/console; exec sleep 3600']
    env: [{{name: LIMIT, valueFrom: {{resourceFieldRef: {{resource: limits.memory, divisor: 1Mi}}}}}}]
    volumeMounts: [{{name: used, mountPath: /used}}]
  volumes: [{{name: used, emptyDir: {{}}}}, {{name: unused, configMap: {{name: missing}}}}]"
    ));
    let kubectl = |arguments: &[&str]| node.kubectl(&[&["-n", namespace], arguments].concat());
    assert!(eventually(
        || seen(kubectl(&["logs", "p"]).stdout).trim() == "limit 64"
    ));
    node.wait_for(
        namespace,
        "pod/p",
        "{.status.containerStatuses[0].volumeMounts[0].mountPath}",
        "/used",
    );
    // Python spells it so. If it counted as true, this would never end.
    kubectl(&[
        "get",
        "--request-timeout=30s",
        "--raw",
        &format!("/api/v1/namespaces/{namespace}/pods/p/log?follow=False"),
    ])
    .must()
    .must_say("limit 64");
    kubectl(&[
        "patch",
        "pod",
        "p",
        "--subresource=resize",
        "-p",
        r#"{"spec": {"resources": {"limits": {"memory": "96Mi"}}}}"#,
    ])
    .must();
    node.wait_for(
        namespace,
        "pod/p",
        "{.status.containerStatuses[0].restartCount} {.status.resources.limits.memory}",
        "0 96Mi",
    );
    let features = node.value("", "nodes", "{.items[*].status.declaredFeatures}");
    assert!(
        features.contains("InPlacePodLevelResourcesVerticalScaling"),
        "{features}"
    );
    kubectl(&["explain", "pod.spec.containers.tty"])
        .must()
        .must_say("Give the program a terminal.");
}

fn a_migration_lets_a_definition_drop_its_old_version() {
    let (node, name) = (crate::shared(), "buoys.migration.example.com");
    let definition = |stored: &str, versions: &[&str]| {
        let version = |name: &&str| {
            format!(
                "{{name: {name}, served: true, storage: {}, schema: {{openAPIV3Schema: {{type: object}}}}}}",
                *name == stored
            )
        };
        let versions = versions.iter().map(version).collect::<Vec<_>>().join(", ");
        let text = format!(
            "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nmetadata: {{name: {name}}}\n\
             spec: {{group: migration.example.com, scope: Cluster, names: {{kind: Buoy, plural: buoys}}, versions: [{versions}]}}"
        );
        node.kubectl_input(&["apply", "-f", "-"], &text)
    };
    let migrate = |resource: &str| {
        node.apply(&format!(
            "apiVersion: storagemigration.k8s.io/v1\nkind: StorageVersionMigration\nmetadata: {{name: {resource}}}\n\
             spec: {{resource: {{group: migration.example.com, resource: {resource}}}}}"
        ))
    };
    definition("v1", &["v1"]).must();
    node.kubectl(&[
        "wait",
        "--for=condition=Established",
        &format!("crd/{name}"),
    ])
    .must();
    // More than one page.
    let buoys: Vec<String> = (0..101)
        .map(|number| {
            format!(
                "apiVersion: migration.example.com/v1\nkind: Buoy\nmetadata: {{name: b{number}}}\n"
            )
        })
        .collect();
    node.kubectl_input(&["create", "-f", "-"], &buoys.join("---\n"))
        .must();
    definition("v2", &["v1", "v2"]).must();
    definition("v2", &["v2"]).must_fail_with("storedVersions");
    let versions = || node.value("", name, "{.items[*].metadata.resourceVersion}");
    let before = versions();

    for (resource, end) in [("buoys", "Succeeded"), ("absent", "Failed")] {
        migrate(resource);
        node.kubectl(&[
            "wait",
            "--timeout=60s",
            &format!("--for=condition={end}"),
            &format!("storageversionmigration/{resource}"),
        ])
        .must();
    }
    assert_eq!(
        before
            .split(' ')
            .zip(versions().split(' '))
            .filter(|(old, new)| old != new)
            .count(),
        101
    );
    definition("v2", &["v2"]).must();
    node.kubectl(&[
        "delete",
        &format!("crd/{name}"),
        "storageversionmigration/buoys",
        "storageversionmigration/absent",
    ])
    .must();
}

fn a_claim_gets_a_volume_with_its_attributes() {
    let namespace = "attributes";
    let node = crate::namespace(namespace);
    let common = "accessModes: [ReadWriteOnce], storageClassName: attributes";
    for (class, size) in [("slow", 1), ("quick", 2)] {
        node.apply(&format!(
            "apiVersion: v1\nkind: PersistentVolume\nmetadata: {{name: attributes-{class}}}\n\
             spec: {{{common}, capacity: {{storage: {size}Mi}}, volumeAttributesClassName: {class}, csi: {{driver: a.example.com, volumeHandle: {class}}}}}"
        ));
    }
    node.apply(&format!(
        "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: c, namespace: {namespace}}}\n\
         spec: {{{common}, resources: {{requests: {{storage: 1Mi}}}}, volumeAttributesClassName: quick}}"
    ));
    node.wait_for(
        namespace,
        "persistentvolumeclaim/c",
        "{.spec.volumeName} {.status.currentVolumeAttributesClassName}",
        "attributes-quick quick",
    );
    node.kubectl(&[
        "-n",
        namespace,
        "patch",
        "pvc",
        "c",
        "-p",
        r#"{"spec": {"volumeAttributesClassName": "slow"}}"#,
    ])
    .must();
    node.kubectl(&[
        "-n",
        namespace,
        "delete",
        "pvc/c",
        "pv/attributes-slow",
        "pv/attributes-quick",
    ])
    .must();
}

fn a_claim_says_whether_a_pod_needs_it() {
    let space = "unused-claim";
    let node = crate::namespace(space);
    let claim = "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: c}\n\
                 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}";
    apply(&node, space, claim);
    let expect = |status| {
        node.wait_for(
            space,
            "pvc/c",
            &crate::probes::condition("Unused", "status"),
            status,
        );
    };
    let volume = "  volumes: [{name: v, persistentVolumeClaim: {claimName: c}}]";
    output(
        &node,
        space,
        "finished",
        &pod("finished", "Never", "true", volume, ""),
    );
    expect("True");
    apply(
        &node,
        space,
        &pod(
            "pending",
            "Never",
            "true",
            &format!("{volume}\n  schedulerName: nobody"),
            "",
        ),
    );
    expect("False");
    node.kubectl(&["-n", space, "delete", "pod/pending"]).must();
    expect("True");
}

/// Scripts wait for this before they copy files into it.
fn a_running_init_container_has_started() {
    let space = "init-started";
    let node = crate::namespace(space);
    let init =
        format!("  initContainers: [{{name: init, image: {IMAGE}, command: [sleep, '3600']}}]");
    apply(&node, space, &pod("p", "Never", "true", &init, ""));
    let path =
        "{.status.initContainerStatuses[0].started} {.status.initContainerStatuses[0].ready}";
    node.wait_for(space, "pod/p", path, "true false");
}

/// Ansible's `k8s_scale` sends such a patch.
fn a_strategic_patch_may_name_another_kind() {
    let space = "patched-kind";
    let node = crate::namespace(space);
    let kubectl =
        |line: &str| node.kubectl(&format!("-n {space} {line}").split(' ').collect::<Vec<_>>());
    kubectl(&format!("create deployment d --replicas=0 --image={IMAGE}")).must();
    let patch = r#"patch deployment/d --subresource=scale --dry-run=server -oyaml -p {"apiVersion":"apps/v1","kind":"Deployment","spec":{"replicas":2}}"#;
    kubectl(patch)
        .must()
        .must_say("kind: Scale")
        .must_say("replicas: 2");
    kubectl(&format!("{patch} --type=merge")).must_fail_with("does not match");
}
