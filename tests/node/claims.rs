//! PersistentVolumeClaims: binding, provisioning and reclaim policies.

use crate::common::{TestNode, eventually, wait_for_output};
use crate::volumes::{apply, output, pod};
use crate::{namespace, shared};

tests![
    the_default_class_makes_a_volume,
    the_first_user_gives_a_claim_to_its_group,
    a_claim_is_bound_to_a_volume_that_fits,
    a_pod_waits_for_its_claim,
    read_write_once_pod_allows_one_pod,
    a_node_gives_an_exclusive_claim_to_one_pod,
    an_ephemeral_volume_goes_with_its_pod,
    unsupported_volumes_are_refused,
];

pub fn claim(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {name}}}\nspec: {{resources: {{requests: {{storage: 64Mi}}}}, {spec}}}\n"
    )
}

pub fn user(name: &str, restart: &str, script: &str, claim: &str) -> String {
    pod(
        name,
        restart,
        script,
        &format!("  volumes: [{{name: v, persistentVolumeClaim: {{claimName: {claim}}}}}]"),
        "    volumeMounts: [{name: v, mountPath: /v}]",
    )
}

fn the_default_class_makes_a_volume() {
    let node = namespace("pvc-default");
    node.kubectl(&["get", "storageclass"])
        .must_say("coracle-local-path (default)")
        .must_say("WaitForFirstConsumer");
    apply(
        &node,
        "pvc-default",
        &claim("data", "accessModes: [ReadWriteOnce]"),
    );
    node.wait_for(
        "pvc-default",
        "pvc/data",
        "{.spec.storageClassName}",
        "coracle-local-path",
    );
    assert!(eventually(|| node
        .kubectl(&["-n", "pvc-default", "describe", "pvc", "data"])
        .stdout
        .contains("waiting for first consumer")));
    output(
        &node,
        "pvc-default",
        "writes",
        &user("writes", "Never", "echo kept > /v/f", "data"),
    );
    node.wait_for("pvc-default", "pvc/data", "{.status.phase}", "Bound");
    node.kubectl(&["-n", "pvc-default", "get", "pvc"])
        .must_say("64Mi")
        .must_say("RWO");
    let volume = node.value("pvc-default", "pvc/data", "{.spec.volumeName}");
    let path = node.value(
        "pvc-default",
        &format!("pv/{volume}"),
        "{.spec.hostPath.path}",
    );
    assert!(
        path.starts_with(&*node.data_dir().join("storage").to_string_lossy()),
        "{path}"
    );
    node.kubectl(&["get", "pv", &volume])
        .must_say("pvc-default/data")
        .must_say("Bound");
    node.kubectl(&["-n", "pvc-default", "delete", "pod", "writes"])
        .must();
    let content = output(
        &node,
        "pvc-default",
        "reads",
        &user("reads", "Always", "cat /v/f; sleep 3600", "data")
            .replace("Always", "Never")
            .replace("; sleep 3600", ""),
    );
    assert_eq!(content, "kept\n");
    node.coracle(&["node", "remove", &node.name])
        .must_fail_with("claim pvc-default/data is local")
        .must_fail_with("Confirm with --destroy-volumes");

    // Without its directory, a pod waits until a person accepts the loss.
    coracle_host::remove_dir_all(&path).unwrap();
    apply(
        &node,
        "pvc-default",
        &user("holds", "Always", "sleep 3600", "data"),
    );
    let reason = "{.status.containerStatuses[0].state.waiting.reason}";
    node.wait_for("pvc-default", "pod/holds", reason, "LocalVolumeMissing");
    let backup = user("saves", "Never", "true", "data").replace(
        "labels:",
        "annotations: {coracle.dev/pausing-container: main}, labels:",
    );
    apply(&node, "pvc-default", &backup);
    node.wait_for(
        "pvc-default",
        "pod/saves",
        "{.status.reason}",
        "LocalVolumeMissing",
    );
    node.kubectl(&["-n", "pvc-default", "delete", "pod", "saves"])
        .must();
    assert!(!std::path::Path::new(&path).exists());
    let accept = ["volume", "accept-damage", "data", "-n", "pvc-default"];
    wait_for_output(|| node.coracle(&["status"]), &[&accept.join(" ")]);
    node.coracle(&accept).must_say("without the lost data");

    // A claim in use stays until its pod is gone. Then its volume is deleted with the data.
    node.wait_for("pvc-default", "pod/holds", "{.status.phase}", "Running");
    node.kubectl(&["-n", "pvc-default", "delete", "pvc", "data", "--wait=false"])
        .must();
    node.kubectl(&["-n", "pvc-default", "get", "pvc", "data"])
        .must_say("Terminating");
    node.kubectl(&["-n", "pvc-default", "delete", "pod", "holds"])
        .must();
    assert!(eventually(|| !node
        .kubectl(&["-n", "pvc-default", "get", "pvc", "data"])
        .ok));
    assert!(eventually(|| !node.kubectl(&["get", "pv", &volume]).ok));
    assert!(!std::path::Path::new(&path).exists());
}

