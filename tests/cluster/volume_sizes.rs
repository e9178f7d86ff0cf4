//! A replicated claim on a small disk: room, growth, and the reports of its file system.

use crate::common::host::{Need, require};
use crate::common::{TestNode, eventually, run, seen};
use crate::lab::Lab;
use crate::services::clients::import_busybox;
use std::process::Command;

tests![a_claim_stays_usable_on_a_small_disk];

const CLAIM: &str = r"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME}
spec: {storageClassName: own, accessModes: [ReadWriteOnce], resources: {requests: {storage: SIZE}}}
";

const CLASS: &str = r"
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: own}
provisioner: replicated.coracle.dev
allowVolumeExpansion: true
";

const POD: &str = r"
apiVersion: v1
kind: Pod
metadata: {name: app}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]
  containers: [{name: main, image: 'test.local/busybox:1', command: [sleep, '999'], volumeMounts: [{name: v, mountPath: /v}]}]
";

fn request(node: &TestNode, claim: &str, size: &str) {
    node.apply(&CLAIM.replace("NAME", claim).replace("SIZE", size));
}

fn start_pod(node: &TestNode) {
    node.apply(POD);
    node.wait_for("default", "pod/app", "{.status.phase}", "Running");
}

fn stop_pod(node: &TestNode) {
    node.kubectl(&["delete", "pod", "app"]).must();
    assert!(eventually(|| {
        let volumes = node.kubectl(&["get", "pv", "-o=yaml"]).stdout;
        !seen(volumes).contains(r#""isMounted":true"#)
    }));
}

#[track_caller]
fn await_code(node: &TestNode, code: &str, is_shown: bool) {
    let status = || seen(node.coracle(&["status", "-o", "json"]).stdout);
    assert!(
        eventually(|| status().contains(&format!("\"{code}\"")) == is_shown),
        "{code}"
    );
}

fn a_claim_stays_usable_on_a_small_disk() {
    require(Need::ReplicatedVolumes);
    let mut lab = Lab::new();
    lab.options = vec!["--eviction-hard=imagefs.available<50%".to_owned()];
    lab.add_node();
    lab.nodes[0].use_ext4_disk(1024);
    lab.nodes[0].up();
    import_busybox(&lab, &[0]);
    let node = &lab.nodes[0];

    // Both fit into the allocatable storage, but the second would cross the threshold.
    node.apply(CLASS);
    request(node, "data", "32Mi");
    request(node, "large", "600Mi");
    await_code(node, "VolumeWaitsForRoom", true);
    node.kubectl(&["delete", "pvc", "large"]).must();
    start_pod(node);

    // So would this growth. The claim can still be mounted, and the request be taken back.
    request(node, "data", "600Mi");
    stop_pod(node);
    start_pod(node);
    await_code(node, "ClaimNotResized", true);
    request(node, "data", "32Mi");
    let volume = node.value("default", "pvc/data", "{.spec.volumeName}");
    node.wait_for(
        "",
        &format!("pv/{volume}"),
        "{.spec.capacity.storage}",
        "32Mi",
    );
    await_code(node, "ClaimNotResized", false);

    // The error below aborts the journal, which loses what was not synced.
    let fill = "mkdir /v/kept; ! dd if=/dev/zero of=/v/large bs=1M && dd if=/dev/null of=/v/large conv=notrunc,fsync";
    node.kubectl(&["exec", "app", "--", "sh", "-c", fill])
        .must();
    node.wait_for(
        "default",
        "pvc/data",
        "{.status.conditions[?(@.type=='FileSystemFull')].reason}",
        "NoSpace",
    );
    await_code(node, "ClaimFull", true);

    // The kernel treats this like an error that it has found.
    let point = node.run_dir().join("volumes").join(&volume).join("mount");
    let source = run(Command::new("findmnt").args(["-no", "SOURCE"]).arg(point)).must();
    let device = source.stdout.trim().trim_start_matches("/dev/").to_owned();
    std::fs::write(format!("/sys/fs/ext4/{device}/trigger_fs_error"), "test").unwrap();
    await_code(node, "FileSystemErrors", true);

    // The next mount repairs and grows it.
    stop_pod(node);
    request(node, "data", "64Mi");
    node.wait_for(
        "",
        &format!("pv/{volume}"),
        "{.spec.capacity.storage}",
        "64Mi",
    );
    start_pod(node);
    node.wait_for("default", "pvc/data", "{.status.capacity.storage}", "64Mi");
    await_code(node, "FileSystemRepaired", true);
    node.coracle(&["volume", "accept-damage", "data"]).must();
    for code in ["FileSystemRepaired", "FileSystemErrors", "ClaimFull"] {
        await_code(node, code, false);
    }
    let files = node.kubectl(&["exec", "app", "--", "ls", "/v"]).must();
    assert_eq!(files.stdout, "kept\nlarge\n");

    stop_pod(node);
    node.kubectl(&["delete", "pv", &volume, "--wait=false"])
        .must();
    node.kubectl(&["delete", "pvc", "data"]).must();
    assert!(eventually(|| !node
        .data_dir()
        .join("volumes")
        .join(&volume)
        .exists()));
}