fn the_first_user_gives_a_claim_to_its_group() {
    const SPACE: &str = "pvc-group";
    let node = namespace(SPACE);
    let kubectl = |line: &str| {
        let words: Vec<&str> = ["-n", SPACE].into_iter().chain(line.split(' ')).collect();
        node.kubectl(&words)
    };
    let modes_for = |name: &str, context: &str| {
        let script = "busybox stat -c '%a %g' /v /v/f";
        let context = format!("spec:\n  securityContext: {{{context}}}\n");
        let manifest = user(name, "Never", script, "data").replace("spec:\n", &context);
        output(&node, SPACE, name, &manifest)
    };
    let (untouched, given) = ("777 0\n600 0\n", "2777 7\n660 7\n");

    apply(&node, SPACE, &claim("data", "accessModes: [ReadWriteOnce]"));
    let script = "umask 77; echo written > /v/f; sleep 3600";
    apply(&node, SPACE, &user("root", "Always", script, "data"));
    crate::volumes::wait_inside(&node, SPACE, "root", "cat /v/f", "written\n");
    assert_eq!(modes_for("beside", "fsGroup: 7"), untouched);
    wait_for_output(|| kubectl("get events"), &["AlreadyMountedVolume"]);
    kubectl("delete pod root beside").must();

    kubectl("label pvc data coracle.dev/compose-project=shop").must();
    assert_eq!(modes_for("project", "fsGroup: 7"), untouched);
    kubectl("label pvc data coracle.dev/compose-project-").must();

    assert_eq!(modes_for("first", "fsGroup: 7"), given);
}

fn a_claim_is_bound_to_a_volume_that_fits() {
    let node = namespace("pvc-static");
    let directory = tempfile::tempdir().expect("temporary directory");
    let root = directory.path().display();
    for (name, size, more) in [
        ("static-small", "1Mi", String::new()),
        ("static-fits", "1Gi", String::new()),
        ("static-large", "2Gi", String::new()),
    ] {
        apply(
            &node,
            "pvc-static",
            &format!(
                "apiVersion: v1\nkind: PersistentVolume\nmetadata: {{name: {name}}}\nspec: {{capacity: {{storage: {size}}}, accessModes: [ReadWriteOnce, ReadOnlyMany], storageClassName: by-hand, hostPath: {{path: {root}/{name}, type: DirectoryOrCreate}}{more}}}\n"
            ),
        );
    }
    apply(
        &node,
        "pvc-static",
        &claim(
            "data",
            "accessModes: [ReadWriteOnce], storageClassName: by-hand",
        ),
    );
    node.wait_for(
        "pvc-static",
        "pvc/data",
        "{.status.phase}/{.spec.volumeName}/{.status.capacity.storage}",
        "Bound/static-fits/1Gi",
    );
    node.wait_for(
        "pvc-static",
        "pv/static-large",
        "{.status.phase}",
        "Available",
    );
    output(
        &node,
        "pvc-static",
        "writes",
        &user("writes", "Never", "echo there > /v/f", "data"),
    );
    assert_eq!(
        std::fs::read_to_string(directory.path().join("static-fits/f")).unwrap_or_default(),
        "there\n"
    );
    node.kubectl(&["-n", "pvc-static", "delete", "pod", "writes"])
        .must();
    node.kubectl(&["-n", "pvc-static", "delete", "pvc", "data"])
        .must();
    node.wait_for(
        "pvc-static",
        "pv/static-fits",
        "{.status.phase}",
        "Released",
    );
    assert!(
        directory.path().join("static-fits/f").exists(),
        "Retain keeps the data"
    );
    // A `local` volume with node affinity, bound when the first consumer is scheduled.
    apply(
        &node,
        "pvc-static",
        &format!(
            "apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {{name: disks}}\nprovisioner: kubernetes.io/no-provisioner\nvolumeBindingMode: WaitForFirstConsumer\n---\n\
             apiVersion: v1\nkind: PersistentVolume\nmetadata: {{name: static-local}}\nspec: {{capacity: {{storage: 1Gi}}, accessModes: [ReadWriteOnce], storageClassName: disks, local: {{path: {root}/static-fits}},\n\
             \x20 nodeAffinity: {{required: {{nodeSelectorTerms: [{{matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [{}]}}]}}]}}}}}}\n---\n{}",
            node.name,
            claim(
                "disk",
                "accessModes: [ReadWriteOnce], storageClassName: disks"
            )
        ),
    );
    let content = output(
        &node,
        "pvc-static",
        "reads",
        &user("reads", "Never", "cat /v/f", "disk"),
    );
    assert_eq!(content, "there\n");
    node.kubectl(&["-n", "pvc-static", "delete", "pod,pvc", "--all"])
        .must();
    for name in [
        "static-small",
        "static-fits",
        "static-large",
        "static-local",
    ] {
        node.kubectl(&["delete", "pv", name]).must();
    }
    node.kubectl(&["delete", "storageclass", "disks"]).must();
}

fn a_pod_waits_for_its_claim() {
    let node = namespace("pvc-waits");
    apply(
        &node,
        "pvc-waits",
        &user("early", "Never", "echo came", "later"),
    );
    let condition = "{.status.conditions[?(@.type==\"PodScheduled\")].message}";
    node.wait_for(
        "pvc-waits",
        "pod/early",
        condition,
        "0/1 nodes are available: persistentvolumeclaim \"later\" not found. preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.",
    );
    apply(
        &node,
        "pvc-waits",
        &claim(
            "later",
            "accessModes: [ReadWriteOnce], storageClassName: nobodys",
        ),
    );
    node.wait_for(
        "pvc-waits",
        "pod/early",
        condition,
        "0/1 nodes are available: pod has unbound immediate PersistentVolumeClaims. preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.",
    );
    node.kubectl(&["-n", "pvc-waits", "delete", "pvc", "later"])
        .must();
    apply(
        &node,
        "pvc-waits",
        &claim("later", "accessModes: [ReadWriteOnce]"),
    );
    node.wait_for("pvc-waits", "pod/early", "{.status.phase}", "Succeeded");
    node.kubectl(&["delete", "namespace", "pvc-waits"]).must();
    assert!(eventually(|| !node
        .kubectl(&["get", "pv"])
        .stdout
        .contains("pvc-waits/")));
}

fn read_write_once_pod_allows_one_pod() {
    let node = namespace("pvc-alone");
    apply(
        &node,
        "pvc-alone",
        &claim("mine", "accessModes: [ReadWriteOncePod]"),
    );
    apply(
        &node,
        "pvc-alone",
        &user("first", "Always", "sleep 3600", "mine"),
    );
    node.wait_for("pvc-alone", "pod/first", "{.status.phase}", "Running");
    apply(
        &node,
        "pvc-alone",
        &user("second", "Always", "sleep 3600", "mine"),
    );
    let condition = "{.status.conditions[?(@.type==\"PodScheduled\")].message}";
    node.wait_for(
        "pvc-alone",
        "pod/second",
        condition,
        "0/1 nodes are available: 1 node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod access mode. preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.",
    );
    node.kubectl(&["-n", "pvc-alone", "delete", "pod", "first"])
        .must();
    node.wait_for("pvc-alone", "pod/second", "{.status.phase}", "Running");
}

fn a_node_gives_an_exclusive_claim_to_one_pod() {
    let mut node = TestNode::start();
    crate::import_busybox(&node);
    let writer = |name: &str, line: &str| {
        let script = format!("while echo {name} >> /v/log; do sleep 0.1; done");
        user(name, "Always", &script, "mine").replace("spec:\n", &format!("spec:\n  {line}\n"))
    };
    let await_log = |node: &TestNode, pod: &str, expected: &str| {
        crate::volumes::wait_inside(node, "default", pod, "busybox uniq /v/log", expected);
    };
    node.apply(&claim("mine", "accessModes: [ReadWriteOncePod]"));
    node.apply(&writer("low", ""));
    await_log(&node, "low", "low\n");

    node.kubectl(&["create", "priorityclass", "high", "--value=9"])
        .must();
    node.apply(&writer("high", "priorityClassName: high"));
    await_log(&node, "high", "low\nhigh\n");

    // The next node process meets the new pod first, and no scheduler has seen it.
    let await_refusal = |node: &TestNode| {
        let events = || node.kubectl(&["get", "events", "--field-selector=reason=FailedMount"]);
        wait_for_output(events, &["pod/direct", "already in use by another pod"]);
        node.kubectl(&["delete", "events", "--field-selector=reason=FailedMount"])
            .must();
    };
    node.apply(&writer("direct", &format!("nodeName: {}", node.name)));
    await_refusal(&node);
    node.kill_hard();
    node.up();
    await_refusal(&node);

    node.kubectl(&["delete", "pod", "high", "--force"]).must();
    await_log(&node, "direct", "low\nhigh\ndirect\n");
    node.reset().must();
}

fn an_ephemeral_volume_goes_with_its_pod() {
    let node = namespace("pvc-brief");
    apply(
        &node,
        "pvc-brief",
        &pod(
            "brief",
            "Always",
            "echo here > /v/f; sleep 3600",
            "  volumes: [{name: scratch, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Mi}}}}}}]",
            "    volumeMounts: [{name: scratch, mountPath: /v}]",
        ),
    );
    node.wait_for("pvc-brief", "pod/brief", "{.status.phase}", "Running");
    let volume = node.value("pvc-brief", "pvc/brief-scratch", "{.spec.volumeName}");
    node.kubectl(&["-n", "pvc-brief", "delete", "pod", "brief"])
        .must();
    assert!(eventually(|| !node
        .kubectl(&["-n", "pvc-brief", "get", "pvc", "brief-scratch"])
        .ok));
    assert!(eventually(|| !node.kubectl(&["get", "pv", &volume]).ok));
}

fn unsupported_volumes_are_refused() {
    let node = shared();
    let volume = |spec: &str| {
        format!(
            "apiVersion: v1\nkind: PersistentVolume\nmetadata: {{name: wrong}}\nspec: {{capacity: {{storage: 1Gi}}, accessModes: [ReadWriteOnce], {spec}}}\n"
        )
    };
    for (manifest, message) in [
        (volume("rbd: {monitors: [a], image: b}"), "spec.rbd: Forbidden"),
        (volume("local: {path: /a}"), "Local volume requires node affinity"),
        (volume("hostPath: {path: /a}, volumeMode: Block"), "spec.volumeMode"),
        (claim("wrong", "accessModes: []"), "at least 1 access mode is required"),
        (claim("wrong", "accessModes: [ReadWriteOnce], volumeMode: Tape"), "spec.volumeMode"),
        (
            "apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {name: wrong}\nprovisioner: coracle.dev/local-path\n".to_owned(),
            "use WaitForFirstConsumer",
        ),
    ] {
        node.kubectl_input(&["apply", "-f", "-"], &manifest).must_fail_with(message);
    }
}
